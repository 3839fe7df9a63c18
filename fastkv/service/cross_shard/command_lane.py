"""Decides when a batch of Redis requests for another shard is sent.

A batch costs both nodes as much as dozens of requests. So a small one waits for the previous one to end, and then
briefly for that one's clients, which usually send their next request at once. A lone client never waits.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from fastkv._core.redis.encoding.requests import CommandBatch
from fastkv.service.shards.topology import Spawn

FULL_BYTES: Final = 128 << 10
"""A batch of this size gains little by growing."""
MAX_WAIT_S: Final = 0.004
"""How long a slow batch may delay the next one."""
RETURN_ITERATIONS: Final = 24
"""How long the clients of the previous batch get to join the next one."""


class Lane:
    """The reads or the writes of one route. `send` closes a batch and has it executed."""

    def __init__(
        self, limit_bytes: int, spawn: Spawn, send: Callable[[CommandBatch], Awaitable[None]],
        max_wait_s: float = MAX_WAIT_S,
    ) -> None:  # fmt: skip
        self._limit_bytes, self._spawn, self._send, self._max_wait_s = limit_bytes, spawn, send, max_wait_s
        self.running = 0
        """The number of unfinished batches."""
        self._open: CommandBatch | None = None
        self._latest: asyncio.Future[None] | None = None
        """The end of the latest batch."""
        self._joined = 0
        """The clients of the open batch. Its length omits their requests until it is closed."""
        self._expected = 0
        """The clients that had a request when the last batch ended."""

    def open(self) -> CommandBatch:
        """Return the batch that a client joins."""
        batch = self._open
        if batch is None or batch.nbytes > self._limit_bytes:
            batch = self._open = CommandBatch()
            self.running += 1
            self._spawn(self._run(batch))
        self._joined += 1
        return batch

    async def _run(self, batch: CommandBatch) -> None:
        """Send a batch. The task starts once the event loop has read the input of all connections."""
        loop, clients = asyncio.get_running_loop(), 0
        ended: asyncio.Future[None] = loop.create_future()
        previous, self._latest = self._latest, ended
        try:
            if previous is not None and not previous.done() and batch.nbytes < FULL_BYTES:
                timer = loop.call_later(self._max_wait_s, _resolve, previous)
                await previous
                timer.cancel()
            for _ in range(RETURN_ITERATIONS):
                if self._joined >= self._expected or batch.nbytes >= FULL_BYTES:
                    break
                await asyncio.sleep(0)
            if self._open is batch:
                self._open, clients, self._joined = None, self._joined, 0
            await self._send(batch)
        finally:
            self.running -= 1
            self._expected = clients + self._joined
            _resolve(ended)


def _resolve(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
