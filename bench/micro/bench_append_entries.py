"""AppendEntries: filling and encoding on the leader, and parsing on the follower."""

import pytest

from bench.micro.data import SIZES, batch_of
from bench.micro.measure import Measure
from fastkv._core.codes import FRAME_HEADER_BYTES
from fastkv._core.log.append_entries import encode_append, fill, parse_append
from fastkv._core.log.entry import EntryBatch
from fastkv.model.raft_log_types import Segment

TERM = 3
MAX_BYTES = 1 << 20
MAX_ENTRIES = 16384


@pytest.mark.parametrize("size", SIZES)
def bench_encode_append(measure: Measure, size: int) -> None:
    """Encode on the leader. The batch's checksum is already cached from the WAL write."""
    batches = [(TERM, batch_of(size))]
    assert batches[0][1].checksum
    frame = measure.repeat(lambda: encode_append(TERM, 99, TERM, 99, 90, 0, batches), operations=size)
    assert parse_append(frame[FRAME_HEADER_BYTES:])[6][0][1] == batches[0][1]


@pytest.mark.parametrize("size", SIZES)
def bench_parse_append(measure: Measure, size: int) -> None:
    """Parse on the follower: one copy, validation of the entries, and the checksum."""
    body = encode_append(TERM, 99, TERM, 99, 90, 0, [(TERM, batch_of(size))])[FRAME_HEADER_BYTES:]

    def parse() -> EntryBatch:
        return parse_append(body)[6][0][1]

    assert measure.repeat(parse, operations=size).count == size


def log_of(segments: int, size: int) -> list[Segment]:
    """Return the tail of a log, as segments that all hold the same batch."""
    batch = batch_of(size)
    return [Segment(1 + number * size, TERM, batch) for number in range(segments)]


def bench_fill_with_the_newest_batch(measure: Measure) -> None:
    """Fill a message for an up-to-date follower with one whole batch. Time per message."""
    (newest,) = log_of(1, 16)
    assert measure.repeat(lambda: fill([newest], 1, MAX_BYTES, MAX_ENTRIES)) == [newest]


def bench_fill_with_64_batches(measure: Measure) -> None:
    """Fill a message for a lagging follower. Time per batch of 16 entries."""
    log = log_of(64, 16)
    assert len(measure.repeat(lambda: fill(log, 1, MAX_BYTES, MAX_ENTRIES), operations=64)) == 64


def bench_fill_from_within_a_batch(measure: Measure) -> None:
    """Copy the rest of a batch of 1024 that a size limit had split. Time per entry."""
    log = log_of(1, 1024)
    (rest,) = measure.repeat(lambda: fill(log, 513, MAX_BYTES, MAX_ENTRIES), operations=512)
    assert (rest.first_index, rest.last_index) == (513, 1024)
