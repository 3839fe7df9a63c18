"""The ingress: which requests join the open batches, and which are rejected immediately."""

import struct

import pytest

from fastkv._core.codes import CommandFlag, Consistency, FrameFlag, Kind, Opcode, Status
from fastkv._core.frontend.replies import status_message
from fastkv._core.limits import Limit, refusal
from fastkv._core.log.command import decode_command, encode_command, encode_session
from fastkv._core.log.entry import Entry
from tests.core.ingress_harness import OPEN_LIMIT, VALUE_LIMIT, IngressHarness, get_body, new_ingress, put_body


def delete_body(key: bytes) -> bytes:
    return encode_command(Kind.ENTRY_DELETE, key)


@pytest.fixture
def harness() -> IngressHarness:
    return IngressHarness()


# -- writes ----------------------------------------------------------------------------------------------------------


def test_writes_are_batched_in_the_log_encoding(harness: IngressHarness) -> None:
    bodies = [put_body(b"a", b"1"), put_body(b"b", b"2", compare=7)]
    for body in bodies:
        assert harness.ask(Opcode.PUT, body) == []
    harness.ask(Opcode.DELETE, delete_body(b"c"))
    taken = harness.ingress.take_writes()
    assert taken is not None
    batch, waiters = taken
    assert batch.entries() == [
        Entry(Kind.ENTRY_PUT, bodies[0]),
        Entry(Kind.ENTRY_PUT, bodies[1]),
        Entry(Kind.ENTRY_DELETE, delete_body(b"c")),
    ]
    assert len(waiters) == 3
    assert harness.ingress.take_writes() is None


def test_the_node_sets_the_value_limit(harness: IngressHarness) -> None:
    """The client leaves room for it, and may have written anything there."""
    harness.ask(Opcode.APPEND_VALUE, encode_command(Kind.ENTRY_APPEND, b"k", b"\xff\xff\xff\xffmore"))
    harness.ingress.submit(harness.sink, 1, Opcode.APPEND_VALUE, b"k", bytes(4) + b"more", compare=3)
    taken = harness.ingress.take_writes()
    assert taken is not None
    limit = VALUE_LIMIT.to_bytes(4, "little")
    assert [decode_command(entry.kind, entry.body).value for entry in taken[0].entries()] == [limit + b"more"] * 2


def test_a_value_of_the_limit_can_be_appended_from_either_side(harness: IngressHarness) -> None:
    longest = bytes(4 + VALUE_LIMIT)
    harness.ask(Opcode.APPEND_VALUE, encode_command(Kind.ENTRY_APPEND, b"k", longest))
    harness.ingress.submit(harness.sink, harness.sink.expect(lambda *_: None), Opcode.APPEND_VALUE, b"k", longest)
    taken = harness.ingress.take_writes()
    assert taken is not None
    assert len(taken[0]) == 2


def test_later_requests_open_the_next_batch(harness: IngressHarness) -> None:
    first = harness.ask(Opcode.PUT, put_body(b"a"))
    taken = harness.ingress.take_writes()
    second = harness.ask(Opcode.PUT, put_body(b"b"))
    assert taken is not None
    taken[1].fail(Status.NO_LEADER)
    harness.outbox.flush()
    assert ([answer[0] for answer in first], second) == ([Status.NO_LEADER], [])
    taken = harness.ingress.take_writes()
    assert taken is not None
    assert taken[0].entries() == [Entry(Kind.ENTRY_PUT, put_body(b"b"))]


def test_the_node_is_woken_once_per_iteration(harness: IngressHarness) -> None:
    for _ in range(5):
        harness.ask(Opcode.PUT, put_body(b"a"))
        harness.ask(Opcode.GET, get_body(b"a"))
        harness.ingress.request_wake()
    assert harness.wakes == 1
    harness.ingress.reset_wake()
    harness.ask(Opcode.GET, get_body(b"a"))
    assert harness.wakes == 2


WRONG_WRITES = [
    (Opcode.PUT, b"", Status.INVALID_REQUEST),
    (Opcode.PUT, b"\1\0\0", Status.INVALID_REQUEST),
    (Opcode.PUT, b"\1\0\0\1k", Status.INVALID_REQUEST),
    (Opcode.PUT, b"\1\0\x20\0k", Status.INVALID_REQUEST),
    (Opcode.PUT, b"\2\0\0\0k", Status.INVALID_REQUEST),
    (Opcode.DELETE, b"\1\0\0\0kv", Status.INVALID_REQUEST),
    (Opcode.PUT, b"\0\0\0\0v", Status.INVALID_KEY),
    (Opcode.DELETE, b"\0\0\0\0", Status.INVALID_KEY),
    (Opcode.PUT, struct.pack("<HBB", 65_001, 0, 0) + bytes(65_001), Status.KEY_TOO_LARGE),
    (Opcode.PUT, put_body(b"k", bytes(VALUE_LIMIT + 1)), Status.VALUE_TOO_LARGE),
    (Opcode.PUT, put_body(b"k", session=(1, 2))[:12] + bytes(8) + b"k", Status.INVALID_REQUEST),
    (Opcode.DELETE, put_body(b"k", session=(1, 2))[:20], Status.INVALID_REQUEST),
    (Opcode.SESSION, b"", Status.INVALID_REQUEST),
    (Opcode.SESSION, b"\1" + bytes(6), Status.INVALID_REQUEST),
    (Opcode.SESSION, b"\1" + bytes(8), Status.INVALID_REQUEST),
    (Opcode.SESSION, bytes(8), Status.INVALID_REQUEST),
    (Opcode.SESSION, b"\1" + bytes(6) + b"\1", Status.INVALID_REQUEST),
]


@pytest.mark.parametrize(("opcode", "body", "status"), WRONG_WRITES)
def test_an_invalid_write_is_rejected_immediately(
    harness: IngressHarness, opcode: int, body: bytes, status: Status
) -> None:
    text = refusal(Limit.VALUE_SIZE, 1001, 1000) if status == Status.VALUE_TOO_LARGE else status_message(status)
    assert harness.ask_now(opcode, body) == (status, 0, 0, text)
    assert harness.nothing_taken()


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("confirmed_version", [11, 12])
def test_replacing_a_type_needs_version_12_as_of_a_read_round(
    harness: IngressHarness, in_transaction: bool, confirmed_version: int
) -> None:
    opcode, body = Opcode.PUT, bytearray(put_body(b"k"))
    body[2] |= CommandFlag.REPLACE_TYPE
    if in_transaction:
        steps = struct.pack("<4HIBBH", 0, 1, 0, 0, len(body), opcode, 0, 0) + body
        opcode, body = Opcode.TXN, encode_command(Kind.ENTRY_TXN, b"", steps)
    harness.ingress.protocol_version = 11
    answers = harness.ask(opcode, bytes(body))
    assert (answers, harness.ingress.take_writes()) == ([], None)
    harness.ingress.protocol_version = confirmed_version
    harness.ingress.take_reads().serve(harness.table)
    harness.outbox.flush()
    assert [answer[0] for answer in answers] == [Status.UNSUPPORTED] * (confirmed_version == 11)
    assert (harness.ingress.take_writes() is not None) == (confirmed_version == 12)


def test_a_session_is_opened_with_the_limit_of_this_node(harness: IngressHarness) -> None:
    assert harness.ask(Opcode.SESSION, b"\1" + bytes(7)) == []
    harness.ingress.session_limit = 77
    assert harness.ask(Opcode.SESSION, b"\1" + bytes(7)) == []
    taken = harness.ingress.take_writes()
    assert taken is not None
    bodies = [encode_session(limit) + (2).to_bytes(8, "little") for limit in (4096, 77)]
    assert taken[0].entries() == [Entry(Kind.ENTRY_SESSION, body) for body in bodies]


def test_session_ids_are_unpredictable(harness: IngressHarness) -> None:
    drawn = iter([2**62, 0])
    harness.ingress.random_bits = lambda bits: next(drawn)
    for _ in range(2):
        assert harness.ask(Opcode.SESSION, b"\1" + bytes(7)) == []
    taken = harness.ingress.take_writes()
    assert taken is not None
    assert taken[0].entries() == [Entry(Kind.ENTRY_SESSION, encode_session(4096, number)) for number in (2**62, 1)]


def test_opening_a_session_is_a_write(harness: IngressHarness) -> None:
    harness.ingress.refuse_writes = Status.NO_SPACE
    assert harness.ask_now(Opcode.SESSION, b"\1" + bytes(7))[0] == Status.NO_SPACE
    assert harness.nothing_taken()


def test_session_and_idempotent_writes_are_accepted_unchanged(harness: IngressHarness) -> None:
    bodies = [put_body(b"k", b"v", session=(7, 1), compare=3), put_body(b"k", session=(2**63, 0))]
    for body in bodies:
        assert harness.ask(Opcode.PUT, body) == []
    taken = harness.ingress.take_writes()
    assert taken is not None
    assert taken[0].entries() == [Entry(Kind.ENTRY_PUT, body) for body in bodies]


def test_the_largest_key_and_value_are_accepted(harness: IngressHarness) -> None:
    assert harness.ask(Opcode.PUT, put_body(b"k" * 65_000, bytes(VALUE_LIMIT))) == []
    assert not harness.nothing_taken()


def test_a_full_batch_rejects_writes_and_the_next_one_accepts_them(harness: IngressHarness) -> None:
    body = put_body(b"k", bytes(995))  # 1000 bytes, 1008 as an entry
    answers = [harness.ask(Opcode.PUT, body) for _ in range(12)]
    harness.outbox.flush()
    taken = harness.ingress.take_writes()
    assert taken is not None
    assert len(taken[1]) == taken[0].count == 9
    assert taken[0].nbytes <= OPEN_LIMIT
    refused = (Status.OVERLOADED, 0, 0, status_message(Status.OVERLOADED))
    assert answers == [[]] * 9 + [[refused]] * 3
    assert harness.ask(Opcode.PUT, body) == []


def test_one_write_is_always_accepted_however_small_the_limit() -> None:
    harness = IngressHarness()
    harness.ingress = new_ingress(harness.table, harness.woken, value_limit_bytes=VALUE_LIMIT, open_limit_bytes=10)
    assert harness.ask(Opcode.PUT, put_body(b"k", bytes(100))) == []
    assert harness.ask_now(Opcode.PUT, put_body(b"k", bytes(100)))[0] == Status.OVERLOADED


def test_writes_are_rejected_while_the_node_refuses_them(harness: IngressHarness) -> None:
    harness.ingress.refuse_writes = Status.NO_SPACE
    assert harness.ask_now(Opcode.PUT, put_body(b"k")) == (Status.NO_SPACE, 0, 0, status_message(Status.NO_SPACE))
    assert harness.ask_now(Opcode.PUT, b"")[0] == Status.INVALID_REQUEST  # wrong whatever the disk
    assert harness.ask(Opcode.GET, get_body(b"k")) == []  # reads go on
    harness.ingress.refuse_writes = Status.OK
    assert harness.ask(Opcode.PUT, put_body(b"k")) == []


@pytest.mark.parametrize(
    ("opcode", "body"),
    [
        (Opcode.PUT, b""),
        (Opcode.GET, b""),
        (Opcode.GET, get_body(b"")),
        (Opcode.GET, get_body(b"k", Consistency.STALE_READ)),
    ],
)
def test_an_immediate_response_wakes_the_node_to_send_it(harness: IngressHarness, opcode: int, body: bytes) -> None:
    """Else it would lie in the outbox until something else happens."""
    harness.ask(opcode, body)
    assert (len(harness.outbox), harness.wakes) == (1, 1)


@pytest.mark.parametrize("opcode", [Opcode.SCAN, Opcode.PING, 0])
def test_other_opcodes_bypass_the_ingress(harness: IngressHarness, opcode: int) -> None:
    with pytest.raises(ValueError, match="expected GET, SESSION or a write operation"):
        harness.ingress.submit_frame(harness.sink, 1, opcode, b"")


# -- reads -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("consistency", [Consistency.LINEARIZABLE, Consistency.LEASE_READ])
def test_batched_reads_are_served_from_one_state(harness: IngressHarness, consistency: int) -> None:
    harness.apply(b"a", b"old")
    answers = [harness.ask(Opcode.GET, get_body(key, consistency)) for key in (b"a", b"missing", b"k" * 511, b"a")]
    batch = harness.ingress.take_reads()
    assert batch is not None
    assert len(batch) == 4
    record = harness.apply(b"a", b"new")
    long_record = harness.apply(b"k" * 511, bytes(VALUE_LIMIT))
    batch.serve(harness.table)
    harness.outbox.flush()
    found = (Status.OK, 0, 0, record)
    assert answers == [[found], [(Status.KEY_NOT_FOUND, 0, 0, b"")], [(Status.OK, 0, 0, long_record)], [found]]


def test_lease_reads_get_their_own_batch_or_join_the_others(harness: IngressHarness) -> None:
    for key, consistency in ((b"a", Consistency.LEASE_READ), (b"b", Consistency.LINEARIZABLE)) * 2:
        harness.ask(Opcode.GET, get_body(key, consistency))
    unleased = harness.ingress.take_unleased_reads()
    assert unleased is not None
    assert len(unleased) == 2
    assert harness.ingress.take_unleased_reads() is None
    late = harness.ask(Opcode.GET, get_body(b"b"))
    record = harness.apply(b"b", b"value")
    everything = harness.ingress.take_reads()
    assert everything is not None
    assert len(everything) == 3
    assert harness.ingress.take_lease_reads() is None
    everything.serve(harness.table)
    harness.outbox.flush()
    assert late == [(Status.OK, 0, 0, record)]
    last = harness.ask(Opcode.GET, get_body(b"a", Consistency.LEASE_READ))
    leased = harness.ingress.take_lease_reads()
    assert leased is not None
    leased.serve(harness.table)
    harness.outbox.flush()
    assert last == [(Status.KEY_NOT_FOUND, 0, 0, b"")]


def test_reads_that_cannot_be_confirmed_fail_together(harness: IngressHarness) -> None:
    answers = [harness.ask(Opcode.GET, get_body(b"a")) for _ in range(3)]
    statuses: list[int] = []
    harness.ingress.add_read_task(lambda: pytest.fail("it was not confirmed"), statuses.append)
    batch = harness.ingress.take_reads()
    assert batch is not None
    assert len(batch) == 4
    batch.fail(Status.TIMEOUT)
    harness.outbox.flush()
    assert answers == [[(Status.TIMEOUT, 0, 0, status_message(Status.TIMEOUT))]] * 3
    assert statuses == [Status.TIMEOUT]


def test_a_task_alone_makes_a_batch(harness: IngressHarness) -> None:
    served: list[str] = []
    harness.ingress.add_read_task(lambda: served.append("scan"), lambda status: pytest.fail("it was confirmed"))
    assert harness.wakes == 1
    batch = harness.ingress.take_reads()
    assert batch is not None
    batch.serve(harness.table)
    assert served == ["scan"]
    assert harness.ingress.take_reads() is None


@pytest.mark.parametrize(
    ("body", "status"),
    [
        (b"", Status.INVALID_REQUEST),
        (b"\0\0\1", Status.INVALID_REQUEST),
        (b"\0\0\1\0", Status.INVALID_REQUEST),
        (b"\0\0\1\0kk", Status.INVALID_REQUEST),
        (b"\0\0\2\0k", Status.INVALID_REQUEST),
        (b"\3\0\1\0k", Status.INVALID_REQUEST),
        (b"\0\1\1\0k", Status.INVALID_REQUEST),
        (b"\0\0\0\0", Status.INVALID_KEY),
        (b"\0\0\xe9\xfd" + bytes(65_001), Status.KEY_TOO_LARGE),
        (b"\2\0\0\0", Status.INVALID_KEY),
    ],
)
def test_an_invalid_read_is_rejected_immediately(harness: IngressHarness, body: bytes, status: Status) -> None:
    assert harness.ask_now(Opcode.GET, body) == (status, 0, 0, status_message(status))
    assert harness.nothing_taken()


def test_too_many_open_reads_are_refused(harness: IngressHarness) -> None:
    answers = [harness.ask(Opcode.GET, get_body(b"k" * 500)) for _ in range(30)]
    harness.outbox.flush()
    taken = sum(answer == [] for answer in answers)
    assert taken == OPEN_LIMIT // 502
    assert {answer[0][0] for answer in answers[taken:]} == {Status.OVERLOADED}
    # A stale read needs no slot in a batch.
    assert harness.ask_now(Opcode.GET, get_body(b"k", Consistency.STALE_READ))[0] == Status.KEY_NOT_FOUND
    batch = harness.ingress.take_reads()
    assert batch is not None
    assert len(batch) == taken
    assert harness.ask(Opcode.GET, get_body(b"k")) == []


@pytest.mark.parametrize("consistency", list(Consistency))
def test_reads_of_any_consistency_are_rejected_while_the_node_refuses_them(
    harness: IngressHarness, consistency: int
) -> None:
    harness.ingress.refuse_reads = Status.SHUTTING_DOWN
    refused = (Status.SHUTTING_DOWN, 0, 0, status_message(Status.SHUTTING_DOWN))
    assert harness.ask_now(Opcode.GET, get_body(b"k", consistency)) == refused
    assert harness.ask_now(Opcode.GET, b"")[0] == Status.INVALID_REQUEST
    assert harness.nothing_taken()


def test_a_stale_read_is_answered_immediately_with_its_age(harness: IngressHarness) -> None:
    record = harness.apply(b"k", b"value")
    harness.ingress.table.applied_index = 2**40 + 5
    harness.ingress.age_ms = 1234
    prefix = struct.pack("<QII", 2**40 + 5, 1234, 0)
    found = harness.ask_now(Opcode.GET, get_body(b"k", Consistency.STALE_READ))
    assert found == (Status.OK, FrameFlag.STALE, 0, prefix + record)
    missing = harness.ask_now(Opcode.GET, get_body(b"none", Consistency.STALE_READ))
    assert missing == (Status.KEY_NOT_FOUND, FrameFlag.STALE, 0, prefix)
    assert harness.nothing_taken()


def test_the_age_grows_while_the_node_is_not_running(harness: IngressHarness) -> None:
    def said() -> int:
        prefix = harness.ask_now(Opcode.GET, get_body(b"k", Consistency.STALE_READ))[3]
        return int(struct.unpack_from("<I", prefix, 8)[0])

    now_ns = 5_000_000
    harness.ingress.clock = lambda: now_ns
    harness.ingress.age_ms, harness.ingress.age_measured_ns = 7, now_ns
    assert said() == 7
    now_ns += 60_000_000_000
    assert said() == 60_007
    now_ns += 1 << 62
    assert said() == 0xFFFF_FFFE
    harness.ingress.age_ms = 0xFFFF_FFFF
    assert said() == 0xFFFF_FFFF, "nobody knows"


def test_a_stale_read_sees_records_that_are_only_in_the_store(harness: IngressHarness) -> None:
    harness.store[b"k"] = bytes(32) + b"stored"
    assert harness.ask_now(Opcode.GET, get_body(b"k", Consistency.STALE_READ))[3][16:] == bytes(32) + b"stored"
