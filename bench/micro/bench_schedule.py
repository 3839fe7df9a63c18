"""The schedule of an open-loop load: the generator's overhead per request at a fixed rate."""

from __future__ import annotations

from bench.micro.measure import Measure
from fastkv._core.loadgen.schedule import Schedule

COUNT = 1024


def bench_due_times(measure: Measure) -> None:
    """Generate send times, each from a random number and a logarithm."""
    schedule = Schedule(100_000.0, 64, 16, 1, 1_000_000)
    due_times = measure.repeat(lambda: schedule.due_times(COUNT), operations=COUNT)
    assert due_times == sorted(due_times)
    assert len(due_times) == COUNT
