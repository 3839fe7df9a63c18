"""Calls that run as coroutines and continue across a leader change: those of Lease, Lock and Election.

A coroutine is not cancelled when its call ends, because it may have to undo a write that is still in flight.
"""

import asyncio
import logging
import secrets
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.grpc.call import Call, Code, Handler
from fastkv.api.etcd import errors
from fastkv.api.etcd.context import Context, PythonHandler
from fastkv.api.memory_costs import TASK_BYTES
from fastkv.service.requests.results import Failure
from fastkv.wire.client import node_key

log = logging.getLogger(__name__)

Submit = Callable[..., None]
"""A method of `KeyValueService` with its caller and request bound."""

RETRY_DELAY_S = 0.05
RETRY_S = 7.0
"""How long a request is retried, in addition to the time for two elections."""
REQUIRE_LEADER_RETRY_S = 1.0
"""The same for a client that sent `hasleader`, and so would rather try another node."""
MAX_TASKS = 50_000
"""The coroutines of one service on one node."""

_TRANSIENT = frozenset({Status.NO_LEADER, Status.TIMEOUT, Status.OUTCOME_UNKNOWN, Status.OVERLOADED})
_REFUSED = frozenset(
    {Status.SHUTTING_DOWN, Status.NO_SPACE, Status.CORRUPT_STATE, Status.PERMISSION_DENIED, Status.SESSION_EXPIRED}
)
"""Final failures that say nothing about an earlier attempt."""


class CallError(Exception):
    """Ends a call with `error`."""

    def __init__(self, error: errors.Error) -> None:
        super().__init__(error.text)
        self.error = error


def checked[T](result: T | Failure) -> T:
    """Return a result, or raise CallError for a failure."""
    if isinstance(result, Failure):
        raise CallError(errors.error_of(result.status, result.message))
    return result


def has_status(result: object, status: int) -> bool:
    """Return whether a result is a failure with this status."""
    return isinstance(result, Failure) and result.status == status


def resolve[T](future: asyncio.Future[T], result: T) -> None:
    """Set a future's result, unless it has one or was cancelled."""
    if not future.done():
        future.set_result(result)


class Requests:
    """Submits the requests of one call, and retries them while the cluster elects a leader."""

    def __init__(self, context: Context, call: Call) -> None:
        self.context = context
        self.call = call
        self.caller = call.caller
        self.kv = context.service.kv
        self.memory_bytes = TASK_BYTES
        """The memory that the call's coroutine keeps, which adds what it holds while it waits."""
        elections_s = 4 * context.service.config.raft.election_timeout_ms / 1000
        self._retry_s = elections_s + (REQUIRE_LEADER_RETRY_S if call.requires_leader else RETRY_S)

    async def repeat(self, submit: Submit, *, cleanup_s: float = 0) -> Any:
        """Return the result or `Failure` of a request that is safe to execute twice.

        With `cleanup_s`, it is retried for that long, even if the call has ended.
        """
        loop = asyncio.get_running_loop()
        deadline = self.context.service.request_time() + (cleanup_s or self._retry_s)
        may_be_applied = False
        while True:
            future = loop.create_future()
            submit(partial(resolve, future))
            result = await future
            if not isinstance(result, Failure):
                return result
            may_be_applied |= result.status == Status.OUTCOME_UNKNOWN
            is_wanted = cleanup_s or may_be_applied or not self.call.is_finished
            if result.status not in _TRANSIENT or not is_wanted or self.context.service.request_time() >= deadline:
                is_rejected = result.status in _TRANSIENT or result.status in _REFUSED
                return Failure(Status.OUTCOME_UNKNOWN) if may_be_applied and is_rejected else result
            await asyncio.sleep(RETRY_DELAY_S)

    async def once(self, submit: Submit) -> Any:
        """Return the result or `Failure` of a write, which an idempotency key applies at most once."""
        key = node_key(self.context.service.applied_index, secrets.randbits(48))
        result = await self.repeat(partial(submit, once=key))
        return Failure(Status.OUTCOME_UNKNOWN) if getattr(result, "dropped", False) else result


class Tasks:
    """The running coroutines of one service."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._running: set[asyncio.Task[None]] = set()

    def handlers(self, methods: dict[str, Callable[[Requests, Any], Awaitable[None]]]) -> dict[str, Handler]:
        """Return handlers that run `method(requests, message)` for each call."""

        def handle(method: Callable[[Requests, Any], Awaitable[None]], call: Call, message: Any) -> None:
            requests = call.state = Requests(self._context, call)
            requests.memory_bytes += 2 * message.ByteSize()
            self.start(call, partial(method, requests, message))

        return {name: PythonHandler(name, partial(handle, method)) for name, method in methods.items()}

    def start(self, call: Call, work: Callable[[], Awaitable[None]]) -> None:
        """Run `work()`, and fail the call if it raises an exception."""
        if len(self._running) >= MAX_TASKS:
            call.fail(Status.OVERLOADED)
            return
        task = asyncio.get_running_loop().create_task(_run(call, work))
        self._running.add(task)
        task.add_done_callback(self._running.discard)


async def _run(call: Call, work: Callable[[], Awaitable[None]]) -> None:
    try:
        await work()
    except CallError as failed:
        call.finish(*failed.error)
    except Exception:
        log.exception("an etcd request failed unexpectedly")
        call.finish(Code.INTERNAL, "fastkv: internal error; the node's log has the details")
