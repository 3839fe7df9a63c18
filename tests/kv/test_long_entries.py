"""Entries are limited by their memory and work instead of their keys, and pause while they are applied."""

import struct
import tracemalloc

import pytest

from fastkv._core.codes import MAX_KEYS_PER_ENTRY, CommandFlag, CompareTarget, LeaseOp, Opcode, Relation, Status
from fastkv._core.limits import Limit
from fastkv._core.state.store.store_lookup import TooLong, WouldBlock
from fastkv._core.state.transaction import read_txn
from fastkv.wire.client import ScanRequest
from tests.kv.lmdb_machine import FAILS, LEASE, Machine, delete_range, lease, put_with, time, txn, write
from tests.kv.machine import keys_of, put
from tests.reference.txn_codec import Compare, Transaction, scan

MIB = 1 << 20
MANY = MAX_KEYS_PER_ENTRY + 5000
KEYS = [b"a%05d" % number for number in range(MANY)]
ALL_EXIST = Compare(CompareTarget.VERSION_OF, Relation.EQUAL, b"a", 1, b"b")
DELETING_ALL = {
    "range": delete_range(b"a", b"b"),
    "transaction": txn([ALL_EXIST], [write(Opcode.DELETE_RANGE, b"a", b"b")], etcd_rules=True),
    "revoke": lease(LeaseOp.REVOKE),
    "expiry": time(2000),
}


@pytest.fixture
def state(opened):
    """Return a machine with the default limits, which pauses every thousand keys or so."""
    machine = Machine(opened, slice_work=MIB)
    machine.agree()
    return machine


def fill(state):
    """Put the keys with a lease: half into the store, and half into the memtable."""
    state.apply(time(1), lease(LeaseOp.GRANT_WITH_ID), *(put_with(key, b"v", lease=LEASE) for key in KEYS[::2]))
    state.checkpoint()
    state.apply(*(put_with(key, b"v", lease=LEASE) for key in KEYS[1::2]))
    assert state.machine.key_count == MANY


def refusal_of(state, entry):
    """Return the status, the limit, the measured value and the maximum of an entry that changes nothing."""
    before = state.machine.state_hash, state.machine.revision
    status, *refusal = struct.unpack("<H14x3Q", state.apply(entry))
    assert (state.machine.state_hash, state.machine.revision) == before
    return status, *refusal


@pytest.mark.parametrize("name", DELETING_ALL)
def test_an_entry_deletes_many_keys_in_slices_that_no_reader_sees(state, name):
    fill(state)
    machine, slices = state.machine, []
    revision, state_hash = machine.revision, machine.state_hash

    def on_pause():
        slices.append(state.table.work)
        machine.end_iteration()
        machine.tick()
        assert (machine.state_hash, machine.checkpointer.is_due) == (state_hash, False)
        with pytest.raises(WouldBlock):
            state.table.get(KEYS[0])
        with pytest.raises(WouldBlock):
            machine.scanner.scan(ScanRequest(), max_items=10, max_bytes=MIB)

    machine.checkpointer.flush(lambda error: None)
    machine.end_iteration()
    state.on_pause = on_pause
    assert state.status(DELETING_ALL[name]) == Status.OK
    assert (machine.revision, machine.key_count) == (revision + 1, 0)
    assert len(slices) > 10
    assert max(slices) < 5 * MIB


def test_a_large_deletion_is_rolled_back_with_its_transaction(state):
    fill(state)
    state_hash = state.machine.state_hash
    state.on_pause = state.machine.tick
    assert state.status(txn([], [write(Opcode.DELETE_RANGE, b"a", b"b"), FAILS])) == Status.LEASE_NOT_FOUND
    assert state.machine.state_hash == state_hash
    assert state.table.leases.describe_lease(LEASE)[2] == KEYS
    assert [key for key, _ in state.machine.scanner.open_view().items()] == KEYS


def test_a_transaction_lists_and_counts_a_large_range(state):
    fill(state)
    for limit in (0, 3):
        steps = Transaction([], [scan(b"a", b"b", limit=limit)], (), True).encode()
        assert struct.unpack_from("<II", read_txn(state.table, steps)[1], 32) == (limit or MANY, MANY)
    with pytest.raises(TooLong):
        read_txn(state.table, steps, may_restart=True)


def test_a_cluster_without_limits_counts_keys(opened):
    state = Machine(opened)
    state.apply(*map(put, KEYS))
    assert struct.unpack("<H14x", state.apply(DELETING_ALL["range"])) == (Status.TOO_MANY_KEYS,)
    assert state.status(txn([ALL_EXIST])) == Status.TOO_MANY_KEYS


def test_the_limits_are_part_of_the_stored_state(state):
    state.agree(memory_bytes=MIB)
    state.apply(*map(put, KEYS[:5000]))
    state.checkpoint()
    assert refusal_of(Machine(state.opened), DELETING_ALL["range"])[3] == MIB


def test_a_range_that_needs_too_much_memory_leaves_nothing_to_checkpoint(state):
    fill(state)
    state.checkpoint()
    state.agree(memory_bytes=4 * MIB)
    status, limit, measured, maximum = refusal_of(state, DELETING_ALL["range"])
    assert (status, limit, maximum) == (Status.TOO_MANY_KEYS, Limit.REQUEST_MEMORY, 4 * MIB)
    assert measured > maximum
    assert state.table.active_count == 0


def test_the_counted_memory_covers_the_real_memory(state):
    fill(state)
    state.checkpoint()
    history_bytes = state.table.history.nbytes
    state.apply(DELETING_ALL["range"])
    used_bytes = state.table.active_bytes + state.table.history.nbytes - history_bytes
    state.apply(*map(put, KEYS))
    state.agree(memory_bytes=used_bytes)
    assert refusal_of(state, DELETING_ALL["range"])[1] == Limit.REQUEST_MEMORY


def test_a_lease_takes_as_many_keys_as_it_can_delete(state):
    state.agree(memory_bytes=MIB)
    state.apply(time(1), lease(LeaseOp.GRANT_WITH_ID), *(put_with(key, b"", lease=LEASE) for key in KEYS[:5000]))
    assert 3000 < state.machine.key_count < 5000
    assert refusal_of(state, put_with(KEYS[-1], b"", lease=LEASE))[:2] == (Status.TOO_MANY_KEYS, Limit.LEASE_MEMORY)
    assert state.status(put_with(KEYS[0], b"again", lease=LEASE)) == Status.OK
    assert state.status(DELETING_ALL["range"]) == Status.OK


def test_compared_keys_count_towards_the_duration(state):
    fill(state)
    state.agree(duration_ms=100)
    assert state.status(txn([ALL_EXIST] * 5)) == Status.OK
    assert refusal_of(state, txn([ALL_EXIST] * 6))[1:] == (Limit.REQUEST_DURATION, 101, 100)
    assert read_txn(state.table, Transaction([ALL_EXIST] * 6, []).encode())[0] == Status.TOO_MANY_KEYS


def test_compared_and_deleted_bytes_count_towards_the_duration(state):
    state.apply(*(put(b"a%d" % number, bytes(MIB)) for number in range(20)))
    state.agree(duration_ms=10)
    compare = Compare(CompareTarget.VALUE_OF, Relation.LESS, b"a", b"\1" * MIB, b"b")
    deletions = [write(Opcode.DELETE, b"a%d" % number) for number in range(20)]
    for entry in (txn([compare]), txn([], deletions), DELETING_ALL["range"]):
        assert refusal_of(state, entry)[1] == Limit.REQUEST_DURATION
    assert state.status(txn([], deletions[:15])) == Status.OK


@pytest.mark.parametrize("is_append", [True, False])
def test_rewritten_values_count_towards_the_memory(state, is_append):
    keys = [b"%d" % number for number in range(16)]
    state.apply(*(put(key, bytes(MIB)) for key in keys))
    state.agree(memory_bytes=64 * MIB)
    if is_append:
        steps = [write(Opcode.APPEND_VALUE, key, (2 * MIB).to_bytes(4, "little") + b"x") for key in keys]
    else:
        steps = [write(Opcode.PUT, key, flags=CommandFlag.KEEP_VALUE) for key in keys]
    assert refusal_of(state, txn([], steps))[:2] == (Status.TRANSACTION_TOO_LARGE, Limit.REQUEST_MEMORY)
    assert state.status(txn([], steps[:15])) == Status.OK


@pytest.mark.parametrize("etcd_rules", [True, False])
def test_results_must_fit_into_a_frame(state, etcd_rules):
    state.apply(*(put(b"a%d" % number, bytes(MIB)) for number in range(5)))
    state.agree(entry_bytes=3 * MIB)
    entry = txn([], [scan(b"a", b"b")], etcd_rules=etcd_rules)
    assert refusal_of(state, entry)[:2] == (Status.TRANSACTION_TOO_LARGE, Limit.ENTRY_SIZE)


@pytest.mark.parametrize("is_historical", [False, True])
def test_a_page_of_keys_copies_no_values(state, is_historical):
    keys = [b"%d" % number for number in range(8)]
    state.apply(*(put(key, bytes(MIB)) for key in keys))
    state.checkpoint()
    request = ScanRequest(keys_only=True, revision=state.machine.revision if is_historical else None)
    tracemalloc.start()
    page = state.machine.scanner.scan(request, max_items=10, max_bytes=MIB)
    peak_bytes = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert keys_of(page) == keys
    assert peak_bytes < MIB // 2
