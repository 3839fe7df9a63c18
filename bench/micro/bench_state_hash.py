"""The state hash computed from scratch, as at start-up or after installing a snapshot."""

from __future__ import annotations

import pytest

from bench.micro.data import KEYS, TableState
from bench.micro.measure import Measure
from fastkv._core.state.state_hash import hash_of
from tests.sim.memory_store import MemoryView


@pytest.fixture(scope="module")
def state() -> TableState:
    return TableState()


def bench_hash_of(measure: Measure, state: TableState) -> None:
    """Hash all records. Time per record. The apply loop hashes each record that it writes in the same way."""
    with state.table.view(MemoryView({})) as view:
        items = list(view.items())
    assert measure.fresh(hash_of, lambda: items, operations=KEYS, rounds=20) == state.table.state_hash


def bench_hash_points(measure: Measure, state: TableState) -> None:
    """Get the hashes that a node sends to its peers a few times per second."""
    points = measure.repeat(state.table.hash_points)
    assert points[-1][0] == state.index // 64 * 64
