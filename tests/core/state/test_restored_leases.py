"""Leases from an etcd snapshot have no deadline until the first time entry."""

import struct

import pytest

from fastkv._core.codes import Kind
from fastkv._core.state.apply import Table
from fastkv._core.state.state_hash import hash_of
from tests.core.tables import apply

NOW_MS = 1_800_000_000_000
RECORDS = [(b"L" + n.to_bytes(8, "big"), struct.pack("<QQ", n * 1000, 0)) for n in (5, 9)] + [(b"T", b"\1" + bytes(7))]


@pytest.mark.parametrize("records", [RECORDS, RECORDS[::-1]])
def test_the_first_time_entry_starts_the_ttls(records: list[tuple[bytes, bytes]]) -> None:
    table = Table({}.get, 1, 0, hash_of((), records), records)
    assert table.leases.records() == RECORDS
    both = [(5, 5000, NOW_MS + 5000, 0), (9, 9000, NOW_MS + 9000, 0)]
    for index, (elapsed_ms, expected) in enumerate([(0, both), (4999, both), (5000, both[1:])], 1):
        apply(table, [(Kind.ENTRY_TIME, struct.pack("<Q", NOW_MS + elapsed_ms))], index)
        assert table.leases.list_leases() == expected
        assert table.state_hash == hash_of((), table.leases.records())
