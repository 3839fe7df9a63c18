"""An event loop on a thread of its own, for callers that wait for its answers. Ctrl-C may interrupt them anywhere.

Python runs a signal's handler between any two steps of the main thread. If that is within a `Future` of
`concurrent.futures`, its lock may be held for ever, and the loop stops at it. So callers wait for a plain lock, which
is written in C and is not interrupted half way.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
import threading
from collections.abc import Callable, Coroutine
from typing import Any, Generic, TypeVar

from fastkv.client.loops import new_event_loop
from fastkv.client.transport_errors import ClientClosed

T = TypeVar("T")

_WAIT_S = 0.2 if sys.platform == "win32" else -1.0
"""On Windows, Ctrl-C does not interrupt a wait for a lock, so callers wait in slices. -1 means no limit."""


class _LoopCall(Generic[T]):
    """A coroutine that the loop makes and runs, and whose outcome another thread waits for."""

    def __init__(self, make: Callable[[], Coroutine[Any, Any, T]]) -> None:
        self._make = make
        self._pending = threading.Lock()        # held until there is an outcome
        self._pending.acquire()
        self._result: list[T] = []
        self._error: BaseException | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._task: asyncio.Task[None] | None = None

    def begin(self, loop: asyncio.AbstractEventLoop) -> None:
        """Let the loop run it."""
        self._loop = loop
        loop.call_soon_threadsafe(self._start, loop)

    def _start(self, loop: asyncio.AbstractEventLoop) -> None:
        self._task = loop.create_task(self._run())

    async def _run(self) -> None:
        try:
            self._result.append(await self._make())
        except asyncio.CancelledError:
            self._error = ClientClosed()        # or nobody waits
            raise
        except BaseException as error:          # whatever it is, the caller has to hear of it
            self._error = error
        finally:
            self._task = None       # what is cleared away by the caller's thread can swallow a Ctrl-C
            self._pending.release()

    def wait(self) -> T:
        """Its result, or its error."""
        while not self._pending.acquire(True, _WAIT_S):
            pass
        if self._error is None:
            return self._result[0]
        try:
            raise self._error
        finally:
            self._error = None      # it knows this frame, which knows us

    def cancel(self) -> None:
        """Nobody waits any more: end it, if it has begun and is not done."""
        if self._loop is not None:
            with contextlib.suppress(RuntimeError):     # the loop has ended, and everything with it
                self._loop.call_soon_threadsafe(self._cancel)

    def _cancel(self) -> None:
        if self._task is not None:
            self._task.cancel()


class LoopThread:
    """An event loop on a daemon thread, from the first call on. `stop` ends every task, the loop and the thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._stopped = False
        self._thread: threading.Thread | None = None

    @property
    def started(self) -> bool:
        """Whether there has been a call."""
        return self._thread is not None

    def _start(self) -> None:
        started = threading.Lock()
        started.acquire()
        thread = threading.Thread(target=self._run, args=(started,), name="fastkv-client", daemon=True)
        thread.start()
        started.acquire()
        self._thread = thread

    def _run(self, started: threading.Lock) -> None:
        async def until_stopped() -> None:
            self._loop, self._stop = asyncio.get_running_loop(), asyncio.Event()
            started.release()
            await self._stop.wait()

        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            runner.run(until_stopped())

    def call(self, make: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run a coroutine on the loop and wait for its result. ClientClosed once the thread is stopped."""
        _reject_green_threads()
        call = _LoopCall(make)
        try:
            with self._lock:  # so that no call slips in behind the stop and waits for ever
                if self._stopped:
                    raise ClientClosed
                if self._thread is None:
                    self._start()
                call.begin(self._loop)
            return call.wait()
        except BaseException:
            call.cancel()  # KeyboardInterrupt while waiting; no effect if it is done
            raise

    def stop(self, last: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run `last`, then end the loop and the thread. Does nothing the second time."""
        call = _LoopCall(last)
        with self._lock:
            if self._stopped:
                return
            self._stopped = True
            if self._thread is None:
                return
            call.begin(self._loop)
        try:
            call.wait()
        finally:
            self._loop.call_soon_threadsafe(self._stop.set)
            self._thread.join()


def _reject_green_threads() -> None:
    """RuntimeError if a package has replaced the system's threads with threads of its own."""
    package = type(threading.Lock()).__module__.partition(".")[0]
    if package != "_thread":
        raise RuntimeError(
            f"fastkv's client needs real threads, but {package} has monkey-patched them: "
            f"patch with thread=False, or run fastkv in a process without {package}"
        )
