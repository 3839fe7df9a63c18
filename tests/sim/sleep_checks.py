"""Checks that a sleeping node has no work. Otherwise a lost wake-up would show only as latency."""

from typing import TYPE_CHECKING

from tests.sim.oracle import Violation

if TYPE_CHECKING:
    from tests.sim.process import Process


class SleepChecker:
    """Call `check` after each event of a process that has no iteration scheduled."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self._tick_s = process.world.plan.tick_us / 1e6
        self._probed_timer = 0.0

    def check(self) -> None:
        process = self._process
        parts = process.node.parts
        sleep_s = process.ticker.due - process.loop.time()
        is_ticking = sleep_s <= self._tick_s
        if process.node.has_work():
            has_deadline = parts.time.is_entry_due or parts.command_leader.ms_until_field_expiry() <= 0
            if not (has_deadline and is_ticking):       # no event reports a deadline, so the next tick is in time
                raise Violation(f"{process.node_id} sleeps for {sleep_s * 1000:.1f} ms, although it has work")
        if not is_ticking and self._probed_timer != process.ticker.due:
            # Check again near the end of the sleep, when a deadline may have passed.
            self._probed_timer = process.ticker.due
            probe_s = max(0, sleep_s - 1.5 * self._tick_s) / process.machine.clock_rate
            process.later(int(probe_s * 1e6), lambda: None)
        self._check_group_readers()

    def _check_group_readers(self) -> None:
        """Look for work that `has_work` may not know of: a blocked XREADGROUP whose stream is gone."""
        process = self._process
        leader = process.node.parts.command_leader
        if not leader._executor.group_readers or leader.busy or not process.node.parts.sequencer.is_drained:
            return
        jobs = [job for origin in leader._origins.values() for job in origin.jobs.values()]
        for key in [key for job in jobs if job.is_blocked and not job.key_type for key in job.keys]:
            if process.state.table.get(key) is None:
                raise Violation(f"{process.node_id} sleeps, although a command waits for the deleted stream {key!r}")
