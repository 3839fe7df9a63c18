"""Deletes the keys of other shards after a split, in key order. A new leader starts from the beginning."""

import logging
from dataclasses import replace
from functools import partial

from fastkv._core.codes import Status
from fastkv._core.redis.internal_commands.sweep import SWEEP
from fastkv._core.state.apply import Table
from fastkv._core.state.shards.slots import Slots
from fastkv.errors import error_for
from fastkv.service.access.principal import UNRESTRICTED
from fastkv.service.requests.command_request import CommandReply, CommandRequest
from fastkv.service.requests.redis_commands import RedisCommands
from fastkv.service.requests.results import Failure
from fastkv.service.shards.local import LocalShard, result_of

log = logging.getLogger(__name__)

MAX_KEYS = 1024


class Sweep:
    """The progress of a sweep on this node."""

    def __init__(self, table: Table, local: LocalShard, commands: RedisCommands) -> None:
        self._table, self._local, self._commands = table, local, commands
        self._owned: int | None = None
        """The slots for which the position holds."""
        self._databases: list[int] = []
        self._start, self._count = b"", MAX_KEYS

    async def step(self, slots: Slots) -> None:
        """Examine some keys, or record the end of the sweep. Raise FastKVError if that fails."""
        if self._owned != slots.record.own.slots:
            self._owned, self._start = slots.record.own.slots, b""
            self._databases = sorted(self._table.keys_by_db)
        if not self._databases:
            await self._local.replace(slots, replace(slots.record, sweeping=False, lag_ms=0))
            log.info("deleted the keys of other shards")
            return
        request = CommandRequest([[SWEEP, b"%d" % self._databases[0], self._start, b"%d" % self._count]])
        reply: CommandReply | Failure = await result_of(partial(self._commands.write, UNRESTRICTED, request))
        if isinstance(reply, Failure) or reply.status != Status.OK:
            self._count = max(1, self._count // 4)      # a full disk allows only small entries
            text = reply.message if isinstance(reply, Failure) else reply.payload[1:].strip()
            raise error_for(reply.status, f"cannot delete the keys of other shards: {text.decode(errors='replace')}")
        self._count = min(MAX_KEYS, self._count + 1 + self._count // 16)
        last = reply.payload.partition(b"\r\n")[2][:-2]
        self._start = last and last + b"\0"
        if not last:
            del self._databases[0]
