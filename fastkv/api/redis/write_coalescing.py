"""Lines of commands that change the same keys at the same time, and share a transaction.

While a transaction that changes some keys is under way on this node, others that want the same keys could only fail and
try again, one more succeeding in each round. So they wait, and share the next transaction: each function sees what
those before it did, and all are stored at one revision.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, TypeVar

from fastkv.api.redis.errors import FOR_ALL
from fastkv.api.redis.optimistic_txn import Attempts
from fastkv.api.redis.replies import Refused
from fastkv.api.redis.txn_buffer import Changed, Keyspace
from fastkv.service.principal import Caller

T = TypeVar("T")

MOST_TOGETHER = 1000
"""Functions that share a transaction."""
LONGEST_S = 0.02
"""Processor time after which no further one is begun: scripts can take long."""
SHARED_BYTES = 1 << 20
"""Likewise for written bytes, so that no function reaches the limit of a transaction because of the others."""


class Turn(NamedTuple):
    """A command that waits, and where its answer goes."""

    function: Callable[[Keyspace], Any]
    answered: asyncio.Future[Any]


class Lines:
    """All lines of a node."""

    def __init__(self) -> None:
        self._waiting: dict[tuple[Caller, frozenset[bytes]], list[Turn]] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    async def carry_out(self, attempts: Attempts, function: Callable[[Keyspace], T], keys: Iterable[bytes]) -> T:
        """The same as `Attempts.carry_out`, in line with all of the same caller that name the same keys."""
        loop = asyncio.get_running_loop()
        turn = Turn(function, loop.create_future())
        name = attempts.caller, frozenset(keys)
        if name in self._waiting:
            self._waiting[name].append(turn)
        else:
            self._waiting[name] = [turn]
            task = loop.create_task(self._serve(attempts, name))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        answer: T = await turn.answered
        return answer

    async def _serve(self, attempts: Attempts, name: tuple[Caller, frozenset[bytes]]) -> None:
        while waiting := [turn for turn in self._waiting[name] if not turn.answered.done()]:
            self._waiting[name] = waiting[MOST_TOGETHER:]
            left = await _together(attempts, waiting[:MOST_TOGETHER], name[1])
            self._waiting[name] = left + self._waiting[name]
        del self._waiting[name]


async def _together(attempts: Attempts, turns: list[Turn], keys: frozenset[bytes]) -> list[Turn]:
    """Do these, and answer them. Those for which there was no time are left."""

    def all_of_them(keyspace: Keyspace) -> list[Any]:
        answers: list[Any] = []
        until_s = time.thread_time() + LONGEST_S
        for turn in turns:
            if answers and (time.thread_time() > until_s or keyspace.written_bytes > SHARED_BYTES):
                break
            answers.append(_attempt(turn, keyspace))
        return answers

    try:
        answers = await attempts.carry_out(all_of_them, keys)
    except Exception as error:
        if len(turns) > 1 and not str(error).startswith(FOR_ALL):
            for turn in turns:      # only one of them may be to blame
                await _together(attempts, [turn], keys)
            return []
        answers = [error] * len(turns)
    for turn, answer in zip(turns, answers, strict=False):
        if turn.answered.done():
            continue                # the client no longer waits
        if isinstance(answer, Exception):
            turn.answered.set_exception(answer)
        else:
            turn.answered.set_result(answer)
    return turns[len(answers) :]


def _attempt(turn: Turn, keyspace: Keyspace) -> Any:
    try:
        return turn.function(keyspace)
    except (Refused, Changed) as refusal:
        return refusal
