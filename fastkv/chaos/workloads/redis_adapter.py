"""The adapter for the ordinary Redis port of shards. It never retries.

Redis reports no revisions, which the checker needs. So a script counts its own, in the slot that all keys share. A
write that is executed twice takes two, of which its client sees only one.
"""

import time
from collections.abc import Mapping, Sequence

from fastkv.chaos.checks.election_checker import UnknownOutcome
from fastkv.chaos.workloads.client_adapters import Read
from fastkv.chaos.workloads.keys import locate
from fastkv.chaos.workloads.resp_client import RespClient, RespError
from fastkv.client.results import ConsistencyName
from fastkv.errors import NotDone, OutcomeUnknown, PreconditionFailed

SCRIPT = """
local tag, db, expected, ttl = unpack(ARGV)
local reply = {0}
for i, key in ipairs(KEYS) do
    local value = redis.call('GET', key)
    reply[2 * i], reply[2 * i + 1] = value or '', value and redis.call('HGET', tag .. 'revisions', key) or '0'
end
if #ARGV == 4 or (expected ~= '' and expected ~= reply[3]) then return reply end
redis.call('SELECT', 0)
reply[1] = redis.call('INCR', tag .. 'revision')
redis.call('SELECT', db)
for i, key in ipairs(KEYS) do
    if ARGV[4 + i] ~= '' then
        if ttl == '' then redis.call('SET', key, ARGV[4 + i]) else redis.call('SET', key, ARGV[4 + i], 'PX', ttl) end
        redis.call('HSET', tag .. 'revisions', key, reply[1])
    end
end
return reply
"""
"""Reads the keys, and writes those with a value in `ARGV`. Returns the new revision or 0, and then each read."""


class RedisAdapter:
    """A client of the node at `address`, which adds `tag` to each key."""

    def __init__(self, kind: str, address: str, node: str | None, tag: str) -> None:
        self.kind, self.node, self._address, self._tag = kind, node, address, tag
        self.unknown_outcomes: list[UnknownOutcome] = []
        self._clients: dict[int, RespClient] = {}

    async def get(self, key: str, consistency: ConsistencyName) -> Read:
        """See `ClientAdapter`."""
        return (await self._run([key], []))[1][0]

    async def put(self, key: str, value: str, expected: int | None, ttl_ms: int | None = None) -> int:
        """See `ClientAdapter`."""
        revision, (before,) = await self._run([key], [value], expected, ttl_ms)
        if not revision:
            raise PreconditionFailed(revision=before.revision)
        return revision

    async def transact(self, keys: Mapping[str, str | None]) -> tuple[int, dict[str, Read]]:
        """See `ClientAdapter`."""
        revision, reads = await self._run(list(keys), [value or "" for value in keys.values()])
        return revision, {key: read for key, read in zip(keys, reads, strict=True) if keys[key] is None}

    async def delete(self, key: str) -> int | None:
        """See `ClientAdapter`."""
        db, key = locate(key)
        return -1 if await self._execute(db, ["DEL", self._tag + key]) == ["1"] else None

    async def _run(
        self, names: Sequence[str], values: Sequence[str], expected: int | None = None, ttl_ms: int | None = None
    ) -> tuple[int, list[Read]]:
        db, keys = locate(names[0])[0], [self._tag + locate(name)[1] for name in names]
        options = ["" if each is None else str(each) for each in (self._tag, db, expected, ttl_ms)]
        command = ["EVAL" if values else "EVAL_RO", SCRIPT, str(len(keys)), *keys, *options, *values]
        revision, *reads = await self._execute(db, command)
        return int(revision), [Read(reads[at] or None, int(reads[at + 1])) for at in range(0, len(reads), 2)]

    async def _execute(self, db: int, command: Sequence[str]) -> list[str]:
        began = time.monotonic()
        try:
            return await self._clients.setdefault(db, RespClient(self._address, db)).execute(command)
        except RespError as error:
            self._clients.pop(db).close()
            if str(error).startswith("UNCERTAIN"):
                self.unknown_outcomes.append(UnknownOutcome(self._address, began, time.monotonic()))
            raise (OutcomeUnknown if error.may_be_done else NotDone)(str(error)) from None

    async def close(self) -> None:
        """See `ClientAdapter`."""
        for client in self._clients.values():
            client.close()
