"""Real nodes inside the test's process, which start in milliseconds and whose objects a test can reach.

A node is the shipped `Runtime`, with its log, store and sockets. Test what belongs to a whole process, such as signals,
the memory budget or a crash in the middle of a write, on nodes that have a process of their own.
"""

import asyncio
import logging
import sys
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping
from concurrent.futures import Future
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from pathlib import Path
from typing import Any
from unittest import mock

import uvloop

from fastkv.chaos.local.polling import until
from fastkv.cli.local_cluster.readiness import has_started
from fastkv.config import load_config
from fastkv.config.logging_setup import ConsoleFormatter, NodeContext
from fastkv.config.memory_budget import MemoryBudget
from fastkv.server import builder
from fastkv.server.builder import boot_time_ns
from fastkv.server.connections.client_memory import ClientMemory
from fastkv.server.runtime import EXIT_BROKEN, Runtime
from fastkv.storage.directory import DataDirectory
from tests.framework.cluster import Cluster, Node

TIMEOUT_S = 60


class _Runtime(Runtime):
    """A runtime that can die without its process."""

    failure: BaseException | None = None
    _draining: asyncio.Task[None] | None = None

    async def drain(self) -> None:
        if not self._scheduler.closed:
            self._draining = asyncio.create_task(super().drain())
            with suppress(asyncio.CancelledError):      # by `halt`
                await self._draining

    def _abort(self, error: BaseException) -> None:
        self.failure = self.failure or error
        self.halt()

    def halt(self) -> None:
        """Stop working, and drop every connection without a reply."""
        if self._scheduler.closed:
            return
        if self._draining is not None:
            self._draining.cancel()
        self._scheduler.close()
        self.links.set_peers({})
        for server in (self.binary, self.redis, self.http, *((self.etcd, self.etcd.gateway) if self.etcd else ())):
            for connection in list(server.connections):
                connection.abort()
        self.stop(EXIT_BROKEN)


def _unlimited_client_memory(_: MemoryBudget, *arguments: Any) -> ClientMemory:
    """Ignore the size of the process, most of which belongs to earlier tests."""
    return ClientMemory(MemoryBudget(sys.maxsize), *arguments)


class _HeldWriter:
    """Wraps the log's writer, and reports no further write as durable."""

    def __init__(self, writer: Any, durable_ticket: int) -> None:
        self._writer, self.durable_ticket = writer, durable_ticket

    def notify_at(self, ticket: int) -> bool:
        return ticket > self.durable_ticket

    def __getattr__(self, name: str) -> Any:
        return getattr(self._writer, name)


class InProcessNode(Node):
    """A node on an event loop of this process. Change `runtime` only through `call`.

    An error that would end a node's process is raised by `stop` or `kill`.
    """

    runtime: _Runtime
    loop: asyncio.AbstractEventLoop
    _exited: Future[int] | None = None
    _skipped_ns = _stopped_ns = 0

    @asynccontextmanager
    async def serving(self, environment: Mapping[str, str] | None = None) -> AsyncIterator[None]:
        """Run the node on the current loop, and kill it on exit unless it has stopped."""
        config = load_config(self.config, {**self.variables(), **(environment or {})}, {})
        self.loop, self._thread_id = asyncio.get_running_loop(), threading.get_ident()
        with (
            self._logging(),
            DataDirectory.open(config.data_dir, cluster=config.cluster.name, node_id=config.node_id) as directory,
        ):
            with (
                mock.patch.object(builder, "boot_time_ns", self._clock_ns),
                mock.patch("fastkv.server.runtime.ClientMemory", _unlimited_client_memory),
            ):
                runtime = self.runtime = _Runtime(config, directory)
            try:
                await runtime.start()
                yield
            finally:
                if not runtime.stopped.done():
                    runtime.halt()
                    await asyncio.sleep(0)      # let the connections see that they are lost
                await runtime.close()
                if runtime.failure is not None:
                    raise runtime.failure

    def _clock_ns(self) -> int:
        return (self._stopped_ns or boot_time_ns()) + self._skipped_ns

    @contextmanager
    def _logging(self) -> Iterator[None]:
        """Copy this thread's log to `log_path`. The level is the process's: see `caplog.set_level`."""
        with closing(logging.FileHandler(self.log_path)) as handler:
            handler.setFormatter(ConsoleFormatter(NodeContext(self.node_id)))
            handler.addFilter(lambda record: record.thread == self._thread_id)
            logging.root.addHandler(handler)
            try:
                yield
            finally:
                logging.root.removeHandler(handler)

    def start(self, *, environment: Mapping[str, str] | None = None) -> None:
        """Run the node on a thread of its own, and return once it listens. Raise the error if it cannot start."""
        started, exited = threading.Event(), Future()

        async def serve() -> int:
            async with self.serving(environment):
                started.set()
                status = await self.runtime.stopped
                await self.runtime.drain()
            return status

        def run() -> None:
            try:
                exited.set_result(uvloop.run(serve()))
            except BaseException as error:      # raised in the test's thread
                exited.set_exception(error)
            started.set()

        self._exited = exited
        threading.Thread(target=run, name=self.node_id, daemon=True).start()
        assert started.wait(TIMEOUT_S)
        if exited.done():
            self.kill()

    def stop(self) -> int:
        """Shut down as on SIGTERM, and return the exit status."""
        return self._end(lambda: self.runtime.stop())

    def kill(self) -> None:
        """Stop without a word to clients or peers. Unlike SIGKILL, this closes the files in order."""
        self._end(lambda: self.runtime.halt())

    def _end(self, action: Callable[[], None]) -> int:
        if self.running:
            with suppress(RuntimeError):        # it has just stopped by itself, and closed its loop
                self.loop.call_soon_threadsafe(action)
        exited, self._exited = self._exited, None
        return 0 if exited is None else exited.result(TIMEOUT_S)

    @property
    def running(self) -> bool:
        return self._exited is not None and not self._exited.done()

    def wait[Result](self, coroutine: Coroutine[Any, Any, Result]) -> Result:
        """Run a coroutine on the node's loop from another thread, and return its result."""
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(2 * TIMEOUT_S)

    def call[Result](self, function: Callable[[], Result]) -> Result:
        """Run a function on the node's loop, and return its result."""

        async def run() -> Result:
            return function()

        return function() if threading.get_ident() == self._thread_id else self.wait(run())

    def until(self, condition: Callable[[], object]) -> None:
        """Wait until `condition`, which is evaluated on the node's loop, is true."""
        self.wait(until(condition))

    def is_ready(self) -> bool:
        """Return whether the node has a leader, has caught up, knows the time and uses its newest protocol version."""
        node = self.runtime.node
        is_current = node.leader and node.time.known and node.versions.cluster == node.versions.newest
        return bool(is_current) and has_started(self.call(self.runtime.service.reports.health))

    def stop_clock(self) -> None:
        """Let only `pass_time` advance the clock of TTLs and leases, so that a test can assert them exactly."""
        self._stopped_ns = boot_time_ns()

    def pass_time(self, seconds: float) -> None:
        """Advance the clock of TTLs and leases. In a cluster, call this on the leader."""

        def skip() -> None:
            self._skipped_ns += round(seconds * 1e9)
            self.runtime.node.parts.long_work._ticked_ns = self._clock_ns()      # after a stall, leases would get grace
            self.runtime._scheduler.run_soon()

        self.call(skip)

    def pass_ticks(self, seconds: float) -> None:
        """Advance the node's ticks, which time out requests, views and elections."""
        self.call(lambda: self.runtime.node.tick(round(seconds / builder.tick_s(self.runtime.config))))

    def revision(self) -> int:
        """Return the revision that this node has applied."""
        return self.call(lambda: self.runtime.machine.revision)

    def compact(self) -> None:
        """Discard this node's history in memory."""
        self.call(lambda: self.runtime.machine.table.history.trim(0, 0))

    @contextmanager
    def commits_held(self) -> Iterator[None]:
        """Act as if the log's sync hung, so that this node acknowledges no new write. It still serves reads."""
        log, writer = self.runtime.log, self.runtime.log._writer

        def hold() -> None:
            assert log.wait(log._ticket, TIMEOUT_S)
            log._writer = _HeldWriter(writer, log._ticket)
            self.runtime._scheduler.run_soon()

        self.call(hold)
        try:
            yield
        finally:
            log._writer = writer
            if not self.loop.is_closed():
                self.call(self.runtime._scheduler.run_soon)

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Block the node's loop, so that it reads and answers nothing."""
        barrier = threading.Barrier(2)
        self.loop.call_soon_threadsafe(lambda: (barrier.wait(), barrier.wait()))
        barrier.wait(TIMEOUT_S)
        try:
            yield
        finally:
            barrier.wait(TIMEOUT_S)


@contextmanager
def running_node(directory: Path, **sections: Mapping[str, Any]) -> Iterator[InProcessNode]:
    """Start a cluster of one node with these sections of the configuration file, and kill it on exit."""
    (node,) = Cluster(directory, 1, settings=sections, in_process=True)
    node.start()
    try:
        node.until(node.is_ready)
        yield node
    finally:
        node.kill()


@asynccontextmanager
async def serving_node(directory: Path, **sections: Mapping[str, Any]) -> AsyncIterator[InProcessNode]:
    """Start a node like `running_node`, but on the current loop."""
    (node,) = Cluster(directory, 1, settings=sections, in_process=True)
    async with node.serving():
        await until(node.is_ready)
        yield node
