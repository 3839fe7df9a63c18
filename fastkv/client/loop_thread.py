"""An event loop on a background thread, for blocking callers that Ctrl-C may interrupt at any point.

Python can run a signal handler between any two bytecodes of the main thread. An interrupt inside a
`concurrent.futures.Future` can leave its lock held forever, which would block the loop. Callers therefore wait on a
plain lock, which is implemented in C and cannot be interrupted halfway.
"""

import asyncio
import contextlib
import threading
from collections.abc import Callable, Coroutine
from typing import Any

from fastkv.client.loops import new_event_loop
from fastkv.client.transport_errors import ClientClosed

_WAIT_S = 0.2
"""Callers wait in slices. A signal does not interrupt a wait for a lock if it arrives just before it or on another
thread, and never on Windows.
"""


class _LoopCall[T]:
    """A coroutine that is created and run on the loop while another thread waits for its outcome."""

    def __init__(self, make: Callable[[], Coroutine[Any, Any, T]]) -> None:
        self._make = make
        self._pending = threading.Lock()        # held until there is an outcome
        self._pending.acquire()
        self._result: list[T] = []
        self._error: BaseException | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._task: asyncio.Task[None] | None = None

    def begin(self, loop: asyncio.AbstractEventLoop) -> None:
        """Schedule the coroutine on the loop."""
        self._loop = loop
        loop.call_soon_threadsafe(self._start, loop)

    def _start(self, loop: asyncio.AbstractEventLoop) -> None:
        self._task = loop.create_task(self._run())

    async def _run(self) -> None:
        try:
            self._result.append(await self._make())
        except asyncio.CancelledError:
            self._error = ClientClosed()        # the loop is stopping, or the caller has stopped waiting
            raise
        except BaseException as error:          # every exception must reach the caller
            self._error = error
        finally:
            self._task = None       # finalising it on the caller's thread could swallow a Ctrl-C
            self._pending.release()

    def wait(self) -> T:
        """Wait for the coroutine, and return its result or raise its exception."""
        while not self._pending.acquire(True, _WAIT_S):
            pass
        if self._error is None:
            return self._result[0]
        try:
            raise self._error
        finally:
            self._error = None      # break the reference cycle through the traceback

    def cancel(self) -> None:
        """Cancel the coroutine if it is still running."""
        if self._loop is not None:
            with contextlib.suppress(RuntimeError):     # the loop is already closed
                self._loop.call_soon_threadsafe(self._cancel)

    def _cancel(self) -> None:
        if self._task is not None:
            self._task.cancel()


class LoopThread:
    """An event loop on a daemon thread that starts with the first call."""

    def __init__(self) -> None:
        self._lock = threading.RLock()      # only its owner can release it
        self._stopped = False
        self._thread: threading.Thread | None = None

    @property
    def started(self) -> bool:
        """Whether the thread has been started."""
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

    def call[T](self, make: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run a coroutine on the loop and return its result. Raises ClientClosed after `stop`."""
        _reject_green_threads()
        call = _LoopCall(make)
        try:
            with self._lock:  # otherwise a call could be scheduled after the stop and wait forever
                if self._stopped:
                    raise ClientClosed
                if self._thread is None:
                    self._start()
                call.begin(self._loop)
            return call.wait()
        except BaseException:
            self._release_lock()
            call.cancel()  # for KeyboardInterrupt; no effect on a finished call
            raise

    def stop(self, last: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run `last`, then stop all tasks, the loop and the thread. Idempotent."""
        call = _LoopCall(last)
        try:
            with self._lock:
                if self._stopped:
                    return
                self._stopped = True
                if self._thread is None:
                    return
                call.begin(self._loop)
        except BaseException:
            self._release_lock()
            raise
        try:
            call.wait()
        finally:
            self._loop.call_soon_threadsafe(self._stop.set)
            self._thread.join()

    def _release_lock(self) -> None:
        """Release the lock if this thread holds it. In Python 3.14, Ctrl-C can end a `with` block without doing so."""
        with contextlib.suppress(RuntimeError):
            self._lock.release()


def _reject_green_threads() -> None:
    """Raise RuntimeError if a package such as gevent has replaced native threads with green threads."""
    package = type(threading.Lock()).__module__.partition(".")[0]
    if package != "_thread":
        raise RuntimeError(
            f"fastkv's client needs real threads, but {package} has monkey-patched them: "
            f"patch with thread=False, or run fastkv in a process without {package}"
        )
