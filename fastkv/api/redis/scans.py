"""SCAN, KEYS and RANDOMKEY.

A user needs read permission for every key that the pattern can match.

Keys are ordered, so a scan resumes after the last key that it returned, and a key that exists throughout is returned
exactly once. Redis clients expect the cursor to be a number of at most 53 bits, so it is a hash of that last key. The
node that issues a cursor sends the key to its peers. A node that has missed it, or has restarted, searches for it.
A cursor is only a position in the order of keys, so it does not name a database.
"""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace

from fastkv._core.codes import MAX_KEY_BYTES, KeyType, Status
from fastkv._core.frontend.denials import range_denied
from fastkv._core.log.command import prefix_end
from fastkv._core.operations import KeyAccess
from fastkv._core.redis.commands.databases import cursor_for
from fastkv.api.redis.arguments import parse_int64
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.errors import error_for_status
from fastkv.api.redis.globs import literal_prefix, matching
from fastkv.api.redis.limits import ReplyBudget
from fastkv.api.redis.replies import SYNTAX_ERROR, CommandError, EncodedReply, Reply, encode
from fastkv.api.redis.service_call import call_service
from fastkv.api.redis.session import ClientRegistry, Session
from fastkv.service.results import Page
from fastkv.service.slices import pause
from fastkv.wire.requests import Range

FIRST_KEY = b"\0"
"""The smallest possible key."""
DEFAULT_COUNT = 10
"""The number of keys that SCAN examines without COUNT."""
RANDOMKEY_SAMPLE = 100
"""The number of keys that RANDOMKEY chooses from."""
MAX_CURSOR = (1 << 64) - 1
TYPES = {
    b"string": KeyType.TYPE_STRING,
    b"list": KeyType.TYPE_LIST,
    b"hash": KeyType.TYPE_HASH,
    b"set": KeyType.TYPE_SET,
    b"zset": KeyType.TYPE_SORTED_SET,
    b"stream": KeyType.TYPE_STREAM,
}
CHANNEL = b"\0scan-cursors"
"""The internal channel on which nodes share the keys of their cursors."""


def remember_cursor(clients: ClientRegistry, key: bytes) -> None:
    """Remember the key of a cursor, so that a scan resumes without a search, even if the key has been deleted."""
    if len(key) <= MAX_KEY_BYTES:
        clients.scan_cursors.put(cursor_for(key), key)


async def read_page(session: Session, request: Range) -> tuple[list[bytes], bytes]:
    """Return the keys in one page of a range, and the cursor of the next page, which is empty after the last."""
    page = await _read_records(session, request)
    return [key for key, _ in page], page.cursor


async def _read_records(session: Session, request: Range) -> Page:
    async with session.timeout(Status.TIMEOUT):
        return await call_service(lambda done: session.service.kv.range(session.caller, request, done))


def _range_of(session: Session, pattern: bytes) -> Range:
    """Return a request for the key range that a pattern can match. The range is often small, as for `user:*`."""
    prefix = literal_prefix(pattern[:MAX_KEY_BYTES])
    return Range(prefix or FIRST_KEY, prefix_end(prefix) if prefix else b"", keys_only=True, db=session.require_db())


async def _pages(session: Session, request: Range) -> AsyncIterator[Sequence[bytes]]:
    """Yield the keys of a range from one consistent view, a page at a time."""
    while True:
        keys, cursor = await read_page(session, request)
        yield keys
        if not cursor:
            return
        request = replace(request, cursor=cursor)
        await pause()


async def scan(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]: return the next cursor and a batch of keys."""
    is_number = arguments[0].isdigit() and len(arguments[0]) <= len(str(MAX_CURSOR))     # `int` refuses long ones
    cursor = int(arguments[0]) if is_number else -1
    if not 0 <= cursor <= MAX_CURSOR:
        raise CommandError("ERR invalid cursor")
    pattern, count, type_name = _scan_options(arguments[1:])
    whole = _range_of(session, pattern)
    request = replace(whole, limit=count)
    if cursor:
        after = session.clients.scan_cursors.get(cursor)
        if after is None:
            after = await _find(session, request, cursor)
        request = replace(request, start=max(request.start, after + b"\0"))
    if request.end and request.start >= request.end:
        return [b"0", []]
    try:
        page = await _read_records(session, request)
    except CommandError as error:
        if error.code != Status.PERMISSION_DENIED.name:
            raise
        # Name the pattern's range instead: the request starts at the cursor's key, which may be another user's.
        text = range_denied(session.caller, KeyAccess.READS, whole.start, whole.end, db=session.db)
        raise error_for_status(Status.PERMISSION_DENIED, text) from None
    types = {key: record.type for key, record in page}
    of_type = [key for key in types if type_name is None or types[key] == TYPES.get(type_name)]
    found = await matching(pattern, of_type)
    if not page.cursor:
        return [b"0", found]
    last = next(reversed(types))
    remember_cursor(session.clients, last)
    session.clients.share(CHANNEL, last)
    return [b"%d" % cursor_for(last), found]


def _scan_options(options: Sequence[bytes]) -> tuple[bytes, int, bytes | None]:
    """Return the pattern, the count, and the requested type."""
    pattern, count, type_name = b"*", DEFAULT_COUNT, None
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
                type_name = value.lower()
            case _:
                raise CommandError(SYNTAX_ERROR)
    return pattern, min(count, 0xFFFF_FFFF), type_name


async def _find(session: Session, request: Range, cursor: int) -> bytes:
    """Find the key of a cursor that this node does not know. If the key is gone, restart so that none is missed."""
    async for keys in _pages(session, replace(request, limit=0)):
        for key in keys:
            if cursor_for(key) == cursor:
                return key
    return b""


async def keys(session: Session, arguments: Sequence[bytes]) -> Reply:
    """KEYS pattern: return all matching keys at one revision."""
    pattern, found, count = arguments[0], [b""], 0
    budget = ReplyBudget(session.service.request_limits)
    async for page in _pages(session, _range_of(session, pattern)):
        names = await matching(pattern, page)
        budget.add(names)
        found.append(b"".join(encode(key, 2) for key in names))
        count += len(names)
    found[0] = b"*%d\r\n" % count
    return EncodedReply(b"".join(found))


async def random_key(session: Session, arguments: Sequence[bytes]) -> Reply:
    """RANDOMKEY: return a random key. If there are many, choose among those after a random position."""
    everything = Range(FIRST_KEY, limit=RANDOMKEY_SAMPLE, keys_only=True, db=session.require_db())
    sample, more = await read_page(session, everything)
    if more:
        last, _ = await read_page(session, replace(everything, limit=1, reverse=True))
        later, _ = await read_page(session, replace(everything, start=_random_position(sample + last)))
        sample = later or sample
    return random.choice(sample) if sample else None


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
    Command("keys", 2, on_session=keys, in_engine=True),
    Command("randomkey", 1, on_session=random_key, in_engine=True),
    Command("scan", -2, on_session=scan, in_engine=True),
)
