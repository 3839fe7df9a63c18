"""Entries and batches: building them in the ingress, and validating those from the log or another node."""

from itertools import islice

import pytest

from bench.micro.data import SIZES, batch_of, batches_of, endless_puts, puts
from bench.micro.measure import ROUND_OPERATIONS, Measure
from fastkv._core.codes import Kind
from fastkv._core.log.entry import BatchBuilder, EntryBatch

VALUE_LIMIT = 1 << 20


@pytest.mark.parametrize("size", SIZES)
def bench_build(measure: Measure, size: int) -> None:
    """Build a batch: the per-entry cost of group commit."""
    builder = BatchBuilder()
    bodies = puts()[:size]
    kind = int(Kind.ENTRY_PUT)

    def build() -> EntryBatch:
        for body in bodies:
            builder.append(kind, body)
        return builder.take()

    assert measure.repeat(build, operations=size).count == size


@pytest.mark.parametrize("size", SIZES)
def bench_check(measure: Measure, size: int) -> None:
    """Validate the entry count and framing, as for each batch read from the log."""
    data = batch_of(size).data
    assert measure.repeat(lambda: EntryBatch(data, size), operations=size).count == size


@pytest.mark.parametrize("size", SIZES)
def bench_check_and_checksum(measure: Measure, size: int) -> None:
    """Also compute the xxh3 checksum, as for each batch received from the leader or written to the log."""
    batch = batch_of(size)
    data, checksum = batch.data, batch.checksum
    assert measure.repeat(lambda: EntryBatch(data, size, checksum), operations=size).checksum == checksum


@pytest.mark.parametrize("size", SIZES)
def bench_check_commands(measure: Measure, size: int) -> None:
    """Validate that all entries are well-formed commands, as for each batch forwarded by a follower."""
    bodies = endless_puts()
    count = max(ROUND_OPERATIONS, size)

    def check(batches: list[EntryBatch]) -> int:
        for batch in batches:
            batch.check_commands(VALUE_LIMIT)
        return len(batches)

    checked = measure.fresh(check, lambda: batches_of(islice(bodies, count), size), operations=count)
    assert checked == count // size


def bench_slice(measure: Measure) -> None:
    """Slice half of a batch of 1024, as when a message's size limit splits a batch. Time per sliced entry."""
    batch = batch_of(1024)
    assert measure.repeat(lambda: batch.slice(256, 768), operations=512).count == 512


def bench_fit(measure: Measure) -> None:
    """Find by binary search how much of a batch of 1024 fits into a size limit."""
    batch = batch_of(1024)
    half = batch.nbytes // 2
    assert measure.repeat(lambda: batch.fit(1, half)) in range(510, 515)
