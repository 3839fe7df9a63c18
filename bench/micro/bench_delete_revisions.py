"""The overhead per DELETE of tracking deletion revisions, once a transaction has enabled it."""

from __future__ import annotations

import pytest

from bench.micro.data import TableState, batches_of, distinct_numbers, key, put, statuses
from bench.micro.measure import ROUND_OPERATIONS, Measure
from fastkv._core.codes import CompareTarget, Kind, Relation, Status
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import EntryBatch
from fastkv._core.state.changes.delete_revisions import KEY
from fastkv.wire.transactions import Compare, encode_transaction


@pytest.mark.parametrize("begun", [False, True], ids=["without", "with"])
def bench_delete(measure: Measure, begun: bool) -> None:
    """Delete existing keys."""
    state, numbers = TableState(), distinct_numbers(ROUND_OPERATIONS)
    if begun:
        steps = encode_transaction([Compare(key(0), CompareTarget.DELETION_OF, Relation.LESS, 1)], [])
        state.apply(batches_of([encode_command(Kind.ENTRY_TXN, b"", steps)], 1, Kind.ENTRY_TXN))

    def setup() -> list[EntryBatch]:
        state.apply(batches_of(map(put, numbers), 1024))
        deletes = (encode_command(Kind.ENTRY_DELETE, key(number)) for number in numbers)
        return batches_of(deletes, 1024, Kind.ENTRY_DELETE)

    results = measure.fresh(state.apply, setup, operations=ROUND_OPERATIONS, rounds=20)
    assert statuses(results) == {Status.OK: ROUND_OPERATIONS}
    assert (KEY in dict(state.table.system_records())) == begun
