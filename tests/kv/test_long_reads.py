"""A long read sees one state, while entries are applied and checkpointed."""

import random
from contextlib import closing

import pytest

from fastkv._core.codes import RECORD_HEADER_BYTES, Kind, Status
from fastkv._core.internal_key import internal_key
from fastkv._core.state.store.store_lookup import Span
from fastkv._core.state.transaction import read_txn
from fastkv._core.state.views.frozen import FrozenKeyspace
from fastkv._core.state.views.range_view import keys_in, read_now
from fastkv.kv import long_reads
from fastkv.wire.transactions import encode_reads
from tests.kv.lmdb_machine import Machine, delete_range
from tests.kv.machine import Harness, delete, put
from tests.reference.txn_codec import Transaction, scan
from tests.seeds import seeds

KEYS = [b"k%04d" % number for number in range(3000)]


def submit(machine, steps):
    """Queue a transaction, and return a list that will receive its result or its failure."""
    outcome = []
    machine.long_reads.submit(lambda frozen: read_txn(frozen, steps), outcome.append, outcome.append)
    return outcome


@pytest.mark.parametrize("seed", seeds(6, quick=2))
@pytest.mark.parametrize("kind", ["keys", "ranges"])
def test_later_changes_are_invisible(opened, kind, seed):
    rng, state = random.Random(seed), Machine(opened, slice_work=400_000)

    def change():
        state.apply(*(rng.choice([delete(key), put(key, rng.randbytes(9))]) for key in rng.sample(KEYS, 600)))
        if rng.random() < 0.2:
            state.apply(delete_range(*sorted(rng.sample(KEYS, 2))))
        if state.machine.checkpointer.is_pending:
            state.finish_checkpoint()
        elif rng.random() < 0.7:
            state.machine.checkpointer.start()

    state.apply(*map(put, KEYS))
    for _ in range(rng.randrange(4)):
        change()
    ranges = Transaction([], [scan(b"k", b"l"), scan(b"k", b"l", flags=1)] * 3).encode()
    steps = encode_reads(KEYS[::2]) if kind == "keys" else ranges
    expected, outcome, slices = read_txn(state.table, steps), submit(state.machine, steps), 0
    state.on_pause = state.machine.long_reads.advance
    while not outcome:
        state.machine.long_reads.advance()
        change()
        slices += 1
    assert outcome == [expected]
    assert slices > 1


@pytest.mark.parametrize("seed", seeds(6, quick=2))
@pytest.mark.parametrize("db", [0, 1])
def test_chunks_have_the_keys_of_their_state(opened, db, seed):
    """Some keys are too long for the compiled reader of the store, and later checkpoints leave it behind."""
    rng, state = random.Random(seed), Machine(opened)
    names = [key + b"." * rng.choice([474, 475, 476, 600]) if rng.random() < 0.01 else key for key in KEYS[:1000]]
    start, end, model = internal_key(db, b"k"), internal_key(db, b"l"), set()

    def change():
        added, deleted = rng.sample(names, 400), rng.sample(names, 300)
        state.apply(*(put(key, db=db) for key in added), *(delete(key, db=db) for key in deleted))
        model.update(added)
        model.difference_update(deleted)

    def keys_of(keyspace):
        keys, position = [], start
        while position < end:
            span = Span(position, end, False, rng.choice([1, 20, 300]), 1 << 20, RECORD_HEADER_BYTES)
            chunk, _, position = read_now(keyspace, span, rng.choice([1, 50]))
            keys += keys_in(chunk)
        return keys

    for _ in range(3):
        change()
        expected = [internal_key(db, key) for key in sorted(model)]
        assert keys_of(state.table) == expected
        with closing(FrozenKeyspace(state.table)) as frozen:
            change()
            assert keys_of(frozen) == expected
            state.checkpoint()
            assert keys_of(frozen) == expected


def test_missing_keys_need_no_cursor_until_a_checkpoint_starts(opened, monkeypatch):
    state = Machine(opened)
    state.apply(put(b"deleted"))
    state.checkpoint()
    with closing(opened.store.view()) as view:
        kind, ranges = type(view), []
    read = kind.range
    monkeypatch.setattr(kind, "range", lambda *arguments: ranges.append(arguments[1]) or read(*arguments))
    steps = encode_reads([b"deleted", b"missing"])
    expected = read_txn(state.table, steps)
    with closing(FrozenKeyspace(state.table)) as frozen:
        state.apply(delete(b"deleted"))
        assert (read_txn(frozen, steps), ranges) == (expected, [])
        state.checkpoint()
        assert (read_txn(frozen, steps), ranges) == (expected, [b"deleted", b"missing"])


def test_it_waits_for_the_disk_without_blocking():
    harness = Harness()
    harness.apply(*map(put, KEYS[:100]))
    harness.checkpoint()
    steps = encode_reads(KEYS[:100])
    expected, read_at_once = read_txn(harness.machine.table, steps), []
    get = harness.store.get
    cold = Harness(harness.disk, is_cold=lambda key: True)
    cold.store.get = lambda key: (key in cold.store._fetched or read_at_once.append(key), get(key))[1]
    outcome = submit(cold.machine, steps)
    while not outcome:
        cold.machine.long_reads.advance()
        assert cold.machine.long_reads.can_advance == bool(len(cold.machine.long_reads) and not cold.store.jobs)
        while cold.store.jobs:
            cold.store.step()
    assert (outcome, read_at_once) == ([expected], [])


def test_a_closing_machine_fails_its_reads_and_releases_the_store(opened, monkeypatch):
    monkeypatch.setattr(long_reads, "MAX_QUEUED", 2)
    state = Machine(opened, slice_work=4000)
    state.apply(*map(put, KEYS), (Kind.NOOP, b""))
    outcomes = [submit(state.machine, Transaction([], [scan(b"k", b"l")]).encode()) for _ in range(3)]
    state.machine.long_reads.advance()
    assert opened.store._views == 1
    state.machine.close()
    assert outcomes == [[Status.SHUTTING_DOWN], [Status.SHUTTING_DOWN], [Status.OVERLOADED]]
    assert opened.store._views == 0
