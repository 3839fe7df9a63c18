"""Transactions, ranges, leases and history match the reference, and failed steps roll back."""

import random
from itertools import pairwise

import pytest

from fastkv._core.codes import (
    MAX_BYTES_PER_ENTRY,
    MAX_KEYS_PER_ENTRY,
    Kind,
    LeaseOp,
    Opcode,
    Status,
)
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import BatchBuilder
from fastkv._core.state.apply import Table
from fastkv._core.state.changes.history import History
from fastkv._core.state.changes.watch_index import WatchGroup
from fastkv._core.state.leases import MAX_EXPIRED_PER_ENTRY
from tests.core.tables import Entries, apply, delete, put
from tests.core.transactions import (
    KEYS,
    KINDS,
    Harness,
    changes,
    delete_range,
    do,
    encoded,
    lease,
    random_compare,
    random_entry,
    random_steps,
    status_of,
    time,
    transaction,
    within,
)
from tests.reference.entry import KEEP_LEASE, KEEP_VALUE
from tests.reference.state_machine import TTL_FLAG, Record, State
from tests.reference.txn_codec import Step, Transaction, get

# -- random work -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", range(60))
def test_all_operations_match_the_reference(seed: int) -> None:
    """Random work with checkpoints and restarts; now and then somebody looks back."""
    rng = random.Random(seed)
    stored = Harness()
    stored.apply([time(1000)])
    past: dict[int, dict[bytes, Record]] = {}
    oldest = 0
    for _ in range(60):
        stored.apply([random_entry(rng, stored.reference) for _ in range(rng.randint(1, 3))])
        past[stored.reference.revision] = dict(stored.reference.records)
        with stored.view()[0] as view:
            assert [key for key, _ in view.items()] == sorted(stored.reference.records)
        if rng.random() < 0.1:
            stored.flush()
        if rng.random() < 0.03:
            stored.restart()
            oldest = stored.reference.revision
        revision, key = rng.choice([revision for revision in past if revision >= oldest]), rng.choice(KEYS)
        then = past[revision].get(key)
        assert stored.table.get_as_of(key, revision)[::2] == (
            (Status.OK, then.encode()) if then else (Status.KEY_NOT_FOUND, b"")
        )
        start, end, former = rng.choice([b"", b"b"]), rng.choice([b"", b"ca"]), rng.random() < 0.5
        expected = [
            encoded(event, former)
            for event in stored.reference.events
            if event.revision > revision and event.key >= start and (not end or event.key < end)
        ]
        last = max([event.revision for event in stored.reference.events if event.revision > revision], default=revision)
        assert changes(stored, revision, start, end, with_prev=former) == (b"".join(expected), last)


def random_etcd_entry(rng: random.Random, reference: State) -> tuple[int, bytes]:
    dice, key = rng.random(), rng.choice(KEYS)
    if dice < 0.2:
        kind = rng.choice([Kind.ENTRY_COMPACT, Kind.ENTRY_ADVANCE_REVISION])
        return kind, encode_command(kind, b"", max(0, reference.revision + rng.randint(-2, 1)).to_bytes(8, "little"))
    if dice < 0.35:
        lease_id = rng.choice([reference.applied_index + 2, 2**63 - 1, rng.randint(1, 60)])
        return lease(LeaseOp.GRANT_WITH_ID, lease_id, rng.randint(1, 40))
    opcode = rng.choice([Opcode.PUT, Opcode.GET_AND_SET])
    keep = Step(opcode, encode_command(KINDS[opcode], key, flags=rng.choice([KEEP_VALUE, KEEP_LEASE, 0xC0])))
    if dice < 0.5:
        return KINDS[opcode], keep.body
    then, otherwise = (random_steps(rng, [other for other in KEYS if other != key], 1) for _ in range(2))
    deletes = [do(Opcode.DELETE, key), do(Opcode.GET_AND_DELETE, key), do(Opcode.DELETE_RANGE, key, key + b"\0")]
    compares = [random_compare(rng) for _ in range(rng.randint(0, 1))]
    steps = Transaction(compares, [*rng.sample(deletes, rng.randint(0, 3)), *then], [*otherwise, keep], etcd_rules=True)
    return Kind.ENTRY_TXN, encode_command(Kind.ENTRY_TXN, b"", steps.encode())


@pytest.mark.parametrize("seed", range(30))
def test_the_operations_for_etcd_match_the_reference(seed: int) -> None:
    rng = random.Random(seed)
    stored = Harness()
    stored.apply([time(1000)])
    system_records: dict[bytes, bytes] = {}
    for _ in range(150):
        stored.apply([rng.choice([random_entry, random_etcd_entry])(rng, stored.reference)])
        assert stored.table.compact_revision == stored.reference.compact_revision
        if rng.random() < 0.1:
            changed = stored.table.take_system_changes()        # a store applies the deletions last
            system_records |= {key: record for key, record in changed if record is not None}
            system_records = {key: record for key, record in system_records.items() if (key, None) not in changed}
            assert system_records == stored.reference.stored_system_records()
            stored.restart() if rng.random() < 0.3 else stored.flush()


# -- transactions ------------------------------------------------------------------------------------------------------


def test_a_failed_step_rolls_everything_back() -> None:
    stored = Harness()
    stored.apply([time(5), put(b"a", b"x"), put(b"b", b"1"), put(b"z")])
    stored.flush()
    before = stored.table.state_hash, stored.table.revision, stored.table.key_count
    with stored.view()[0] as view:
        failing = [
            do(Opcode.PUT, b"b", b"2", TTL_FLAG + 9),
            do(Opcode.PUT, b"new"),
            Step(Opcode.DELETE_RANGE, delete_range(b"y")[1]),
            do(Opcode.INCR, b"a", bytes(8)),
        ]
        stored.apply([transaction([], failing)])
        assert (stored.table.state_hash, stored.table.revision, stored.table.key_count) == before
        assert changes(stored, stored.table.revision) == (b"", stored.table.revision)
        assert stored.table.leases.expiring_key_count == 0
        stored.apply([put(b"b", b"3"), time(100)])
        assert [key for key, _ in view.items()] == [b"a", b"b", b"z"]
    assert stored.table.get(b"b") == stored.reference.get(b"b")


def test_a_rollback_still_hides_deleted_records_of_the_store() -> None:
    stored = Harness()
    stored.apply([put(b"gone"), put(b"kept")])
    stored.flush()
    stored.apply([delete(b"gone")])
    stored.apply([transaction([], [do(Opcode.PUT, b"gone"), do(Opcode.INCR, b"kept", bytes(8))])])
    with stored.view()[0] as view:
        assert [key for key, _ in view.items()] == [b"kept"]


# -- what ends ---------------------------------------------------------------------------------------------------------


def ending(key: bytes, ttl_ms: int, value: bytes = b"") -> tuple[int, bytes]:
    return Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key, value, lease=TTL_FLAG + ttl_ms)


def test_keys_expire_at_their_deadline_and_not_before() -> None:
    stored = Harness()
    stored.apply([time(1000), ending(b"a", 10), ending(b"b", 10), put(b"b"), ending(b"c", 20), time(1009)])
    assert sorted(stored.reference.records) == [b"a", b"b", b"c"]
    assert stored.table.leases.earliest_ms == 1010
    stored.apply([time(1010)])
    assert sorted(stored.reference.records) == [b"b", b"c"]
    stored.apply([time(900), ending(b"d", 5), time(1014)])  # time does not run backwards
    assert stored.table.get(b"d") is not None


def test_many_due_keys_expire_over_several_entries() -> None:
    stored = Harness()
    puts = [ending(b"%04d" % number, 1 + number % 3) for number in range(2 * MAX_EXPIRED_PER_ENTRY + 10)]
    stored.apply([time(1), *puts])
    for left in (MAX_EXPIRED_PER_ENTRY + 10, 10, 0):
        stored.apply([time(50)])
        assert stored.table.key_count == left


def test_no_entry_deletes_more_than_a_node_applies_at_once() -> None:
    """Neither by a range, nor by several of a transaction, nor with a lease; and then it changes nothing."""
    table = Table({}.get)
    apply(table, [time(1), lease(LeaseOp.GRANT, ttl_ms=100), lease(LeaseOp.GRANT, ttl_ms=100)])
    write = encode_command(Kind.ENTRY_PUT, b"......", b"", lease=2)
    apply(table, [(Kind.ENTRY_PUT, write.replace(b"......", b"%06d" % n)) for n in range(MAX_KEYS_PER_ENTRY)], 4)
    before = table.state_hash
    more = encode_command(Kind.ENTRY_PUT, b"more", b"", lease=2)
    assert status_of(apply(table, [(Kind.ENTRY_PUT, more)], 50_000)) == Status.TOO_MANY_KEYS
    assert table.state_hash == before
    again = encode_command(Kind.ENTRY_PUT, b"000007", b"again", lease=2)
    assert status_of(apply(table, [(Kind.ENTRY_PUT, again), put(b"more")], 50_001)) == Status.OK
    before = table.state_hash
    halves = [[], [do(Opcode.DELETE_RANGE, b"0", b"01"), do(Opcode.DELETE_RANGE, b"01")], []]
    for entry in (delete_range(b"0"), transaction(*halves)):
        assert status_of(apply(table, [entry], 50_003)) == Status.TOO_MANY_KEYS
        assert (table.key_count, table.state_hash) == (MAX_KEYS_PER_ENTRY + 1, before)
    assert status_of(apply(table, [delete_range(b"0", b"1")], 50_004)) == Status.OK
    assert table.key_count == 1


def test_ranges_of_large_records_are_deleted_in_parts() -> None:
    table = Table({}.get)
    large = bytes(MAX_BYTES_PER_ENTRY // 4)
    apply(table, [put(b"%d" % number, large) for number in range(4)])
    before = table.state_hash
    assert status_of(apply(table, [delete_range(b"0")], 5)) == Status.TOO_MANY_KEYS
    assert table.state_hash == before
    assert status_of(apply(table, [delete_range(b"0", b"3")], 6)) == Status.OK
    assert table.key_count == 1


def test_the_heap_stays_ordered_under_insertions_and_removals() -> None:
    rng = random.Random(3)
    stored = Harness()
    stored.apply([time(1)])
    for _ in range(30):
        entries: Entries = [ending(b"%d" % rng.randint(0, 80), rng.randint(1, 200)) for _ in range(40)]
        stored.apply([*entries, *(delete(b"%d" % rng.randint(0, 80)) for _ in range(10))])
        stored.apply([time(stored.reference.time_ms + rng.randint(0, 20))])


# -- history -----------------------------------------------------------------------------------------------------------


def test_old_changes_are_evicted_by_size_and_by_age() -> None:
    table = Table({}.get)
    for turn in range(6):
        table.history.now = turn
        apply(table, [put(b"%d" % number, bytes(1000)) for number in range(500)])
    revisions = [table.history.compacted]
    for limit, before in [(10 << 20, 0), (3 << 20, 0), (3 << 20, 5), (0, 0)]:
        table.history.trim(limit, before)
        assert table.history.nbytes <= limit
        revisions.append(table.history.compacted)
    assert revisions[0] == revisions[1] == 0
    assert all(one < other for one, other in pairwise(revisions[1:]))
    assert revisions[-1] == table.revision
    assert table.get_as_of(b"1", table.revision - 1) == (Status.COMPACTED, table.revision, b"")
    assert table.get_as_of(b"1", table.revision)[0] == Status.OK
    assert table.get_as_of(b"1", table.revision + 1) == (Status.FUTURE_REVISION, table.revision, b"")


def test_changes_come_in_whole_revisions() -> None:
    stored = Harness()
    stored.apply([transaction([], [do(Opcode.PUT, key) for key in KEYS]), put(b"a"), delete_range(b"b")])
    first, revision = changes(stored, 0, limit_bytes=1)
    assert revision == 1
    assert first.count(bytes([0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0])) >= len(KEYS)
    assert changes(stored, revision, limit_bytes=1)[1] == 2


def test_an_empty_history_returns_nothing() -> None:
    history = History(7)
    assert WatchGroup(b"", b"").catch_up(history, 7, 100) == 7
    assert history.record_at(b"k", 7) is None
    history.trim(0, 100)
    assert history.compacted == 7


def test_a_batch_knows_whether_it_needs_the_time() -> None:
    def timed(*entries: tuple[int, bytes]) -> bool:
        builder = BatchBuilder()
        for kind, body in entries:
            builder.append(kind, body)
        batch = builder.take()
        batch.check_commands(100)
        return batch.needs_time

    assert not timed(put(b"a"), transaction([], [do(Opcode.PUT, b"a"), get(b"b")]), delete(b"a"))
    assert not timed((Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"a", lease=3)))
    assert timed(put(b"a"), ending(b"b", 5))
    assert timed(lease(LeaseOp.KEEP_ALIVE, 3))
    assert timed(transaction([], [within([], [], [do(Opcode.PUT, b"a", lease=TTL_FLAG + 3)])]))
