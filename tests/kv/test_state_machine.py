"""The state machine: apply order, and when checkpoints are written, fail and are retried."""

import random
from itertools import count, islice, repeat

import pytest

from fastkv._core.codes import RECORD_HEADER_BYTES, Kind
from fastkv._core.state.apply import CorruptEntry
from fastkv._core.state.state_hash import hash_of
from fastkv.kv.checkpointer import HARD_LIMIT, WARM_KEYS
from fastkv.kv.store import StoreFull, StoreMeta, StorePinned
from tests.kv.machine import Harness, delete, put, segment
from tests.reference.state_machine import State
from tests.sim.memory_store import StoredState

# -- applying --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("first", [0, 1, 2, 4, 5])
def test_entries_are_applied_once_and_in_order(first: int) -> None:
    harness = Harness()
    harness.fill(b"a", b"b")
    run = segment(first, put(b"c"), put(b"d"))
    with pytest.raises(AssertionError, match=f"cannot apply entry {first} after entry 2"):
        harness.machine.apply(run, first, first + 1, None)
    assert (harness.machine.applied_index, harness.machine.revision) == (2, 2)


def test_a_run_may_be_applied_in_pieces() -> None:
    whole, pieces = Harness(), Harness()
    run = segment(1, *(put(b"%d" % number) for number in range(6)), term=3)
    whole.machine.apply(run, 1, 6, None)
    for first, last in [(1, 1), (2, 4), (5, 6)]:
        pieces.machine.apply(run, first, last, None)
    assert pieces.contents() == whole.contents()
    assert (pieces.machine.applied_index, pieces.machine.applied_term) == (6, 3)


def test_a_corrupt_entry_is_not_skipped() -> None:
    harness = Harness()
    with pytest.raises(CorruptEntry):
        harness.apply((Kind.ENTRY_PUT, b"\0"))
    assert harness.machine.applied_index == 0


def test_a_configuration_is_recorded_and_changes_nothing_else() -> None:
    harness = Harness()
    harness.fill(b"a")
    before = harness.machine.revision, harness.machine.state_hash, harness.contents()
    assert harness.machine.membership == b""
    assert harness.apply((Kind.ENTRY_CONFIG, b"one")) == bytes(8) + (1).to_bytes(8, "little")
    harness.apply((Kind.ENTRY_CONFIG, b"two"))
    harness.apply((Kind.NOOP, b""))
    assert (harness.machine.revision, harness.machine.state_hash, harness.contents()) == before
    assert (harness.machine.membership, harness.machine.applied_index) == (b"two", 4)
    harness.checkpoint()
    harness.apply((Kind.ENTRY_CONFIG, b"three"))
    assert Harness(harness.disk).machine.membership == b"two"


# -- when a checkpoint is due ----------------------------------------------------------------------------------------


def test_no_checkpoint_is_due_if_nothing_was_applied() -> None:
    harness = Harness(memtable_bytes=0, log_bytes=0, age_ticks=0)
    harness.ticks(50)
    assert not harness.checkpointer.is_due


def test_checkpoint_is_due_by_memtable_size() -> None:
    harness = Harness(memtable_bytes=500_000)
    harness.fill(b"a")
    assert not harness.checkpointer.is_due
    harness.apply(put(b"b", bytes(500_000)))
    assert harness.checkpointer.is_due


def test_checkpoint_is_due_by_log_length_even_if_the_memtable_does_not_grow() -> None:
    harness = Harness(log_bytes=1000)
    run = segment(1, put(b"k", bytes(87)))
    assert run.nbytes == 100
    for _ in range(9):
        harness.apply(put(b"k", bytes(87)))
    assert not harness.checkpointer.is_due
    harness.apply(put(b"k", bytes(87)))
    assert harness.checkpointer.is_due


def test_a_run_that_is_applied_in_pieces_counts_once() -> None:
    harness = Harness(log_bytes=1001)
    run = segment(1, *[put(b"k", bytes(87))] * 10)
    for index in range(1, 11):
        harness.machine.apply(run, index, index, None)
    assert not harness.checkpointer.is_due  # 1000 bytes, not ten times as many


@pytest.mark.parametrize(
    ("keys", "due_at_bytes", "new_due_at_bytes"),
    [(100, 100_000, 100_000), (1_249_000, 100_000, 100_000), (5_000_000, 400_000, 200_000), (10**8, 600_000, 300_000)],
)
@pytest.mark.parametrize("changed", ["stored", "new", "one"])
def test_a_large_store_waits_for_more_changes(keys, due_at_bytes, new_due_at_bytes, changed):
    """Changes to one key fill only the log. A memtable of one small record has some 10,000 bytes already."""
    records = {b"stored %d" % number: bytes(RECORD_HEADER_BYTES) for number in range(100)}
    harness = Harness(
        StoredState(records, StoreMeta(key_count=keys)),
        memtable_bytes=100_000,
        max_memtable_bytes=600_000,
        log_bytes=100_000 if changed == "one" else 10**9,
    )
    names = repeat(b"one") if changed == "one" else (b"%s %d" % (changed.encode(), number) for number in count())
    for name in islice(names, (new_due_at_bytes if changed == "new" else due_at_bytes) // 20_000 - 1):
        harness.apply(put(name, bytes(19_900)))
        assert not harness.checkpointer.is_due
    for name in islice(names, 3):
        harness.apply(put(name, bytes(19_900)))
    assert harness.checkpointer.is_due


def test_checkpoint_is_due_by_age() -> None:
    harness = Harness(age_ticks=7)
    harness.ticks(100)
    harness.fill(b"a")
    harness.ticks(6)
    assert not harness.checkpointer.is_due
    harness.ticks(1)
    assert harness.checkpointer.is_due


@pytest.mark.parametrize(("keys", "value_bytes", "ticks"), [(1, 1, 10), (3000, 1, 40), (8, 1 << 20, 30)])
def test_fewer_changes_are_due_sooner_for_a_mirror(keys: int, value_bytes: int, ticks: int) -> None:
    harness = Harness(has_mirror=True, mirror_delay_ticks=10)
    harness.checkpoint()
    harness.apply(*(put(b"%d" % number, bytes(value_bytes)) for number in range(keys)))
    harness.ticks(ticks - 1)
    assert not harness.checkpointer.is_due
    harness.ticks(4)
    assert harness.checkpointer.is_due


def test_age_resets_with_each_checkpoint() -> None:
    harness = Harness(age_ticks=5)
    harness.fill(b"a")
    harness.ticks(5)
    harness.checkpoint()
    harness.ticks(50)
    assert not harness.checkpointer.is_due
    harness.fill(b"b")
    assert not harness.checkpointer.is_due
    harness.ticks(5)
    assert harness.checkpointer.is_due


def test_the_cache_absorbs_a_checkpoint_sooner_while_writes_wait() -> None:
    harness = Harness(memtable_bytes=1, cache_bytes=1 << 20)
    harness.fill(*(b"%d" % number for number in range(5 * WARM_KEYS)))
    harness.checkpoint()
    harness.fill(b"b")
    assert harness.checkpointer.over_limit
    harness.ticks(1)
    assert harness.checkpointer.is_due


def test_no_checkpoint_is_due_while_the_cache_absorbs_the_last_one() -> None:
    harness = Harness(log_bytes=1, cache_bytes=1 << 20)
    harness.fill(*(b"%d" % number for number in range(WARM_KEYS + 100)))
    harness.checkpoint()
    harness.fill(b"b")
    assert not harness.checkpointer.is_due
    harness.ticks(1)
    assert not harness.checkpointer.is_due
    harness.ticks(1)
    assert harness.checkpointer.is_due


def test_no_checkpoint_is_due_while_one_is_being_written() -> None:
    harness = Harness(memtable_bytes=1)
    harness.fill(b"a")
    harness.checkpointer.start()
    harness.fill(b"b")
    assert not harness.checkpointer.is_due
    harness.store.complete()
    assert harness.checkpointer.is_due


# -- what a checkpoint is --------------------------------------------------------------------------------------------


def test_a_checkpoint_is_the_state_as_it_was_at_its_start() -> None:
    harness = Harness()
    harness.apply(put(b"a", b"1"), put(b"b"), term=2)
    expected = harness.contents()
    harness.checkpointer.start()
    harness.apply(put(b"a", b"2"), delete(b"b"), put(b"c"), term=3)
    assert harness.checkpointer.stored_index == 0
    harness.store.complete()
    assert sorted(harness.disk.records.items()) == expected
    assert harness.disk.meta == StoreMeta(
        applied_index=2, applied_term=2, revision=2, key_count=2, state_hash=hash_of(expected)
    )
    assert (harness.checkpointer.stored_index, harness.checkpointer.completed) == (2, 1)


@pytest.mark.parametrize("seed", range(10))
def test_equal_entries_give_equal_states_regardless_of_checkpoints(seed: int) -> None:
    rng = random.Random(seed)
    reference, harness = State(), Harness()
    for _ in range(80):
        key = b"%d" % rng.randrange(12)
        entry = delete(key) if rng.random() < 0.3 else put(key, bytes(rng.randrange(20)))
        assert harness.apply(entry) == reference.apply([entry])
        dice = rng.random()
        if dice < 0.1 and not harness.store.pending:
            harness.checkpointer.start()
        elif dice < 0.2 and harness.store.pending:
            harness.store.complete()
        elif dice < 0.3 and harness.store.pending:
            harness.store.fail(StoreFull("no room"))
        assert harness.contents() == [(key, record.encode()) for key, record in reference.view().items()]
        assert harness.machine.state_hash == hash_of(harness.contents())


def test_an_awaited_checkpoint_starts_immediately() -> None:
    harness, told = Harness(), list[BaseException | None]()
    harness.checkpointer.flush(told.append)
    assert told == [None], "there is nothing to write"
    harness.fill(b"a")
    harness.checkpointer.flush(told.append)
    harness.checkpointer.flush(told.append)
    assert harness.checkpointer.is_due
    assert len(told) == 1
    harness.checkpoint()
    assert told == [None, None, None]
    assert not harness.checkpointer.is_due


def test_a_running_checkpoint_excludes_later_changes() -> None:
    harness, told = Harness(), list[BaseException | None]()
    harness.fill(b"a")
    harness.checkpointer.start()
    harness.fill(b"b")
    harness.checkpointer.flush(told.append)
    assert not harness.checkpointer.is_due
    harness.store.complete()
    assert told == []
    assert harness.checkpointer.is_due
    harness.checkpoint()
    assert told == [None]
    assert harness.checkpointer.stored_index == 2


def test_a_checkpoint_waiter_is_notified_of_a_full_disk() -> None:
    harness, told = Harness(), list[BaseException | None]()
    harness.fill(b"a")
    harness.checkpointer.flush(told.append)
    harness.checkpointer.start()
    harness.store.fail(full := StoreFull("no room"))
    assert told == [full]
    harness.ticks(10)
    harness.checkpoint()
    assert told == [full]


# -- checkpoints that fail -------------------------------------------------------------------------------------------


def test_a_full_disk_loses_nothing_and_the_checkpoint_is_retried() -> None:
    harness = Harness(memtable_bytes=1, retry_ticks=10)
    harness.fill(b"a", b"b")
    harness.checkpointer.start()
    harness.store.fail(full := StoreFull("no room"))
    harness.fill(b"c")
    assert harness.checkpointer.error is full
    assert harness.checkpointer.stored_index == 0
    assert [key for key, _ in harness.contents()] == [b"a", b"b", b"c"]
    harness.ticks(9)
    assert not harness.checkpointer.is_due
    harness.ticks(1)
    assert harness.checkpointer.is_due
    harness.checkpoint()
    assert harness.checkpointer.error is None
    assert harness.disk.meta.applied_index == 2  # what was frozen then, not what came after
    assert sorted(harness.disk.records) == [b"a", b"b"]
    assert harness.checkpointer.is_due
    harness.checkpoint()
    assert sorted(harness.disk.records) == [b"a", b"b", b"c"]


def test_each_failure_restarts_the_retry_delay() -> None:
    harness = Harness(memtable_bytes=1, retry_ticks=3)
    harness.fill(b"a")
    for _ in range(3):
        assert harness.checkpointer.is_due
        harness.checkpointer.start()
        harness.store.fail(StoreFull("no room"))
        assert not harness.checkpointer.is_due
        harness.ticks(3)
    harness.checkpoint()
    assert harness.checkpointer.completed == 1


def test_any_other_error_stops_the_node_at_the_next_tick() -> None:
    harness = Harness()
    harness.fill(b"a")
    harness.checkpointer.start()
    harness.store.fail(OSError(5, "Input/output error"))
    assert not harness.checkpointer.is_due, "what failed is not tried again before the node has ended"
    with pytest.raises(OSError, match="Input/output error"):
        harness.machine.tick()
    with pytest.raises(OSError, match="Input/output error"):
        harness.machine.tick()
    assert harness.checkpointer.stored_index == 0


def test_over_the_limit_while_checkpoints_do_not_keep_up() -> None:
    harness = Harness(memtable_bytes=1_000_000, retry_ticks=1)
    harness.apply(put(b"a", bytes(1_000_000)))
    harness.checkpointer.start()
    harness.apply(put(b"b", bytes(HARD_LIMIT * 1_000_000 - 100_000)))
    assert not harness.checkpointer.over_limit
    harness.apply(put(b"c", bytes(100_000)))
    assert harness.checkpointer.over_limit
    harness.store.fail(StoreFull("no room"))
    assert harness.checkpointer.over_limit
    harness.ticks(1)
    harness.checkpoint()
    assert harness.checkpointer.over_limit  # what came after still waits for its own
    harness.checkpointer.start()
    assert not harness.checkpointer.over_limit


@pytest.mark.parametrize(
    ("error", "written_bytes", "listings"),
    [
        (StorePinned("listings hold it open"), HARD_LIMIT * 10_000, 0),
        (StorePinned("listings hold it open"), 10, 1),  # there is time: they end or expire
        (StoreFull("no room"), HARD_LIMIT * 10_000, 1),  # their end would not help
    ],
)
def test_scans_are_evicted_for_writes_only_if_that_helps(error: StoreFull, written_bytes: int, listings: int) -> None:
    harness = Harness(memtable_bytes=10_000, retry_ticks=10)
    harness.fill(b"a", b"b")
    assert harness.scan(limit=1).cursor
    harness.checkpointer.start()
    harness.apply(put(b"c", bytes(written_bytes)))
    harness.store.fail(error)
    assert len(harness.machine.scan_views) == listings
    assert harness.checkpointer.is_due is (listings == 0)  # then there is nothing to wait for
