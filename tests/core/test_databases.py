"""Databases, long keys, typed records and the private key space match the reference, and the ingress guards them."""

import random
import struct

import pytest

from fastkv._core.codes import PRIVATE_DB, CompareTarget, Consistency, KeyType, Kind, LeaseOp, Opcode, Relation, Status
from fastkv._core.internal_key import internal_key, internal_range
from fastkv._core.log.command import decode_command, encode_command
from fastkv._core.state.apply import Table
from fastkv._core.state.system_records import load_system_state
from tests.core.ingress_harness import IngressHarness, get_body, put_body
from tests.core.tables import apply, put
from tests.core.transactions import (
    KINDS,
    Harness,
    changes,
    do,
    encoded,
    lease,
    random_compare,
    random_write,
    status_of,
    time,
    transaction,
    within,
)
from tests.reference.entry import LARGE_RESULTS
from tests.reference.state_machine import State
from tests.reference.txn_codec import Compare, Step, get, scan

DATABASES = (0, 0, 1, 254, PRIVATE_DB)
LONG = b"p" * 600
KEYS = [b"a", LONG, LONG + b"a", b"\xff", b"\xff\x01a", b"\xff" * 4096]
Entry = tuple[int, bytes]


def in_db(db: int, entry: Entry) -> Entry:
    kind, body = entry
    return kind, body[:3] + bytes([db]) + body[4:]


def with_large_results(entry: Entry) -> Entry:
    kind, body = entry
    return kind, body[:2] + bytes([body[2] | LARGE_RESULTS]) + body[3:]


def typed(key: bytes) -> Step:
    return Step(Opcode.PUT, encode_command(Kind.ENTRY_PUT, key, b"1", key_type=KeyType.TYPE_HASH))


# -- the state machine -------------------------------------------------------------------------------------------------


def random_change(rng: random.Random, key: bytes) -> Step:
    return typed(key) if rng.random() < 0.2 else random_write(rng, key)


def random_transaction(rng: random.Random, keys: list[bytes]) -> Step:
    """Return a transaction that writes some of these keys. Its parts may name any database."""
    compares = []
    for _ in range(rng.randrange(2)):
        compare = random_compare(rng)._replace(key=rng.choice(KEYS), db=rng.choice([None, *DATABASES]))
        compares.append(compare._replace(end=compare.end and rng.choice(KEYS)))
    branches = []
    for _ in range(2):
        first, *rest = rng.sample(keys, len(keys))
        start, end = rng.choice([b"", *KEYS]), rng.choice([b"", b"", *KEYS])
        steps = [random_change(rng, first), get(rng.choice(KEYS)), scan(start, end, flags=rng.randrange(4))]
        steps.append(random_transaction(rng, rest[:2]) if len(rest) > 2 else random_change(rng, rest[0]))
        rng.shuffle(steps)
        branches.append([step._replace(db=rng.choice([None, None, *DATABASES])) for step in steps])
    return within(compares, *branches)


def random_entry(rng: random.Random, reference: State) -> Entry:
    dice = rng.random()
    if dice < 0.05:
        return time(reference.time_ms + rng.randint(0, 25), reference.revision % 3 or None)
    if dice < 0.15:
        return lease(rng.choice(list(LeaseOp)), rng.choice([1, *reference.leases]), rng.randint(1, 40))
    if dice < 0.25:
        step = do(Opcode.DELETE_RANGE, rng.choice(KEYS), rng.choice([b"", b"", *KEYS]))
    elif dice < 0.35:
        step = do(Opcode.PUT, rng.choice(KEYS), lease=rng.choice([1, *reference.leases]))
    else:
        step = random_transaction(rng, KEYS) if dice < 0.7 else random_change(rng, rng.choice(KEYS))
    return in_db(rng.choice(DATABASES), (KINDS[step.opcode], step.body))


@pytest.mark.parametrize("seed", range(8))
def test_databases_are_separate_dictionaries(seed: int) -> None:
    rng, stored = random.Random(seed), Harness()
    reference, oldest = stored.reference, 0
    stored.apply([time(1000)])
    for turn in range(1, 41):
        stored.apply([random_entry(rng, reference) for _ in range(4)])
        db, key, start, end = rng.choice(DATABASES), rng.choice(KEYS), *rng.choices([b"", b"", *KEYS], k=2)
        bounds, reverse = internal_range(db, start, end), rng.random() < 0.5
        assert stored.table.get_as_of(internal_key(db, key), reference.revision)[2] == (reference.get(key, db) or b"")
        with stored.view()[0] as view:
            assert list(view.items()) == reference.stored_records()
            assert view.scan(*bounds, 9, 0, reverse)[:2] == reference.view(db).scan(start, end, 9, 0, reverse)[:2]
        events = [event for event in reference.events if event.revision > oldest and event.db == db]
        expected = [encoded(event, True) for event in events if start <= event.key and (not end or event.key < end)]
        assert changes(stored, oldest, *bounds, with_prev=True)[0] == b"".join(expected)
        if turn % 15 == 0:
            stored.restart()
            oldest = reference.revision


@pytest.mark.parametrize(
    "step",
    [
        do(Opcode.INCR, b"k", bytes(8)),
        do(Opcode.APPEND_VALUE, b"k", b"\x09\0\0\0"),
        do(Opcode.GET_AND_SET, b"k"),
        do(Opcode.GET_AND_DELETE, b"k"),
    ],
)
def test_a_wrong_type_fails_and_rolls_back_the_key_counts(step: Step) -> None:
    stored = Harness()
    stored.apply([(Kind.ENTRY_PUT, typed(b"k").body), in_db(2, put(b"a"))])
    others = [do(Opcode.PUT, b"a")._replace(db=1), do(Opcode.DELETE, b"a")._replace(db=2)]
    for entry in ((KINDS[step.opcode], step.body), transaction([], [*others, step])):
        assert status_of(apply(stored.table, [entry])) == Status.WRONG_TYPE
        stored.check()
    assert stored.table.keys_by_db == {0: 1, 2: 1}


def test_only_a_flagged_transaction_may_return_more_than_4_mib() -> None:
    table, reference = Table({}.get), State()
    reads = transaction([], [do(Opcode.PUT, b"new"), within([], [get(b"k")] * 4)])
    too_many = with_large_results(transaction([], [get(b"k")] * 20))
    entries = [put(b"k", bytes(1 << 20)), reads, with_large_results(reads), too_many]
    results = [apply(table, [entry]) for entry in entries]
    too_large = Status.TRANSACTION_TOO_LARGE
    assert list(map(status_of, results)) == [Status.OK, too_large, Status.OK, too_large]
    assert results == [reference.apply([entry]) for entry in entries]


def test_an_idempotency_key_covers_the_database_but_not_the_result_limit() -> None:
    steps = decode_command(*transaction([], [do(Opcode.INCR, b"k", bytes(8))])).value
    entry = int(Kind.ENTRY_TXN), encode_command(Kind.ENTRY_TXN, b"", steps, session=(2**63, 1))
    table = Table({}.get)
    first = apply(table, [entry])
    assert apply(table, [with_large_results(entry)], 2) == first
    assert status_of(apply(table, [in_db(1, entry)], 3)) == Status.INVALID_REQUEST


def test_the_key_count_record_exists_only_while_other_databases_have_keys() -> None:
    table = Table({}.get)
    apply(table, [put(b"a"), in_db(PRIVATE_DB, put(b"a")), in_db(3, put(b"a"))])
    assert table.system_records() == [(b"K", struct.pack("<BQBQ", 3, 1, PRIVATE_DB, 1))]
    delete = Kind.ENTRY_DELETE, do(Opcode.DELETE, b"a").body
    apply(table, [in_db(3, delete), in_db(PRIVATE_DB, delete)], 4)
    assert table.system_records() == []


@pytest.mark.parametrize(
    ("key", "record"),
    [
        (b"K", b""),
        (b"K", b"\1"),
        (b"K", struct.pack("<BQ", 0, 1)),
        (b"K", struct.pack("<BQ", 1, 0)),
        (b"K", struct.pack("<BQ", 1, 1) * 2),
        (b"K1", struct.pack("<BQ", 1, 1)),
        (b"Z", b""),
    ],
)
def test_an_invalid_system_record_is_rejected(key: bytes, record: bytes) -> None:
    with pytest.raises(ValueError, match=r"invalid key-count record|unknown kind of system record"):
        load_system_state([(key, record)])


# -- the ingress -------------------------------------------------------------------------------------------------------


def requests_for(db: int) -> list[tuple[int, bytes, int]]:
    """Return each way in which a write can name a database, as (opcode, body, database of the frame)."""
    write, compare = do(Opcode.PUT, b"k"), Compare(CompareTarget.VERSION_OF, Relation.EQUAL, b"k", 0, db=db)
    return [
        (Opcode.PUT, write.body, db),
        (Opcode.TXN, within([], [write]).body, db),
        (Opcode.TXN, within([], [write._replace(db=db)]).body, 0),
        (Opcode.TXN, within([compare], [write]).body, 0),
        (Opcode.TXN, within([], [write], [scan(b"")._replace(db=db)]).body, 0),
        (Opcode.TXN, within([], [within([], [write])._replace(db=db)]).body, 0),
        (Opcode.TXN, within([], [write, within([], [get(b"k")._replace(db=db)])]).body, 0),
    ]


@pytest.mark.parametrize(("databases", "db"), [(16, 16), (16, PRIVATE_DB), (255, PRIVATE_DB)])
def test_no_request_reaches_an_unknown_database_or_the_private_one(databases: int, db: int) -> None:
    harness = IngressHarness()
    harness.ingress.databases = databases
    reads = [(Opcode.GET, get_body(b"k", consistency), db) for consistency in Consistency]
    reads += [(Opcode.GET, get_body(b"k"), 256), (Opcode.TXN, within([], [get(b"k")._replace(db=db)]).body, 0)]
    for request in [*requests_for(db), *reads]:
        assert harness.ask_now(*request)[0] == Status.INVALID_DATABASE
    assert harness.nothing_taken()


def test_a_client_cannot_set_the_fields_of_the_log() -> None:
    harness, write = IngressHarness(), do(Opcode.PUT, b"k")
    large = with_large_results(transaction([], [write]))[1]
    steps = [typed(b"k"), Step(Opcode.PUT, put_body(b"k", db=1)), Step(Opcode.TXN, large)]
    steps.append(Step(Opcode.TXN, in_db(1, transaction([], [write]))[1]))
    for step in [*steps, *(within([], [step]) for step in steps), within([], [write._replace(db=256)])]:
        assert harness.ask_now(step.opcode, step.body)[0] == Status.INVALID_REQUEST
    assert harness.nothing_taken()


@pytest.mark.parametrize("db", [0, 3])
def test_the_node_logs_the_database_and_the_result_limit(db: int) -> None:
    harness, entry = IngressHarness(), transaction([], [do(Opcode.PUT, b"k")])
    harness.ask(Opcode.TXN, entry[1], db)
    taken = harness.ingress.take_writes()
    assert taken is not None
    assert taken[0].entries() == [in_db(db, with_large_results(entry))]


@pytest.mark.parametrize("consistency", list(Consistency))
def test_a_read_returns_only_the_header_of_a_typed_record(consistency: int) -> None:
    harness, reference = IngressHarness(), State()
    entries = [put(b"k", b"other"), in_db(1, (Kind.ENTRY_PUT, typed(b"k").body))]
    assert apply(harness.table, entries) == reference.apply(entries)
    answers = harness.ask(Opcode.GET, get_body(b"k", consistency), 1)
    if (batch := harness.ingress.take_reads()) is not None:
        batch.serve(harness.table)
    harness.outbox.flush()
    assert answers[0][3][16 if consistency == Consistency.STALE_READ else 0 :] == reference.databases[1][b"k"].header()
