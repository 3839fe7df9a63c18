"""A Redis connection that survives restarts and never resends, so that the outcome of each command is known."""

import asyncio
from typing import Any, Self

import redis
from redis.asyncio import Connection
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff

from bench.soak.run import POLL_S, Run
from fastkv.errors import NotDone, OutcomeUnknown

TIMEOUT_S = 15.0
RECONNECT_S = 5.0


class RoamingConnection:
    """A connection to the node with the index `home`, or to the next one while that is down.

    It reconnects to its home regularly. Otherwise all clients would end up on the node that never restarts.
    """

    def __init__(self, run: Run, home: int, db: int = 0) -> None:
        self._run = run
        self._connections = [
            Connection(
                host="127.0.0.1", port=port, db=db, protocol=2, socket_timeout=TIMEOUT_S, retry=Retry(NoBackoff(), 0)
            )
            for port in (node.raft_port for node in run.nodes)
        ]
        self._home = self._current = home % len(self._connections)
        self._moved_s = run.elapsed_s

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._connections[self._current].disconnect()

    async def call(self, *command: str | int | bytes) -> Any:
        """Send a command that does not block, and record its latency. See `send`."""
        return await self._run.time_request(self.send(*command))

    async def send(self, *command: str | int | bytes) -> Any:
        """Return a command's reply. Raises NotDone, OutcomeUnknown, or RedisError if no restart explains the error."""
        if self._run.elapsed_s - self._moved_s > RECONNECT_S:
            await self._move(self._home)
        connection = self._connections[self._current]
        is_sent = False
        try:
            await connection.connect()
            is_sent = True
            await connection.send_command(*command)
            return await connection.read_response()
        except (redis.ConnectionError, redis.TimeoutError, redis.ResponseError) as error:
            if isinstance(error, redis.ResponseError) and not str(error).startswith(("NOTDONE", "UNCERTAIN")):
                raise
            await self._move(self._current + 1)
            await asyncio.sleep(POLL_S)
            if not is_sent or isinstance(error, redis.BusyLoadingError) or str(error).startswith("NOTDONE"):
                raise NotDone(str(error)) from error
            raise OutcomeUnknown(str(error)) from error

    async def _move(self, index: int) -> None:
        await self._connections[self._current].disconnect()
        self._current, self._moved_s = index % len(self._connections), self._run.elapsed_s
