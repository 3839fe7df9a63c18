"""Producers and consumers of Redis lists. They never retry a command, and record it for `queue_checker`."""

import asyncio
import itertools
import random
import time
from collections.abc import Sequence
from typing import BinaryIO

import orjson

from fastkv.chaos.checks.queue_checker import FAIL, FAULT, INFO, OK, POP, PUSH, REST, QueueOperation
from fastkv.chaos.workloads.resp_client import RespClient, RespError

QUEUES = ("queue/a", "queue/b")
CLIENTS_PER_QUEUE = 2
"""The number of producers, and also of consumers."""
PAUSE_S = 0.08
"""The mean pause of a producer. Consumers are a little faster, so that they often block."""
BLOCK_S = 0.3
JOB_BYTES = (16, 16, 200, 1000)
"""Even a short backlog of such jobs needs pages."""
FINAL_READ_S = 60.0
RECOVERY_S = 15.0
"""How long the final read waits for the jobs of kept pops. A leader needs about 3 s to return them."""


class QueueWorkload:
    """Each client stays on one of `endpoints` until a command fails or, now and then, moves by itself."""

    def __init__(self, endpoints: Sequence[str], history: BinaryIO, seed: int, *, kept: bool = False) -> None:
        self._kept = kept
        self._awaited: dict[str, set[str]] = {queue: set() for queue in QUEUES}
        """The jobs that have been sent, and neither received nor reported as not done or unknown."""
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

    def record_fault(self, kind: str, began_ns: int) -> None:
        """Record a fault that has just ended, if the checker needs it."""
        for queue in QUEUES if self._kept else ():
            self._record(QueueOperation(kind, queue, FAULT, [], OK, began_ns, time.monotonic_ns()))

    async def read_rest(self) -> None:
        """Record the jobs that are left. The checker reports a queue for which this fails."""
        began = time.monotonic()
        for queue in QUEUES:
            while time.monotonic() < began + FINAL_READ_S:
                await asyncio.sleep(PAUSE_S)
                with RespClient(self._rng.choice(self._endpoints)) as client:
                    op = await self._execute(client, "the final read", REST, ["LRANGE", queue, "0", "-1"])
                may_return = self._kept and time.monotonic() < began + RECOVERY_S
                if op.ev == OK and not (may_return and self._awaited[queue].difference(op.jobs)):
                    self._record(op)
                    break

    async def _run(self, name: str, queue: str, f: str) -> None:
        rng = self._rng
        while not self._is_stopping:
            with RespClient(rng.choice(self._endpoints)) as client:
                outcome = OK
                while outcome == OK and not self._is_stopping and rng.random() > 0.01:
                    await asyncio.sleep(rng.uniform(0, 2 * PAUSE_S if f == PUSH else 1.5 * PAUSE_S))
                    op = await self._execute(client, name, f, self._command(queue, f))
                    self._record(op)
                    outcome = op.ev

    def _command(self, queue: str, f: str) -> list[str]:
        if f == PUSH:
            job = f"job-{next(self._jobs)}"
            self._awaited[queue].add(job)
            return ["RPUSH", queue, job.ljust(self._rng.choice(JOB_BYTES))]
        return ["BLPOP", queue, str(BLOCK_S)] if self._rng.random() < 0.7 else ["LPOP", queue]

    async def _execute(self, client: RespClient, name: str, f: str, command: list[str]) -> QueueOperation:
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
        jobs, kept = [job.rstrip() for job in jobs], self._kept and f == POP
        return QueueOperation(name, command[1], f, jobs, outcome, called, time.monotonic_ns(), kept)

    def _record(self, op: QueueOperation) -> None:
        if (op.f, op.ev) != (PUSH, OK):
            self._awaited[op.queue].difference_update(op.jobs)
        self._history.write(orjson.dumps(op._asdict()) + b"\n")
