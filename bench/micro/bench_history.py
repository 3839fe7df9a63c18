"""Historical reads. The cost of maintaining the history is part of `bench_apply`."""

from __future__ import annotations

from bench.micro.data import KEYS, TableState, key
from bench.micro.measure import Measure
from fastkv._core.codes import Status
from fastkv._core.state.changes.history import History


def bench_read_as_of(measure: Measure) -> None:
    """Read a key at a revision 50,000 changes ago."""
    table = TableState().table
    history: History = table.history
    assert history.compacted == 0
    name = key(KEYS - 1)
    status, _, _ = measure.repeat(lambda: table.get_as_of(name, KEYS // 2))
    assert status in (Status.OK, Status.KEY_NOT_FOUND)
