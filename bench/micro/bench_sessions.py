"""Client sessions: the overhead of exactly-once per write, and the cost of sessions in a checkpoint.

There are 100 sessions, each holding the maximum of 1024 results.
"""

import random
from collections.abc import Iterator

import pytest

from bench.micro.data import KEYS, TableState, batches_of, put, statuses
from bench.micro.measure import ROUND_OPERATIONS, Measure
from fastkv._core.codes import SESSION_WINDOW, Kind, Status
from fastkv._core.log.command import encode_session
from fastkv._core.log.entry import EntryBatch
from fastkv._core.state.sessions import Sessions

OPEN = 100
LIMIT = 4096


class Clients:
    """A table with all keys, and sessions that are used in random order."""

    def __init__(self) -> None:
        self.state = TableState()
        self.ids = [self.state.index + number for number in range(1, OPEN + 1)]
        self.state.apply(batches_of([encode_session(LIMIT)] * OPEN, 1024, Kind.ENTRY_SESSION))
        self._sequences = dict.fromkeys(self.ids, 0)
        self._rng = random.Random(1)
        self.state.apply(batches_of(self._round_robin(SESSION_WINDOW), 1024))

    def _round_robin(self, writes: int) -> Iterator[bytes]:
        """Yield `writes` writes for each session."""
        for _ in range(writes):
            yield from map(self._next, self.ids)

    def _next(self, session: int) -> bytes:
        self._sequences[session] += 1
        return put(self._rng.randrange(KEYS), session=(session, self._sequences[session]))

    def writes(self, count: int) -> list[EntryBatch]:
        """Return batches of new writes."""
        return batches_of(map(self._next, self._rng.choices(self.ids, k=count)), 1024)


@pytest.fixture(scope="module")
def clients() -> Clients:
    return Clients()


def bench_write(measure: Measure, clients: Clients) -> None:
    """Apply new writes, each of which evicts its session's oldest result."""
    results = measure.fresh(
        clients.state.apply, lambda: clients.writes(ROUND_OPERATIONS), operations=ROUND_OPERATIONS, rounds=20
    )
    assert statuses(results) == {Status.OK: ROUND_OPERATIONS}


def bench_retried_write(measure: Measure, clients: Clients) -> None:
    """Apply retries, which return the stored result."""
    again = clients.writes(ROUND_OPERATIONS)
    first = clients.state.apply(again)
    results = measure.repeat(lambda: clients.state.apply(again), operations=ROUND_OPERATIONS)
    assert results == first


def bench_open(measure: Measure) -> None:
    """Open sessions at the session limit, each of which evicts the least recently used one."""
    state = TableState()
    opening = batches_of([encode_session(LIMIT)] * LIMIT, 1024, Kind.ENTRY_SESSION)
    state.apply(opening)
    results = measure.repeat(lambda: state.apply(opening), operations=LIMIT)
    assert statuses(results) == {Status.OK: LIMIT}
    assert state.table.session_count == LIMIT


def bench_checkpoint(measure: Measure, clients: Clients) -> None:
    """Serialize the sessions used since the last checkpoint, always 16 KiB each. Time per session."""

    def setup() -> None:
        clients.state.apply(batches_of(clients._round_robin(1), 1024))

    changes = measure.fresh(
        lambda _: clients.state.table.take_system_changes(), setup, operations=OPEN, rounds=50
    )
    assert len(changes) == OPEN


def bench_load(measure: Measure, clients: Clients) -> None:
    """Load sessions from a checkpoint, as at start-up. Time per session."""
    records = clients.state.table.system_records()

    def load(sessions: Sessions) -> Sessions:
        sessions.load(records)
        return sessions

    assert measure.fresh(load, Sessions, operations=OPEN, rounds=20).count == OPEN
