"""Background loads. Each is a context manager that is active for the duration of its block."""

from __future__ import annotations

import selectors
import socket
import threading
import time
from abc import ABC, abstractmethod
from types import TracebackType
from typing import Self

from bench.compare.system import BenchmarkError
from bench.features.store import Store

EXPIRY_SPAN_S = 3600
"""The deadlines of the expiring keys are spread evenly over this time."""
BATCH_KEYS = 1000
"""The number of keys that share a deadline."""
LEASE_S = 60
TICKS_PER_SECOND = 10
EVENT_TIMEOUT_S = 10.0


class BackgroundLoad(ABC):
    """`count` watchers, keys or leases that exist while writes are measured."""

    def __init__(self, store: Store, count: int) -> None:
        self.store = store
        self.count = count

    @abstractmethod
    def __enter__(self) -> Self: ...

    @abstractmethod
    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None: ...


class ExpiringKeys(BackgroundLoad):
    """Keys with a TTL. Outside the block, the same keys exist without a TTL."""

    def __init__(self, store: Store, count: int) -> None:
        super().__init__(store, count)
        self._store_all(expiring=False)

    def _store_all(self, *, expiring: bool) -> None:
        for first in range(0, self.count, BATCH_KEYS):
            numbers = range(first, min(first + BATCH_KEYS, self.count))
            self.store.store(numbers, "v" * 128, 1 + EXPIRY_SPAN_S * first // self.count if expiring else None)

    def __enter__(self) -> Self:
        self._store_all(expiring=True)
        return self

    def __exit__(self, *_: object) -> None:
        self._store_all(expiring=False)


class ThreadedLoad(BackgroundLoad):
    """A load that runs in its own thread. An error in the thread is raised at the end of the block."""

    def __enter__(self) -> Self:
        self._stopping = threading.Event()
        self._error: Exception | None = None
        self._thread = threading.Thread(target=self._run)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        self._thread.join()
        if self._error is not None:
            raise self._error

    def _run(self) -> None:
        tick, began = 0, time.monotonic()
        try:
            while not self._stopping.is_set():
                self.tick(tick)
                tick += 1
                self.wait(max(0.0, began + tick / TICKS_PER_SECOND - time.monotonic()))
        except (BenchmarkError, OSError) as error:
            self._error = error

    @abstractmethod
    def tick(self, number: int) -> None:
        """Do one unit of work. Called ten times per second."""

    def wait(self, seconds: float) -> None:
        """Wait until the next tick."""
        self._stopping.wait(seconds)


class RenewedLeases(ThreadedLoad):
    """Leases that are each renewed after a third of their TTL."""

    def __init__(self, store: Store, count: int) -> None:
        super().__init__(store, count)
        self._leases = store.grant(count, LEASE_S)

    def tick(self, number: int) -> None:
        each = max(1, 3 * self.count // (LEASE_S * TICKS_PER_SECOND))
        first = number * each % self.count
        self.store.keep_alive(self._leases[first : first + each])


class Watchers(ThreadedLoad):
    """Connections that each watch one of `prefixes` prefixes. In total, ten keys change per second."""

    def __init__(self, store: Store, count: int, prefixes: int = 1) -> None:
        super().__init__(store, count)
        self._prefixes = [f"flag-{number}-" for number in range(prefixes)]

    def __enter__(self) -> Self:
        """Open the watches, and wait until each has received an event."""
        self._selector = selectors.DefaultSelector()
        silent: set[socket.socket] = set()
        for number in range(self.count):
            watcher = self.store.watch(self._prefixes[number % len(self._prefixes)], number)
            self._selector.register(watcher, selectors.EVENT_READ)
            silent.add(watcher)
        for number in range(len(self._prefixes)):
            self.tick(number)
        while silent:
            received = self._receive(EVENT_TIMEOUT_S)
            if not received:
                raise BenchmarkError(f"{len(silent)} of {self.count} watchers of {self.store.name} received no event")
            silent -= received
        return super().__enter__()

    def __exit__(self, *_: object) -> None:
        try:
            super().__exit__()
        finally:
            for key in list(self._selector.get_map().values()):
                key.fileobj.close()     # type: ignore[union-attr]
            self._selector.close()

    def tick(self, number: int) -> None:
        self.store.change(self._prefixes[number % len(self._prefixes)], number)

    def wait(self, seconds: float) -> None:
        """Receive events until the next tick."""
        until = time.monotonic() + seconds
        while (left := until - time.monotonic()) > 0:
            self._receive(left)

    def _receive(self, seconds: float) -> set[socket.socket]:
        """Wait up to `seconds` for events, and return the watchers that received any."""
        received = set()
        for key, _ in self._selector.select(seconds):
            watcher = key.fileobj
            assert isinstance(watcher, socket.socket)
            if not watcher.recv(1 << 16):
                raise BenchmarkError(f"{self.store.name} closed a watcher's connection")
            received.add(watcher)
        return received
