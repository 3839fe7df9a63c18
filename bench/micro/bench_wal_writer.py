"""The WAL writer thread: the cost of a durable record including the disk, and the event loop's share of it.

Writes to a real file in `data/bench`. Like a WAL segment, the file is zero-filled in advance, so that a sync has no
metadata to write.
"""

import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.micro.data import SIZES, batch_of
from bench.micro.measure import Measure
from fastkv._core.log.wal_record import WAL_RECORD_HEADER_BYTES
from fastkv._core.log.wal_writer import WalWriter
from fastkv.storage.wal.format import padding_of, record_bytes

DATA_DIR = Path(__file__).parents[2] / "data" / "bench"
FILE_BYTES = 4 << 20
TIMEOUT_S = 60
HEADER = bytes(range(WAL_RECORD_HEADER_BYTES))
GROUP = 16


class Record:
    """A record with the given number of entries."""

    def __init__(self, entries: int) -> None:
        self.entries = entries
        self.payload = batch_of(entries).data
        self.padding = padding_of(len(self.payload))
        self.nbytes = record_bytes(len(self.payload))


class Log:
    """A writer and its file. Records are written consecutively and wrap around at the end."""

    def __init__(self, fd: int, writer: WalWriter) -> None:
        self._fd = fd
        self.writer = writer
        self.ticket = 0
        self._offset = 0

    def submit(self, record: Record) -> None:
        if self._offset + record.nbytes > FILE_BYTES:
            self._offset = 0
        self.ticket += 1
        self.writer.submit(
            self._fd, self._offset, HEADER, record.payload, record.padding, self.ticket, record.entries
        )
        self._offset += record.nbytes

    def wait(self) -> int:
        """Wait until all records are durable, and consume the notification."""
        assert self.writer.wait(self.ticket, TIMEOUT_S)
        return self.writer.collect()


@pytest.fixture(scope="module")
def log() -> Iterator[Log]:
    DATA_DIR.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="micro-", dir=DATA_DIR) as directory:
        fd = os.open(Path(directory) / "segment", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            os.pwrite(fd, bytes(FILE_BYTES), 0)
            os.fsync(fd)
            with WalWriter() as writer:
                yield Log(fd, writer)
        finally:
            os.close(fd)


@pytest.mark.parametrize("size", SIZES)
def bench_durable(measure: Measure, log: Log, size: int) -> None:
    """Write and sync one record, which is dominated by the disk. Time per entry."""
    record = Record(size)

    def write(_: None) -> int:
        log.submit(record)
        log.writer.kick()
        return log.wait()

    assert measure.fresh(write, lambda: None, operations=size, rounds=200) == log.ticket


def bench_group_commit(measure: Measure, log: Log) -> None:
    """Write 16 single-entry records that share a sync. Time per record. Compare with `durable[1]`."""
    record = Record(1)

    def write(_: None) -> int:
        for _number in range(GROUP):
            log.submit(record)
        log.writer.kick()
        return log.wait()

    assert measure.fresh(write, lambda: None, operations=GROUP, rounds=200) == log.ticket


def bench_submit_and_wake(measure: Measure, log: Log) -> None:
    """Submit a record and wake the idle thread, which is the event loop's cost per record."""
    record = Record(16)

    def submit_and_wake(_: int) -> int:
        log.submit(record)
        log.writer.kick()
        return log.ticket

    assert measure.fresh(submit_and_wake, log.wait, operations=1, rounds=200) == log.ticket
    assert log.wait() == log.ticket


def bench_submit(measure: Measure, log: Log) -> None:
    """Enqueue records without waking the thread. Time per record."""
    record = Record(1)
    count = 1000

    def submit(_: int) -> int:
        for _number in range(count):
            log.submit(record)
        return log.ticket

    def setup() -> int:
        log.writer.kick()
        return log.wait()

    assert measure.fresh(submit, setup, operations=count, rounds=20) == log.ticket
    assert setup() == log.ticket
