"""What one shard answers for a command on all shards, where no Redis command would do; see `wire.shards.Part`."""

import hashlib
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial

from fastkv._core.codes import Status
from fastkv._core.frontend.denials import admin_denied
from fastkv._core.operations import KeyAccess
from fastkv.api.redis.messaging import pubsub
from fastkv.api.redis.messaging.pubsub_registry import PATTERN
from fastkv.api.redis.replies import OK, CommandError, Reply
from fastkv.api.redis.service_call import call_service, to_reply
from fastkv.api.redis.session import ClientRegistry
from fastkv.errors import PermissionDenied
from fastkv.model.shard_map import ShardStage
from fastkv.service.access.principal import UNRESTRICTED, Caller
from fastkv.service.cross_shard.identity import Identity
from fastkv.service.requests.command_request import CommandReply, CommandRequest
from fastkv.service.requests.slices import pause
from fastkv.wire.requests import Range
from fastkv.wire.resp import parse_reply
from fastkv.wire.shards import SHARD_CHANNEL_MARK, Part


async def _ready(clients: ClientRegistry, caller: Caller, db: int, words: Sequence[bytes]) -> Reply:
    if clients.pause.mode:
        raise CommandError("NOTDONE CLIENT PAUSE is in effect on its node; retry later", Status.TIMEOUT.name)
    return OK


async def _count_keys(clients: ClientRegistry, caller: Caller, db: int, words: Sequence[bytes]) -> Reply:
    access = clients.service.cross_shard.local_access(Identity(UNRESTRICTED, b""))      # DBSIZE needs no permission
    if (await access.describe()).state in (ShardStage.SERVING, ShardStage.SPLITTING):
        return clients.service.table.keys_by_db.get(db, 0)
    # The counter includes the keys of other shards until they are swept, but a scan leaves them out.
    request, count = Range(keys_only=True, db=db), 0
    while True:
        page = await access.scan(request)
        request, count = replace(request, cursor=page.cursor), count + page.count
        if not page.cursor:
            return int(count)


async def _find_cursor(clients: ClientRegistry, caller: Caller, db: int, words: Sequence[bytes]) -> Reply:
    (cursor,) = words
    key = clients.cursors.keys.get(int(cursor))
    if key is None or (caller.grants is not None and not caller.grants.covers(KeyAccess.READS, key, key + b"\0", db)):
        return None
    return key


async def _digest_libraries(clients: ClientRegistry, caller: Caller, db: int, words: Sequence[bytes]) -> Reply:
    request = CommandRequest([[b"function", b"list", b"withcode", b"libraryname", *words]])
    reply: CommandReply = await call_service(partial(clients.service.commands.read, caller, request))
    return [(library[1], hashlib.sha256(library[-1]).digest()) for library in parse_reply(to_reply(reply))]


async def _list_patterns(clients: ClientRegistry, caller: Caller, db: int, words: Sequence[bytes]) -> Reply:
    await pubsub.wait_for_links(clients.service)
    return await pubsub.visible_names(clients, caller, PATTERN)


async def _count_receivers(clients: ClientRegistry, caller: Caller, db: int, words: Sequence[bytes]) -> Reply:
    if not caller.has_permission("backup"):
        raise PermissionDenied(admin_denied(caller, "backup").decode())
    reply = [clients.service.local_shard.claim.epoch]
    for word in words:
        reply.append(clients.counts.receiver_count(word[1:], word.startswith(SHARD_CHANNEL_MARK)))
        await pause()
    return reply


PARTS: dict[Part, Callable[[ClientRegistry, Caller, int, Sequence[bytes]], Awaitable[Reply]]] = {
    Part.READY: _ready,
    Part.KEY_COUNT: _count_keys,
    Part.CURSOR: _find_cursor,
    Part.LIBRARIES: _digest_libraries,
    Part.PATTERNS: _list_patterns,
    Part.RECEIVERS: _count_receivers,
}
"""They raise CommandError or FastKVError, and ValueError for invalid words."""
