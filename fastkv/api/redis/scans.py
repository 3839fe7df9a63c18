"""SCAN, KEYS and RANDOMKEY.

A user needs read permission for every key that the pattern can match.

Keys are ordered, so a scan resumes after the last key that it returned, and a key that exists throughout is returned
exactly once. Redis clients expect the cursor to be a number of at most 53 bits, so it is a hash of that last key. The
node that issues a cursor sends the key to its peers. A node that has missed it, or has restarted, searches for it.
"""

from __future__ import annotations

import asyncio
import hashlib
import random
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import replace

from fastkv._core.codes import MAX_KEY_BYTES, Status
from fastkv._core.frontend.denials import range_denied
from fastkv._core.log.command import prefix_end
from fastkv._core.operations import KeyAccess
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.counters import parse_int64
from fastkv.api.redis.errors import error_for_status
from fastkv.api.redis.globs import glob, literal_prefix
from fastkv.api.redis.limits import ReplyBudget
from fastkv.api.redis.replies import SYNTAX_ERROR, CommandError, EncodedReply, Reply, encode
from fastkv.api.redis.server_commands import FIRST_KEY, read_page
from fastkv.api.redis.session import ClientRegistry, Session
from fastkv.wire.client import ScanRequest

EXACT_BITS = 53
"""Some clients store numbers as doubles, which are exact up to this many bits."""
DEFAULT_COUNT = 10
"""The number of keys that SCAN examines without COUNT."""
RANDOMKEY_SAMPLE = 100
"""The number of keys that RANDOMKEY chooses from."""
MAX_CURSOR = (1 << 64) - 1
CHANNEL = b"\0scan-cursors"
"""The internal channel on which nodes share the keys of their cursors."""


def cursor_for(key: bytes) -> int:
    """Return the cursor for the position after `key`. It is never 0, which marks the start and the end of a scan."""
    digest = hashlib.blake2b(key, digest_size=8).digest()
    return int.from_bytes(digest, "little") >> (64 - EXACT_BITS) or 1


def remember_cursor(clients: ClientRegistry, key: bytes) -> None:
    """Remember the key of a cursor, so that a scan resumes without a search, even if the key has been deleted."""
    if len(key) <= MAX_KEY_BYTES:
        clients.scan_cursors.put(cursor_for(key), key)


def _range_of(pattern: bytes) -> ScanRequest:
    """Return a request for the key range that a pattern can match. The range is often small, as for `user:*`."""
    prefix = literal_prefix(pattern)
    return ScanRequest(prefix or FIRST_KEY, prefix_end(prefix) if prefix else b"", keys_only=True)


async def _pages(session: Session, request: ScanRequest) -> AsyncIterator[Sequence[bytes]]:
    """Yield the keys of a range from one consistent view, a page at a time."""
    while True:
        page = await read_page(session, request)
        yield [key for key, _ in page.items]
        if not page.cursor:
            return
        request = replace(request, cursor=page.cursor)
        await asyncio.sleep(0)      # there may be millions of keys, so let other clients run


async def scan(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]: return the next cursor and a batch of keys."""
    cursor = int(arguments[0]) if arguments[0].isdigit() else -1
    if not 0 <= cursor <= MAX_CURSOR:
        raise CommandError("ERR invalid cursor")
    pattern, count, is_of_type = _scan_options(arguments[1:])
    request = replace(_range_of(pattern), limit=count)
    if cursor:
        after = session.clients.scan_cursors.get(cursor)
        if after is None:
            after = await _find(session, request, cursor)
        request = replace(request, start=max(request.start, after + b"\0"))
    if request.end and request.start >= request.end:
        return [b"0", []]
    try:
        page = await read_page(session, request)
    except CommandError as error:
        if error.code != Status.PERMISSION_DENIED.name:
            raise
        # Name the pattern's range instead: the request starts at the cursor's key, which may be another user's.
        whole = _range_of(pattern)
        text = range_denied(session.caller, KeyAccess.READS, whole.start, whole.end)
        raise error_for_status(Status.PERMISSION_DENIED, text) from None
    matches = glob(pattern).fullmatch
    found = [key for key, _ in page.items if is_of_type and matches(key)]
    if not page.cursor:
        return [b"0", found]
    last = page.items[-1][0]
    remember_cursor(session.clients, last)
    session.clients.share(CHANNEL, last)
    return [b"%d" % cursor_for(last), found]


def _scan_options(options: Sequence[bytes]) -> tuple[bytes, int, bool]:
    """Return the pattern, the count, and whether any key can have the requested type."""
    pattern, count, is_of_type = b"*", DEFAULT_COUNT, True
    if len(options) % 2:
        raise CommandError(SYNTAX_ERROR)
    for name, value in zip(options[::2], options[1::2], strict=True):
        match name.lower():
            case b"match":
                pattern = value
            case b"count":
                count = parse_int64(value)
                if count < 1:
                    raise CommandError(SYNTAX_ERROR)
            case b"type":
                is_of_type = value.lower() == b"string"
            case _:
                raise CommandError(SYNTAX_ERROR)
    return pattern, min(count, 0xFFFF_FFFF), is_of_type


async def _find(session: Session, request: ScanRequest, cursor: int) -> bytes:
    """Find the key of a cursor that this node does not know. If the key is gone, restart so that none is missed."""
    async for keys in _pages(session, replace(request, limit=0)):
        for key in keys:
            if cursor_for(key) == cursor:
                return key
    return b""


async def keys(session: Session, arguments: Sequence[bytes]) -> Reply:
    """KEYS pattern: return all matching keys at one revision."""
    matches: Callable[[bytes], object] = glob(arguments[0]).fullmatch
    found, count = [b""], 0
    budget = ReplyBudget()
    async for page in _pages(session, _range_of(arguments[0])):
        matching = [key for key in page if matches(key)]
        budget.add(matching)
        found.append(b"".join(encode(key, 2) for key in matching))
        count += len(matching)
    found[0] = b"*%d\r\n" % count
    return EncodedReply(b"".join(found))


async def random_key(session: Session, arguments: Sequence[bytes]) -> Reply:
    """RANDOMKEY: return a random key. If there are many, choose among those after a random position."""
    everything = ScanRequest(FIRST_KEY, limit=RANDOMKEY_SAMPLE, keys_only=True)
    page = await read_page(session, everything)
    if page.cursor:
        last = await read_page(session, replace(everything, limit=1, reverse=True))
        position = _random_position([key for key, _ in page.items + last.items])
        page = await read_page(session, replace(everything, start=position))
    return random.choice(page.items)[0] if page.items else None


def _random_position(some: Sequence[bytes]) -> bytes:
    """Return a random position between the first and last of these keys, built from bytes that occur in them."""
    first, last = some[0], some[-1]
    shared = next((at for at, (a, b) in enumerate(zip(first, last, strict=False)) if a != b), len(first))
    letters = sorted({letter for key in some for letter in key[shared:]})
    position = last + b"\0"
    while position > last:
        position = first[:shared] + bytes(random.choices(letters, k=random.randint(0, 8)))
    return position or FIRST_KEY


COMMANDS = (
    Command("keys", 2, on_session=keys, no_multi=True),
    Command("randomkey", 1, on_session=random_key, no_multi=True),
    Command("scan", -2, on_session=scan, no_multi=True),
)
