"""Schedules a node on the event loop: when it is woken, on ticks, and when log writes become durable."""

import asyncio
from collections.abc import Callable
from typing import Final

from fastkv.node import Node
from fastkv.raft import Leadership
from fastkv.server.builder import TICKS_PER_HEARTBEAT
from fastkv.server.connections.client_memory import ClientMemory
from fastkv.server.monitoring.stall_monitor import StallMonitor
from fastkv.server.process.cpu_pressure import CpuPressure
from fastkv.server.ticker import Ticker
from fastkv.storage.backup.archive import LogArchive
from fastkv.storage.wal.wal import Wal

CPU_SAMPLE_ITERATIONS: Final = 128
"""CPU contention is sampled once in this many iterations."""


class Scheduler:
    """Runs `node`, which is assigned after construction because the node needs `run_soon`.

    `on_leadership` and `on_alarm` are called after an iteration that changed the leadership or the alarm. `on_fatal`
    receives any exception from the node, and does not return.
    """

    node: Node

    def __init__(
        self,
        log: Wal,
        archive: LogArchive | None,
        tick_s: float,
        *,
        client_memory: ClientMemory,
        stall_monitor: StallMonitor,
        on_leadership: Callable[[], None],
        on_alarm: Callable[[], None],
        on_fatal: Callable[[BaseException], None],
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._call_soon, self._iteration = self._loop.call_soon, self._run_iteration
        self._log, self._archive, self._client_memory, self._stall_monitor = log, archive, client_memory, stall_monitor
        self._on_leadership, self._on_alarm, self._on_fatal = on_leadership, on_alarm, on_fatal
        self.ticker = Ticker(
            self._loop, tick_s, self._tick, max_catch_up=TICKS_PER_HEARTBEAT, idle_ticks=self._idle_ticks
        )
        self.closed = False
        """Whether the log and the store are closed. Callbacks that are still scheduled must not touch them."""
        self._scheduled = False
        self._cpu_pressure = CpuPressure()
        self._iterations = 0
        self._leadership: Leadership | None = None
        self._alarm = ""
        self._idle: asyncio.Future[None] | None = None

    def start(self) -> None:
        """Start watching for durable log writes, and run the node."""
        self._loop.add_reader(self._log.fileno(), self._on_durable)
        self.ticker.start()
        self.run_soon()     # the log may have committed entries to apply

    def close(self) -> None:
        """Stop running the node."""
        self.ticker.stop()
        self._loop.remove_reader(self._log.fileno())
        self.closed = True

    def run_soon(self) -> None:
        """Schedule `Node.run_iteration` to run after the event loop has read all available input."""
        if not self._scheduled:
            self._scheduled = True
            self._call_soon(self._iteration)

    def run_now(self) -> None:
        """Run `Node.run_iteration` without waiting for further input, unless it is already scheduled."""
        if not self._scheduled:
            self._scheduled = True
            self._run_iteration()

    def until_idle(self) -> asyncio.Future[None]:
        """Return a future that resolves once the node has no pending requests."""
        self._idle = self._loop.create_future()
        self.run_soon()
        return self._idle

    def offer_to_archive(self) -> None:
        """Notify the archive, if any, how much of the log it may copy."""
        if self._archive is not None:
            self._archive.offer(self._log.durable_position, self.node.commit_index)

    def _run_iteration(self) -> None:
        if self.closed:
            return
        node = self.node
        self.ticker.count()
        self._scheduled = False
        self._iterations += 1
        if self._iterations % CPU_SAMPLE_ITERATIONS == 0:
            node.set_contended(self._cpu_pressure.was_contended(self._loop.time()))
        try:
            node.run_iteration()
        except Exception as error:
            self._on_fatal(error)
        self.ticker.reschedule()
        if node.leadership is not self._leadership:
            self._leadership = node.leadership
            self._on_leadership()
        if node.alarm != self._alarm:
            self._alarm = node.alarm
            self._on_alarm()
        if self._idle is not None and not (node.idle.busy or node.ingress.writes_bytes or self._idle.done()):
            self._idle.set_result(None)

    def _tick(self, passed: int) -> None:
        """Pass the elapsed ticks to the node.

        After a pause (a stopped process, or a suspended or overloaded machine), at most one heartbeat's worth is
        passed. The node must first read what arrived meanwhile before it concludes that its leader, or its quorum, is
        silent. Leader leases remain safe because they use a clock that does not pause.
        """
        try:
            self.node.tick(passed)
            self.offer_to_archive()
            self._client_memory.check()
            self._stall_monitor.probe_early()
        except Exception as error:
            self._on_fatal(error)

    def _idle_ticks(self) -> int:
        return self.node.idle.sleep_ticks()

    def _on_durable(self) -> None:
        try:
            self._log.collect()
            self.node.durable()
        except Exception as error:
            self._on_fatal(error)
