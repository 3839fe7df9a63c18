"""Producers and consumers of Redis lists. They never retry a command, and record it for `queue_checker`."""

from __future__ import annotations

import asyncio
import itertools
import random
import time
from collections.abc import Sequence
from typing import BinaryIO

import orjson

from fastkv.chaos.queue_checker import FAIL, INFO, OK, POP, PUSH, REST, QueueOperation
from fastkv.chaos.resp_client import RespClient, RespError

QUEUES = ("queue/a", "queue/b")
CLIENTS_PER_QUEUE = 2
"""The number of producers, and also of consumers."""
PAUSE_S = 0.08
"""The mean pause of a producer. Consumers are a little faster, so that they often block."""
BLOCK_S = 0.3
JOB_BYTES = (16, 16, 200, 1000)
"""Even a short backlog of such jobs needs pages."""
FINAL_READ_S = 60.0


class QueueWorkload:
    """Each client stays on one of `endpoints` until a command fails or, now and then, moves by itself."""

    def __init__(self, endpoints: Sequence[str], history: BinaryIO, seed: int) -> None:
        self._endpoints = endpoints
        self._history = history
        self._rng = random.Random(f"queues {seed}")
        self._jobs = itertools.count(1)
        self._tasks: list[asyncio.Task[None]] = []
        self._is_stopping = False

    def start(self) -> None:
        """Start the clients."""
        clients = itertools.product(QUEUES, (PUSH, POP), range(CLIENTS_PER_QUEUE))
        self._tasks = [asyncio.create_task(self._run(f"{f}-{n}", queue, f)) for n, (queue, f, _) in enumerate(clients)]

    async def stop(self) -> None:
        """Wait for the commands in flight."""
        self._is_stopping = True
        await asyncio.gather(*self._tasks)

    async def abort(self) -> None:
        """Cancel the clients that are still running."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def read_rest(self) -> None:
        """Record the jobs that are left. The checker reports a queue for which this fails."""
        deadline = time.monotonic() + FINAL_READ_S
        for queue in QUEUES:
            outcome = FAIL
            while outcome != OK and time.monotonic() < deadline:
                await asyncio.sleep(PAUSE_S)
                with RespClient(self._rng.choice(self._endpoints)) as client:
                    outcome = await self._execute(client, "the final read", REST, ["LRANGE", queue, "0", "-1"])

    async def _run(self, name: str, queue: str, f: str) -> None:
        rng = self._rng
        while not self._is_stopping:
            with RespClient(rng.choice(self._endpoints)) as client:
                outcome = OK
                while outcome == OK and not self._is_stopping and rng.random() > 0.01:
                    await asyncio.sleep(rng.uniform(0, 2 * PAUSE_S if f == PUSH else 1.5 * PAUSE_S))
                    outcome = await self._execute(client, name, f, self._command(queue, f))

    def _command(self, queue: str, f: str) -> list[str]:
        if f == PUSH:
            return ["RPUSH", queue, f"job-{next(self._jobs)}".ljust(self._rng.choice(JOB_BYTES))]
        return ["BLPOP", queue, str(BLOCK_S)] if self._rng.random() < 0.7 else ["LPOP", queue]

    async def _execute(self, client: RespClient, name: str, f: str, command: list[str]) -> str:
        """Execute and record a command, and return its outcome."""
        called, outcome, jobs = time.monotonic_ns(), OK, command[2:] if f == PUSH else []
        try:
            reply = await client.execute(command)
        except RespError as error:
            outcome = INFO if error.may_be_done else FAIL
        else:
            if f != PUSH:
                jobs = reply[1:] if command[0] == "BLPOP" else reply
            if command[0] == "BLPOP" and not jobs:
                outcome = FAIL      # a node that cannot serve also replies nil, so the queue need not be empty
        op = QueueOperation(name, command[1], f, [job.rstrip() for job in jobs], outcome, called, time.monotonic_ns())
        self._history.write(orjson.dumps(op._asdict()) + b"\n")
        return outcome
