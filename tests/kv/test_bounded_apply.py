"""The memory and the work of an entry are bounded, however much stored data it names."""

import random
import tracemalloc
from contextlib import contextmanager

import pytest

from fastkv._core.codes import CompareTarget, Kind, LeaseOp, Opcode, Relation, ScanFlag, Status
from fastkv._core.log.as_user import encode_user, user_id_of
from fastkv._core.log.command import encode_command
from fastkv.errors import Compacted
from fastkv.kv.auth import parse_key_range
from fastkv.wire.client import ScanRequest
from fastkv.wire.transactions import TTL_FLAG, encode_lease_argument
from tests.kv.lmdb_machine import FAILS, LEASE, Machine, lease, put_with, time, txn, write
from tests.kv.machine import delete, put
from tests.reference.state_machine import State
from tests.reference.txn_codec import Compare, scan
from tests.seeds import seeds

MIB = 1 << 20


@pytest.fixture
def state(opened):
    return Machine(opened)


@contextmanager
def allocating_less_than(nbytes):
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < nbytes
    finally:
        tracemalloc.stop()


# -- comparisons and scans ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize(("prefix", "db"), [(b"a", 0), (b"a", 3), (b"a" * 1000, 0)], ids=["short", "database", "long"])
def test_ranges_of_a_transaction_copy_no_values(state, is_stored, prefix, db):
    state.apply(*(put_with(prefix + b"%d" % number, bytes(MIB), db=db) for number in range(5)))
    state.apply(put(b"small"))      # allocates the history's next block
    if is_stored:
        state.checkpoint()
    compares = [Compare(CompareTarget.VALUE_OF, Relation.NOT_EQUAL, b"a", b"x", b"b")] * 64
    compares += [Compare(CompareTarget.VERSION_OF, Relation.EQUAL, b"a", 1, b"b")] * 64
    steps = [scan(b"a", b"b", flags=ScanFlag.KEYS_ONLY | flag) for flag in (0, ScanFlag.REVERSE)]
    entry = txn(compares, [*steps, write(Opcode.PUT, b"done")], etcd_rules=True, db=db)
    with allocating_less_than(MIB // 2):
        assert state.status(entry) == Status.OK
    assert state.machine.revision == 7


def test_a_transaction_passes_deleted_keys_once(state):
    keys = [b"a%05d" % number for number in range(5000)]
    state.apply(*map(put, keys))
    state.checkpoint()
    state.apply(*map(delete, keys))
    compare = Compare(CompareTarget.VERSION_OF, Relation.EQUAL, b"a", 0, b"b")
    steps = [scan(b"a", b"b", flags=flag) for flag in (0, ScanFlag.REVERSE)] * 25
    assert state.work_of(txn([compare] * 50, steps)) < 5 * state.work_of(txn([compare]))


def test_a_transaction_checks_the_keys_of_each_lease_once(state):
    grants = [encode_lease_argument(LeaseOp.GRANT_WITH_ID, number, 1000) for number in (1, 2)]
    state.apply(time(1), *((Kind.ENTRY_LEASE, encode_command(Kind.ENTRY_LEASE, b"", grant)) for grant in grants))
    state.apply(*(put_with(b"a/%d" % number, b"", lease=1 + number % 2) for number in range(2000)))
    user = encode_user(user_id_of("user"), [parse_key_range("a/*")])

    def work_of_attaching(count):
        steps = [write(Opcode.PUT, b"a/new%d-%d" % (count, number), lease=1 + number % 2) for number in range(count)]
        kind, body = txn([], steps)
        return state.work_of((Kind.ENTRY_AS_USER, user + bytes([kind]) + body))

    assert work_of_attaching(100) < 2 * work_of_attaching(2)


# -- previous values ---------------------------------------------------------------------------------------------------

KEYS = [b"k%02d" % number for number in range(20)]
DELETES = [write(Opcode.DELETE, key) for key in KEYS]
REPLACING_ALL = {
    "deletes": (LEASE, txn([], DELETES)),
    "puts": (LEASE, txn([], [write(Opcode.PUT, key) for key in KEYS])),
    "ranges": (LEASE, txn([], [write(Opcode.DELETE_RANGE, key, key + b"\0") for key in KEYS])),
    "revoke": (LEASE, lease(LeaseOp.REVOKE)),
    "lease expiry": (LEASE, time(2000)),
    "ttl expiry": (TTL_FLAG | 500, time(600)),
}


def fill(state, expiry):
    state.table.max_prev_bytes = 3 * MIB
    state.apply(time(1), lease(LeaseOp.GRANT_WITH_ID), *(put_with(key, key * 350_000, lease=expiry) for key in KEYS))
    state.checkpoint()


@pytest.mark.parametrize("name", REPLACING_ALL)
def test_the_history_keeps_only_the_first_previous_values_of_an_entry(state, name):
    expiry, entry = REPLACING_ALL[name]
    fill(state, expiry)
    history, revision = state.table.history, state.machine.revision
    history_bytes = history.nbytes
    assert state.status(entry) == Status.OK
    assert state.machine.revision == revision + 1
    assert history.nbytes - history_bytes < 4 * MIB
    assert state.table.get_as_of(KEYS[-1], revision)[0] == Status.COMPACTED
    with pytest.raises(Compacted):
        state.machine.scanner.scan(ScanRequest(revision=revision), max_items=10, max_bytes=MIB)
    with pytest.raises(Compacted):
        list(state.machine.ranges.open(b"", b"", revision).read())
    assert state.table.get_as_of(KEYS[0], revision)[0] == Status.OK, "its value was kept"
    assert state.table.get_as_of(KEYS[-1], revision + 1)[0] != Status.COMPACTED


def test_a_rollback_does_not_copy_the_omitted_values(state):
    fill(state, LEASE)
    revision, state_hash = state.machine.revision, state.machine.state_hash
    assert state.status(txn([], [*DELETES, FAILS])) == Status.LEASE_NOT_FOUND
    assert state.table.active_bytes < 4 * MIB
    assert state.table.get_as_of(KEYS[0], revision - 1)[0] == Status.OK
    for _ in range(2):
        assert state.machine.state_hash == state_hash
        assert [state.table.get(key)[32:] for key in KEYS] == [key * 350_000 for key in KEYS]
        assert state.table.leases.describe_lease(LEASE)[2] == KEYS
        state.checkpoint()


def random_transaction(rng, keys):
    """Return ranges over many deleted keys, among writes that often fail at the end."""

    def bounds():
        return sorted(rng.choice([b"\0", *rng.sample(keys, 2), b"z"]) for _ in range(2))

    compares = [Compare(CompareTarget.VERSION_OF, Relation.LESS, low, 99, high) for low, high in (bounds(), bounds())]
    steps = []
    for key in rng.sample(keys, 6):
        flags = rng.choice([0, ScanFlag.REVERSE]) | rng.choice([0, ScanFlag.KEYS_ONLY])
        steps.append(scan(*bounds(), limit=rng.choice([0, 1, 3]), flags=flags))
        value, expiry = rng.randbytes(rng.choice([0, 20, 3000])), rng.choice([None, LEASE])
        steps.append(write(Opcode.DELETE, key) if rng.random() < 0.4 else write(Opcode.PUT, key, value, lease=expiry))
    if rng.random() < 0.3:
        steps = [step for step in steps if step.opcode == Opcode.SCAN]
        steps.insert(3, write(Opcode.DELETE_RANGE, *bounds()))
    return txn(compares, steps + [FAILS] * (rng.random() < 0.5))


@pytest.mark.parametrize("seed", seeds(10, quick=3))
def test_transactions_match_the_reference_across_all_layers(opened, seed):
    rng, reference = random.Random(seed), State()
    state = Machine(opened, slice_work=rng.choice([1, 30_000, 1 << 30]))
    keys = [b"k%03d" % number + b"-" * (600 if number % 7 == 0 else 0) for number in range(300)]
    state.table.max_prev_bytes = rng.choice([0, 1, 100])

    def apply(*entries):
        assert state.apply(*entries) == reference.apply(entries)
        assert state.machine.state_hash == reference.state_hash

    apply(time(1), lease(LeaseOp.GRANT_WITH_ID))
    for _ in range(12):
        first = rng.randrange(200)
        apply(*(put(key, key) for key in keys[first : first + 150]))
        if not state.machine.checkpointer.is_pending and rng.random() < 0.5:
            state.machine.checkpointer.start()
        apply(*map(delete, keys[first + rng.randrange(40) : first + 120]))
        for _ in range(4):
            apply(random_transaction(rng, keys))
        if state.machine.checkpointer.is_pending and rng.random() < 0.7:
            state.finish_checkpoint()
        with state.machine.scanner.open_view() as view:
            assert list(view.items()) == reference.stored_records()


# -- leases ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("strict", [True, False])
def test_a_keep_alive_expires_an_overdue_lease_unless_an_earlier_release_logged_it(state, strict):
    entries = [time(1), lease(LeaseOp.GRANT_WITH_ID), *(put_with(key, b"", lease=LEASE) for key in (b"a", b"b"))]
    entries += [put_with(b"earlier", b"", lease=TTL_FLAG | 999), time(1001, limit=1)]
    entries += [lease(LeaseOp.KEEP_ALIVE, strict=strict)]
    reference = State()
    results = state.apply(*entries)
    assert results == reference.apply(entries)
    assert state.machine.state_hash == reference.state_hash
    assert (state.machine.key_count, state.table.leases.count) == ((0, 0) if strict else (2, 1))
    assert state.table.expired_count == (3 if strict else 1)


@pytest.mark.parametrize("limit", [0, 1000])
def test_a_grace_period_postpones_only_the_overdue_leases(state, limit):
    entries = [time(1), lease(LeaseOp.GRANT_WITH_ID), put_with(b"leased", b"", lease=LEASE)]
    entries += [put_with(b"ttl", b"", lease=TTL_FLAG | 500), time(1000, limit, 50), time(3000, limit, 50)]
    reference = State()
    assert state.apply(*entries) == reference.apply(entries)
    assert state.machine.state_hash == reference.state_hash
    assert state.table.leases.describe_lease(LEASE) == (1000, 3050, [b"leased"])
    assert (state.table.get(b"ttl") is None) == bool(limit)
