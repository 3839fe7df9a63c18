"""An asyncio event loop on virtual time, so that a simulated process can run the server's timers and coroutines."""

import asyncio
import random
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import Context
from typing import TYPE_CHECKING, Any
from unittest import mock

from fastkv._core.redis.lua.limits import freeze_clock
from fastkv.api.redis.messaging.tracker import Tracker
from fastkv.api.redis.topology.master import MasterTracker

if TYPE_CHECKING:
    from tests.sim.process import Process


class Loop(asyncio.BaseEventLoop):
    """Schedules its callbacks as events of one process. Timers fire slightly late, and an exception ends the run."""

    def __init__(self, process: Process) -> None:
        super().__init__()
        self._process = process
        self._tasks: dict[asyncio.Task[Any], None] = {}

    def __del__(self) -> None:
        """Do not warn: an open loop holds no resource."""

    def time(self) -> float:
        return self._process.machine.now_ns() / 1e9

    def call_soon(self, callback: Callable[..., object], *arguments: Any, context: Context | None = None) -> Any:
        handle = asyncio.Handle(callback, arguments, self, context)
        self._process.later(0, _run_handle, handle)
        return handle

    def call_at(self, when: float, callback: Callable[..., object], *arguments: Any, context: Any = None) -> Any:
        handle, process = asyncio.Handle(callback, arguments, self, context), self._process
        delay_us = max(1, int((when - self.time()) * 1e6 / process.machine.clock_rate))
        process.later(delay_us + process.world.events.between(0, 199), _run_handle, handle)
        return handle

    def create_task(self, coroutine: Coroutine[Any, Any, Any], **options: Any) -> asyncio.Task[Any]:
        task = super().create_task(coroutine, **options)
        task._log_destroy_pending, self._tasks[task] = False, None
        task.add_done_callback(self._tasks.pop)
        return task

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if self._process.alive:
            raise context["exception"]

    def close(self) -> None:
        """Unwind the coroutines of a process that has ended. The garbage collector would do that during another run."""
        asyncio._set_running_loop(self)
        for task in list(self._tasks):
            task.get_coro().close()
        asyncio._set_running_loop(None)


def _run_handle(handle: asyncio.Handle) -> None:
    if not handle.cancelled():
        handle._run()


@contextmanager
def deterministic(seed: int) -> Iterator[None]:
    """Replace the clocks, the random IDs and the order of sets on which the Redis API depends."""

    def monotonic(real: Callable[[], float] = time.monotonic) -> float:
        return loop.time() if isinstance(loop := asyncio._get_running_loop(), Loop) else real()

    with ExitStack() as stack:
        stack.enter_context(mock.patch("time.monotonic", monotonic))
        stack.enter_context(mock.patch("fastkv._core.redis.connection.dispatcher.monotonic", monotonic))
        stack.enter_context(mock.patch("secrets.randbits", random.Random(f"IDs {seed}").getrandbits))
        stack.enter_context(mock.patch.object(MasterTracker.__init__, "__defaults__", (monotonic,)))
        stack.enter_context(mock.patch.object(Tracker, "__hash__", lambda tracker: tracker.id))
        stack.enter_context(mock.patch("fastkv._core.redis.connection.redis_connection.QUIET_S", 0))
        stack.callback(freeze_clock, False)
        freeze_clock(True)
        yield
