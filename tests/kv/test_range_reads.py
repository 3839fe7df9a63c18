"""Range readers: one revision throughout, bounded steps, and work that is not repeated for each page."""

import random
import struct

import pytest

from fastkv._core.codes import RECORD_HEADER_BYTES
from fastkv._core.internal_key import split_key
from fastkv.errors import Compacted, FutureRevision
from fastkv.kv import range_reads
from tests.kv.machine import NEVER, Harness, delete, put
from tests.kv.restartable import RestartableState


def run(steps, between=lambda span: None):
    """Run the steps of a read, and return its result."""
    while True:
        try:
            span = next(steps)
        except StopIteration as stop:
            return stop.value
        between(span)


def read_all(reader, between=lambda span: None):
    """Return the rest of the range as (key, value) pairs."""
    found = []
    while not reader.at_end:
        chunk, count = run(reader.read(), between)
        for _ in range(count):
            key_bytes, record_bytes = struct.unpack_from("<II", chunk)
            key, record = chunk[8 : 8 + key_bytes], chunk[8 + key_bytes : 8 + key_bytes + record_bytes]
            found.append((split_key(key)[1], record[RECORD_HEADER_BYTES:]))
            chunk = chunk[8 + key_bytes + record_bytes :]
        assert not chunk
        between(None)
    return found


def numbered(count):
    return [b"%05d" % number for number in range(count)]


@pytest.mark.parametrize("long_keys", [0, 6])
def test_reads_and_counts_match_a_model_during_writes_and_checkpoints(tmp_path, monkeypatch, long_keys):
    monkeypatch.setattr(range_reads, "CHUNK_KEYS", 7)
    monkeypatch.setattr(range_reads, "CHUNK_BYTES", 10_000)
    rng = random.Random(long_keys)
    keys = [*numbered(150), b"\0", b"\xff", b"\xff\0", b"\xff\xff1"]
    keys += [key + b"x" * 600 for key in rng.sample(keys, long_keys)]
    state = RestartableState(tmp_path)
    machine, model, past = state.machine, {}, {}

    def write(_=None):
        key = rng.choice(keys)
        if rng.random() < 0.25:
            state.apply(delete(key))
            model.pop(key, None)
        else:
            model[key] = rng.randbytes(rng.choice([0, 10, 300, 9000]))
            state.apply(put(key, model[key]))
        past[machine.revision] = dict(model)
        if rng.random() < 0.02:
            state.finish_checkpoint() if state.checkpointer.is_writing else state.checkpointer.start()
            machine.tick()

    try:
        for _ in range(300):
            write()
        for _ in range(25):
            revision, end = rng.choice(list(past)), rng.choice([b"", b"", *keys[::40]])
            for start in rng.sample(keys, 3):       # later starts reuse the reader
                expected = sorted(item for item in past[revision].items() if start <= item[0] < (end or b"\xff" * 9))
                reader = machine.ranges.open(start, end, revision)
                assert run(reader.count_rest(), write) == len(expected)
                assert read_all(reader, write) == expected
                assert run(reader.count_rest()) == 0
                machine.ranges.release(reader, keep=True)
        assert machine.checkpointer.completed > 3
    finally:
        state.finish_checkpoint()
        state.opened.store.close()      # with readers still kept: they hold no transaction


def test_a_later_page_does_not_count_the_range_again_even_if_pages_were_skipped(monkeypatch):
    monkeypatch.setattr(range_reads, "CHUNK_KEYS", 10)
    harness = Harness()
    harness.fill(*numbered(1000))
    ranges, revision = harness.machine.ranges, harness.machine.revision

    def count_from(start):
        reader, pauses = ranges.open(start, b"", revision), []
        count = run(reader.count_rest(), pauses.append)
        ranges.release(reader, keep=True)
        return count, len(pauses)

    assert count_from(b"0") == (1000, 100)
    harness.apply(delete(b"00900"))
    assert count_from(b"00555") == (445, 0)
    harness.ticks(5)
    assert count_from(b"00555") == (445, 44)


def test_a_list_outlives_the_history_of_its_revision_if_its_reader_is_kept():
    harness = Harness()
    harness.fill(b"a", b"b")
    ranges, history = harness.machine.ranges, harness.machine.table.history
    harness.apply(put(b"b", b"new"))
    reader = ranges.open(b"a", b"", 2)
    assert run(reader.count_rest()) == 2
    ranges.release(reader, keep=True)
    history.trim(0, NEVER)
    with pytest.raises(Compacted):
        ranges.open(b"a", b"z", 2)
    with pytest.raises(FutureRevision):
        ranges.open(b"a", b"", 4)
    reader = ranges.open(b"b", b"", 2)
    assert read_all(reader) == [(b"b", b"v-b")]
    ranges.release(reader, keep=True)
    reader = ranges.open(b"b", b"", 2)
    harness.apply(put(b"c"))
    history.trim(0, NEVER)
    with pytest.raises(Compacted):
        read_all(reader)


def test_a_small_read_skips_deleted_keys_in_few_steps():
    harness = Harness()
    harness.fill(*numbered(1002))
    harness.checkpoint()
    harness.apply(*map(delete, numbered(1000)))
    reader = harness.machine.ranges.open(b"0", b"", harness.machine.revision)
    assert sum(run(reader.read(1))[1] for _ in range(10)) == 2


def test_cold_records_are_fetched_first():
    harness = Harness()
    harness.fill(b"cold")
    harness.checkpoint()
    harness.store._is_cold = lambda key: True
    spans = []
    assert run(harness.machine.ranges.open(b"a", b"", 1).count_rest(), spans.append) == 1
    assert [span.start for span in spans] == [b"a"]


def test_the_number_of_kept_readers_is_bounded(monkeypatch):
    monkeypatch.setattr(range_reads, "MAX_IDLE_READERS", 2)
    ranges = Harness().machine.ranges
    readers = [ranges.open(b"a", end, 0) for end in (b"x", b"y", b"z")]
    for reader in readers:
        ranges.release(reader, keep=True)
    assert [ranges.open(b"a", end, 0) in readers for end in (b"x", b"y", b"z")] == [False, True, True]
