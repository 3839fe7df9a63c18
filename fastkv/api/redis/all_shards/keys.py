"""SCAN, KEYS, DBSIZE, RANDOMKEY and flushes on all shards.

SCAN merges the shards' keys in order. So its cursor stands for a key, as in one cluster, and survives splits.
"""

import random
import re
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from fastkv._core.codes import MAX_KEY_BYTES
from fastkv._core.log.command import prefix_end
from fastkv._core.redis.helpers.glob import literal_prefix
from fastkv._core.redis.helpers.scan_cursors import cursor_for
from fastkv.api.redis.all_shards import gather
from fastkv.api.redis.commands.databases import FIRST_KEY
from fastkv.api.redis.errors import command_timeout_s, error_for_failure
from fastkv.api.redis.globs import matching
from fastkv.api.redis.replies import OK, EncodedReply, Reply
from fastkv.api.redis.service_call import to_reply
from fastkv.api.redis.session import Session
from fastkv.errors import FastKVError
from fastkv.rdb import documents
from fastkv.service.requests.command_request import CommandRequest
from fastkv.service.requests.results import TYPE_NAMES, Page
from fastkv.service.requests.slices import pause
from fastkv.wire.requests import Range
from fastkv.wire.shards import Part

MIN_SCAN_COUNT = 250
"""Each page costs three read rounds on every shard, which Redis' default of 10 keys would not repay."""
_SMALL_NUMBER = re.compile(rb"[1-9][0-9]{0,17}")
_CURSOR = re.compile(rb"[0-9]{1,19}")
_TYPES = [(documents.TYPE_NAME if name == "json" else name).lower().encode() for name in TYPE_NAMES]


async def _read_here(session: Session, arguments: list[bytes]) -> Reply:
    return to_reply(await session.read(CommandRequest([arguments], session.require_db())))


async def keys(session: Session, arguments: list[bytes]) -> Reply:
    """Join the shards' arrays without decoding them."""
    here = partial(_read_here, session, arguments)
    replies = await gather.read(session, Part.COMMAND, arguments, session.require_db(), here)
    starts = [reply.index(b"\n") + 1 for reply in replies]
    count = sum(int(reply[1:start]) for reply, start in zip(replies, starts, strict=True))
    bodies = (memoryview(reply)[start:] for reply, start in zip(replies, starts, strict=True))
    return EncodedReply(b"".join([b"*%d\r\n" % count, *bodies]))


async def dbsize(session: Session, arguments: list[bytes]) -> Reply:
    """Add up the keys in each shard's own slots."""
    counts: list[int] = await gather.read_values(session, Part.KEY_COUNT, (), session.require_db())
    return sum(counts)


async def randomkey(session: Session, arguments: list[bytes]) -> Reply:
    """Choose among the random keys of the shards that have any."""
    here = partial(_read_here, session, arguments)
    found = await gather.read_values(session, Part.COMMAND, arguments, session.require_db(), here)
    chosen: bytes | None = random.choice([key for key in found if key is not None] or [None])
    return chosen


async def flush(session: Session, words: Sequence[bytes], here: gather.Here) -> Reply:
    """Flush each shard."""
    await gather.write(session, words, session.require_db() if words[0] == b"flushdb" else 0, here)
    return OK


async def scan(session: Session, arguments: list[bytes]) -> Reply:
    """Read one page of all shards."""
    options = await _parse_scan(session, arguments)
    pattern, wanted_type = options.get(b"match", b"*"), options.get(b"type")
    prefix = literal_prefix(pattern[:MAX_KEY_BYTES])
    count = min(max(int(options.get(b"count", 0)), MIN_SCAN_COUNT), session.service.config.limits.scan_page_items)
    request = Range(prefix or FIRST_KEY, prefix_end(prefix), count, keys_only=True, db=session.require_db())
    last = await _key_of_cursor(session, request, cursor) if (cursor := int(arguments[1])) else b""
    page = await _read_page(session, replace(request, cursor=last))
    names = (key for key, record in page if wanted_type is None or _TYPES[record.type] == wanted_type.lower())
    found = await matching(pattern, names)
    return [session.clients.cursors.issue(page.cursor) if page.cursor else b"0", found]


async def _parse_scan(session: Session, arguments: list[bytes]) -> dict[bytes, bytes]:
    """Return the options. Unless they are obviously valid, the engine checks them, and raises its CommandError."""
    cursor, names, values = arguments[1], arguments[2::2], arguments[3::2]
    options = dict(zip(map(bytes.lower, names), values, strict=False))
    is_known = len(options) == len(names) and options.keys() <= {b"match", b"type", b"count"}
    if not (is_known and _SMALL_NUMBER.fullmatch(options.get(b"count", b"1")) and _CURSOR.fullmatch(cursor)):
        await _read_here(session, arguments)
    return options


async def _read_page(session: Session, request: Range) -> Page:
    timeout_s = command_timeout_s(session.service.config)
    try:
        return await session.service.cross_shard.scan(session.identity, request, timeout_s)
    except FastKVError as error:
        raise error_for_failure(error) from None


async def _key_of_cursor(session: Session, request: Range, cursor: int) -> bytes:
    """Return the key after which a scan continues. If it cannot be found, restart so that no key is missed."""
    if (last := session.clients.cursors.keys.get(cursor)) is not None:
        return last
    known: list[bytes | None] = await gather.read_values(session, Part.CURSOR, [b"%d" % cursor], request.db or 0)
    if last := next(filter(None, known), None):
        return last
    request = replace(request, limit=session.service.config.limits.scan_page_items)
    while session.is_open:
        page = await _read_page(session, request)
        for key, _ in page:
            if cursor_for(key) == cursor:
                return key
            await pause()
        if not page.cursor:
            break
        request = replace(request, cursor=page.cursor)
    return b""
