"""Merges concurrent commands that write the same keys into one transaction.

While a transaction on some keys is in flight on this node, other transactions on those keys would conflict and retry,
and only one would succeed per round. So they wait and share the next transaction: each function sees the writes of the
earlier ones, and all commit at one revision.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, TypeVar

from fastkv.api.redis.errors import CLUSTER_ERROR_CODES
from fastkv.api.redis.optimistic_txn import OptimisticTxnRunner
from fastkv.api.redis.replies import CommandError
from fastkv.api.redis.txn_buffer import DbKey, TxnBuffer, WatchedKeyChanged
from fastkv.service.principal import Caller

T = TypeVar("T")

MAX_BATCH_COMMANDS = 1000
"""The maximum number of commands that share a transaction."""
MAX_BATCH_S = 0.02
"""The CPU time after which no more commands join a batch, because scripts can be slow."""
MAX_BATCH_BYTES = 1 << 20
"""Likewise for written bytes, so that no command exceeds the transaction limit because of the others."""


class QueuedCommand(NamedTuple):
    """A waiting command and the future for its result."""

    function: Callable[[TxnBuffer], Any]
    future: asyncio.Future[Any]


class WriteCoalescer:
    """The command queues of a node, one for each caller and set of keys."""

    def __init__(self) -> None:
        self._waiting: dict[tuple[Caller, frozenset[DbKey]], list[QueuedCommand]] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    async def execute(
        self, runner: OptimisticTxnRunner, function: Callable[[TxnBuffer], T], keys: Iterable[DbKey]
    ) -> T:
        """Run `function` like `OptimisticTxnRunner.execute`, batched with others of the same caller and keys."""
        loop = asyncio.get_running_loop()
        command = QueuedCommand(function, loop.create_future())
        name = runner.caller, frozenset(keys)
        if name in self._waiting:
            self._waiting[name].append(command)
        else:
            self._waiting[name] = [command]
            task = loop.create_task(self._drain(runner, name))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        reply: T = await command.future
        return reply

    async def _drain(self, runner: OptimisticTxnRunner, name: tuple[Caller, frozenset[DbKey]]) -> None:
        while waiting := [command for command in self._waiting[name] if not command.future.done()]:
            self._waiting[name] = waiting[MAX_BATCH_COMMANDS:]
            left = await _run_batch(runner, waiting[:MAX_BATCH_COMMANDS], name[1])
            self._waiting[name] = left + self._waiting[name]
        del self._waiting[name]


async def _run_batch(
    runner: OptimisticTxnRunner, commands: list[QueuedCommand], keys: frozenset[DbKey]
) -> list[QueuedCommand]:
    """Run commands in one transaction and resolve their futures. Return those that did not fit into the batch."""

    def run_all(buffer: TxnBuffer) -> list[Any]:
        replies: list[Any] = []
        until_s = time.thread_time() + MAX_BATCH_S
        for command in commands:
            if replies and (time.thread_time() > until_s or buffer.written_bytes > MAX_BATCH_BYTES):
                break
            replies.append(_run_one(command, buffer))
        return replies

    try:
        replies = await runner.execute(run_all, keys)
    except Exception as error:
        if len(commands) > 1 and not str(error).startswith(CLUSTER_ERROR_CODES):
            for command in commands:      # retry separately, because one command may have caused the error
                await _run_batch(runner, [command], keys)
            return []
        replies = [error] * len(commands)
    for command, reply in zip(commands, replies, strict=False):
        if command.future.done():
            continue                # the client has stopped waiting
        if isinstance(reply, Exception):
            command.future.set_exception(reply)
        else:
            command.future.set_result(reply)
    return commands[len(replies) :]


def _run_one(command: QueuedCommand, buffer: TxnBuffer) -> Any:
    try:
        return command.function(buffer)
    except (CommandError, WatchedKeyChanged) as error:
        return error
