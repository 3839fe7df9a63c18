"""Idempotency keys: their overhead per write in `apply`, and their cost in a checkpoint.

The table is full, so each new key evicts the oldest.
"""

from collections.abc import Iterator
from itertools import count, islice

import pytest

from bench.micro.data import KEYS, TableState, batches_of, put, statuses
from bench.micro.measure import ROUND_OPERATIONS, Measure
from fastkv._core.codes import Status
from fastkv._core.log.entry import EntryBatch
from fastkv._core.state.idempotency import IdempotencyKeys

KEPT = 1 << 16
FACTOR = 0x9E37_79B9_7F4A_7C15
"""Odd, so that its multiples modulo 2**64 are distinct. They resemble real keys, which are hashes."""


class Clients:
    """A full table and a supply of writes, each with a unique idempotency key."""

    def __init__(self) -> None:
        self.state = TableState()
        self._bodies: Iterator[bytes] = (
            put(number % KEYS, session=(1 << 63 | number * FACTOR % (1 << 63), number * FACTOR % (1 << 64)))
            for number in count(1)
        )
        self.state.apply(self.writes(KEPT))

    def writes(self, count: int) -> list[EntryBatch]:
        """Return batches of new writes."""
        return batches_of(islice(self._bodies, count), 1024)


@pytest.fixture(scope="module")
def clients() -> Clients:
    return Clients()


def bench_write(measure: Measure, clients: Clients) -> None:
    """Apply writes with new idempotency keys."""
    results = measure.fresh(
        clients.state.apply, lambda: clients.writes(ROUND_OPERATIONS), operations=ROUND_OPERATIONS, rounds=20
    )
    assert statuses(results) == {Status.OK: ROUND_OPERATIONS}
    assert len(clients.state.table.system_records()) == KEPT


def bench_retried_write(measure: Measure, clients: Clients) -> None:
    """Apply retries, which return the stored result."""
    again = clients.writes(ROUND_OPERATIONS)
    first = clients.state.apply(again)
    results = measure.repeat(lambda: clients.state.apply(again), operations=ROUND_OPERATIONS)
    assert results == first


def bench_checkpoint(measure: Measure, clients: Clients) -> None:
    """Collect the added and evicted keys for a checkpoint. Time per new key."""
    clients.state.table.take_system_changes()

    def setup() -> None:
        clients.state.apply(clients.writes(ROUND_OPERATIONS))

    changes = measure.fresh(
        lambda _: clients.state.table.take_system_changes(), setup, operations=ROUND_OPERATIONS, rounds=20
    )
    assert len(changes) == 2 * ROUND_OPERATIONS


def bench_load(measure: Measure, clients: Clients) -> None:
    """Load all keys from a checkpoint, as at start-up. Time per key."""
    records = clients.state.table.system_records()

    def load(keys: IdempotencyKeys) -> IdempotencyKeys:
        keys.load(records)
        return keys

    assert len(measure.fresh(load, IdempotencyKeys, operations=KEPT, rounds=3)) == KEPT
