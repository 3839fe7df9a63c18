"""When the leader follows the voters' clocks, and that the offset is part of the replicated state."""

import struct

import pytest

from fastkv._core.codes import Kind
from fastkv._core.state.apply import Table
from fastkv._core.state.state_hash import hash_of
from fastkv.node.clocks.correction import BACKWARD_DELAY_MS, FORWARD_DELAY_MS, TOLERATED_ERROR_MS, Correction
from tests.core.tables import apply

NOW_MS = 1_800_000_000_000
HOUR_MS = 3_600_000


@pytest.mark.parametrize(
    ("unix_ms", "error_ms", "delay_ms"),
    [(NOW_MS, -HOUR_MS, BACKWARD_DELAY_MS), (NOW_MS, HOUR_MS, FORWARD_DELAY_MS), (5000, NOW_MS, BACKWARD_DELAY_MS)],
)
def test_an_error_is_corrected_once_it_has_lasted(unix_ms, error_ms, delay_ms):
    correction = Correction()
    assert not correction.is_due(unix_ms, error_ms, 0)
    assert not correction.is_due(unix_ms, 0, 1)
    assert not correction.is_due(unix_ms, error_ms, delay_ms), "it starts again after an agreement"
    assert not correction.is_due(unix_ms, error_ms, 2 * delay_ms - 1)
    assert correction.is_due(unix_ms, error_ms, 2 * delay_ms)


@pytest.mark.parametrize("error_ms", [TOLERATED_ERROR_MS, -TOLERATED_ERROR_MS, 5000 - NOW_MS])
def test_small_errors_and_clocks_that_fell_back_to_1970_are_not_followed(error_ms):
    assert not Correction().is_due(NOW_MS, error_ms, 0, is_urgent=True)


def test_the_stored_offset_keeps_its_format_and_is_hashed():
    table = Table({}.get, 0, 0, 0, [])
    plain = [(b"T", bytes.fromhex("00505c18a3010000"))]
    corrected = [(b"T", bytes.fromhex("00505c18a3010000 8011c9ffffffffff"))]
    for index, (offset_ms, records) in enumerate([(-HOUR_MS, corrected), (0, plain)], 1):
        apply(table, [(Kind.ENTRY_TIME, struct.pack("<QIIQq", NOW_MS, 1, 0, 0, offset_ms))], index)
        assert table.leases.take_changes() == records
        assert Table({}.get, 0, 0, table.state_hash, records).leases.offset_ms == offset_ms
        assert table.state_hash == hash_of((), records)
    assert hash_of((), plain) != hash_of((), corrected)
