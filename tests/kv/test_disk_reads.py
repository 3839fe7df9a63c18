"""Records on disk are fetched before an entry is applied, which changes no result."""

import random
import struct
from collections.abc import Callable

import pytest

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import CompareTarget, Kind, LeaseOp, Opcode, Relation
from fastkv._core.log.command import encode_command
from fastkv._core.state.leases import MAX_EXPIRED_PER_ENTRY
from fastkv._core.state.store.store_lookup import Span
from tests.core.transactions import delete_range, do, lease, random_entry, time, transaction, within
from tests.kv.machine import Harness, put, segment
from tests.reference.state_machine import TTL_FLAG, State
from tests.reference.txn_codec import Compare, get, scan


def apply(machine: Harness, *entries: tuple[int, bytes]) -> tuple[bytes, int]:
    """The entries' results, and how many fetches they needed."""
    run = segment(machine.machine.applied_index + 1, *entries)
    results, index, fetches = WriteBuffer(), run.first_index, 0
    while index <= run.last_index:
        index = machine.machine.apply(run, index, run.last_index, results) + 1
        assert machine.machine.waiting_for_fetch == bool(machine.store.jobs)
        while machine.store.jobs:
            fetches += 1
            machine.store.step()
    return results.take(), fetches


@pytest.mark.parametrize("is_cold", [lambda key: True, lambda key: key > b"b", lambda key: random.random() < 0.3])
@pytest.mark.parametrize("seed", range(8))
@pytest.mark.integration
def test_cold_keys_change_no_result(seed: int, is_cold: Callable[[bytes], bool]) -> None:
    rng = random.Random(seed)
    random.seed(seed)
    reference, cold = State(), Harness(is_cold=is_cold)
    assert apply(cold, time(1000))[0] == reference.apply([time(1000)])
    fetched = 0
    for _ in range(150):
        entries = [random_entry(rng, reference) for _ in range(rng.randint(1, 4))]
        results, fetches = apply(cold, *entries)
        assert results == reference.apply(entries)
        assert cold.machine.state_hash == reference.state_hash
        fetched += fetches
        if rng.random() < 0.4:
            cold.checkpoint()
    assert fetched > 10


def test_the_keys_of_a_batch_are_fetched_together() -> None:
    machine = Harness(is_cold=lambda key: True)
    apply(machine, *(put(key) for key in (b"a", b"b", b"c", b"d")))
    machine.checkpoint()
    apply(machine, put(b"z"))
    machine.checkpoint()            # what the checkpoint before has written is in no memtable now
    _, fetches = apply(machine, put(b"z"), put(b"a"), put(b"b"), transaction([], [get(b"c")], []), put(b"d"))
    assert fetches == 1


def test_the_keys_of_a_transaction_are_fetched_together() -> None:
    machine = Harness(is_cold=lambda key: True)
    apply(machine, *(put(key) for key in (b"a", b"b", b"c", b"d", b"e")))
    machine.checkpoint()
    apply(machine, put(b"z"))
    machine.checkpoint()
    machine.store._fetched.clear()
    there = Compare(CompareTarget.VERSION_OF, Relation.GREATER, b"c", 0)
    steps = [get(b"a"), do(Opcode.PUT, b"b"), within([], [get(b"d")], [do(Opcode.DELETE, b"e")])]
    run = segment(machine.machine.applied_index + 1, transaction([there], steps))
    machine.machine.apply(run, run.first_index, run.last_index, WriteBuffer())
    while machine.store.jobs:
        machine.store.step()
    assert all(machine.store.peek(key) for key in (b"a", b"b", b"c", b"d", b"e"))


def test_a_checkpoint_excludes_an_entry_that_waits_for_a_fetch() -> None:
    """Neither of its session: a start takes the state hash for what the rest does not explain."""
    entries = [(Kind.ENTRY_SESSION, struct.pack("<II", 1, 9)), put(b"k"), put(b"other")]
    write = Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"k", b"new", session=(1, 1))
    machine, reference = Harness(is_cold=lambda key: True), State()
    assert apply(machine, *entries)[0] == reference.apply(entries)
    for again in put(b"y"), put(b"z"):
        machine.checkpoint()                # what the checkpoint before has written is in no memtable then
        assert apply(machine, again)[0] == reference.apply([again])
    machine.machine.apply(segment(6, write), 6, 6, WriteBuffer())
    assert machine.machine.waiting_for_fetch
    machine.checkpoint()
    assert machine.machine.state_hash == reference.state_hash

    restarted = Harness(machine.disk)
    assert restarted.apply(write) == reference.apply([write])
    assert restarted.machine.state_hash == reference.state_hash


def test_a_waiting_transaction_does_not_see_its_own_earlier_deletions() -> None:
    not_deleted = Compare(CompareTarget.DELETION_OF, Relation.LESS, b"k", 3)
    machine, reference = Harness(is_cold=lambda key: key == b"cold"), State()
    entries = [put(b"k"), put(b"cold"), transaction([not_deleted], [])]
    assert apply(machine, *entries)[0] == reference.apply(entries)
    machine.checkpoint()
    entry = transaction([not_deleted], [do(Opcode.DELETE, b"k"), get(b"cold")])
    assert apply(machine, entry) == (reference.apply([entry]), 1)
    assert (machine.machine.key_count, machine.machine.state_hash) == (1, reference.state_hash)


def ending(key: bytes, lease_field: int) -> tuple[int, bytes]:
    return Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key, b"v", lease=lease_field)


def fetched_for(machine: Harness, entry: tuple[int, bytes], fetches: int = 1) -> set[bytes | Span]:
    """Return what an entry fetches once everything is on the disk."""
    machine.checkpoint()
    assert apply(machine, entry)[1] == fetches
    return machine.store._fetched


@pytest.mark.parametrize("end", [lease(LeaseOp.REVOKE, 2), time(9000)])
def test_the_keys_of_a_lease_are_fetched_before_it_expires(end: tuple[int, bytes]) -> None:
    machine = Harness(is_cold=lambda key: True)
    apply(machine, time(1000), lease(LeaseOp.GRANT, ttl_ms=5000), ending(b"a", 2), ending(b"b", 2), put(b"c"))
    assert fetched_for(machine, end) == {b"a", b"b"}
    assert machine.machine.key_count == 1


def test_only_the_due_keys_that_one_entry_expires_are_fetched() -> None:
    machine, rng = Harness(is_cold=lambda key: True), random.Random(1)
    left = {b"%d" % number for number in range(3 * MAX_EXPIRED_PER_ENTRY)}
    apply(machine, time(1000), *(ending(key, TTL_FLAG | rng.randint(1, 100)) for key in sorted(left)))
    for most in (None, 7, None, None):
        left -= fetched_for(machine, time(1080, most))
        assert left == set(dict(machine.contents()))
    assert left


def test_leases_and_keys_are_fetched_in_the_order_of_their_deadlines() -> None:
    machine, rng = Harness(is_cold=lambda key: True), random.Random(1)
    apply(machine, time(1000), *(lease(LeaseOp.GRANT, ttl_ms=rng.randint(1, 9)) for _ in range(20)))
    fields = [*range(2, 22), *(TTL_FLAG | rng.randint(1, 9) for _ in range(20))]
    apply(machine, *(ending(b"%d" % number, field) for number, field in enumerate(fields)))
    left = set(dict(machine.contents()))
    while left:
        left -= fetched_for(machine, time(1080, 7))
        assert left == set(dict(machine.contents()))


def test_ranges_are_fetched() -> None:
    machine = Harness(is_cold=lambda key: True)
    apply(machine, *(put(key) for key in (b"a", b"b", b"c", b"d")))
    # A deletion reads the headers to measure its range, and then the values.
    assert (b"a", b"b") in {span[:2] for span in fetched_for(machine, delete_range(b"a", b"b"), 2)}
    there = Compare(CompareTarget.VERSION_OF, Relation.GREATER, b"b", 0, b"c")
    entry = transaction([there], [scan(b"c", b"d"), do(Opcode.DELETE_RANGE, b"d", b"e")])
    assert {span[:2] for span in fetched_for(machine, entry, 2)} == {(b"b", b"c"), (b"c", b"d"), (b"d", b"e")}
    assert machine.machine.key_count == 2
