"""WAL records: encoding the header of each append, and parsing records at start-up."""

import pytest

from bench.micro.data import SIZES, batch_of
from bench.micro.measure import Measure
from fastkv._core.log.entry import EntryBatch
from fastkv._core.log.wal_record import ENTRIES, WAL_RECORD_HEADER_BYTES, follow_run, parse_record
from fastkv.storage.wal.format import encode_record_header, log_position, padding_of

SALT = 0x1234_5678_9ABC_DEF0
START = log_position(7, 64)
TERM = 3


def record_of(batch: EntryBatch, position: int, first_index: int, previous_chain: int) -> tuple[bytes, int]:
    """Return a record's header and chain value."""
    return encode_record_header(
        ENTRIES,
        batch.nbytes,
        batch.checksum,
        position=position,
        first_index=first_index,
        entry_count=batch.count,
        term=TERM,
        durable_position=position,
        commit=first_index - 1,
        previous_chain=previous_chain,
        salt=SALT,
    )


def log_of(records: int, size: int) -> bytes:
    """Return consecutive records, each chained to the previous one."""
    batch = batch_of(size)
    data, chain = bytearray(), 0
    for number in range(records):
        header, chain = record_of(batch, START + len(data), 1 + number * size, chain)
        data += header + batch.data + bytes(padding_of(batch.nbytes))
    return bytes(data)


def bench_encode_header(measure: Measure) -> None:
    """Encode a header in Python, once per record regardless of its size. The batch's checksum is already cached."""
    batch = batch_of(16)
    assert batch.checksum
    header, _ = measure.repeat(lambda: record_of(batch, START, 1, 0))
    assert len(header) == WAL_RECORD_HEADER_BYTES


@pytest.mark.parametrize("size", SIZES)
def bench_parse(measure: Measure, size: int) -> None:
    """Parse one record and verify both checksums. Time per entry."""
    data = log_of(1, size)
    fields = measure.repeat(lambda: parse_record(data, 0, START, SALT), operations=size)
    assert fields is not None
    assert fields[4] == size


@pytest.mark.parametrize("size", [1, 16])
def bench_follow_run(measure: Measure, size: int) -> None:
    """Read 1024 entries at start-up, in records typical of a light or moderate load. Time per entry."""
    data = log_of(1024 // size, size)
    found = measure.repeat(
        lambda: follow_run(data, 0, START, SALT, 0, 0, TERM, max_bytes=1 << 30), operations=1024
    )
    assert found[:2] == (len(data), 1024)
