"""`fastkv._core.log.txn_codec` rejects transactions that can never succeed before they reach the log."""

import random

import pytest

from fastkv._core.codes import CompareTarget, Kind, LeaseOp, Opcode, Relation, Status
from fastkv._core.log.command import encode_command
from fastkv._core.log.txn_codec import MAX_LEVELS
from tests.core.tables import apply, checked
from tests.core.transactions import (
    KEYS,
    Harness,
    delete_range,
    do,
    lease,
    random_compare,
    random_steps,
    time,
    transaction,
    within,
)
from tests.reference.state_machine import TTL_FLAG
from tests.reference.txn_codec import OUTLINE, WIDE, Compare, Step, get


def wide(*high_counts: int) -> tuple[int, bytes]:
    return Kind.ENTRY_TXN, encode_command(Kind.ENTRY_TXN, b"", OUTLINE.pack(0, 0, 0, WIDE) + OUTLINE.pack(*high_counts))


A, B = do(Opcode.PUT, b"a"), do(Opcode.PUT, b"b")
AB = Step(Opcode.DELETE_RANGE, delete_range(b"a", b"b")[1])


@pytest.mark.parametrize(
    ("steps", "refused"),
    [
        ([A, B], False),
        ([A, A], True),
        ([A, do(Opcode.DELETE, b"a")], True),
        ([AB, B], False),
        ([AB, A], True),
        ([A, AB], True),
        ([AB, AB], True),
        ([AB, Step(Opcode.DELETE_RANGE, delete_range(b"b")[1])], False),
        ([Step(Opcode.DELETE_RANGE, delete_range(b"b")[1]), do(Opcode.PUT, b"zz")], True),
        ([within([], [A], [A])], False),
        ([within([], [A], [B, A])], False),
        ([within([], [A], [B]), B], True),
        ([A, within([], [B], [A])], True),
        ([within([], [A], []), within([], [], [A])], True),
        ([within([], [within([], [A], [B])], [A, B])], False),
        ([within([], [within([], [A], [B]), B], [])], True),
    ],
)
def test_no_key_is_written_twice(steps: list[Step], refused: bool) -> None:
    expected = Status.WRITTEN_TWICE if refused else Status.OK
    assert checked(transaction([], steps)) == expected
    assert checked(transaction([], [get(b"a")], steps)) == expected


def test_transactions_that_can_never_succeed_are_rejected_before_the_log() -> None:
    deep = [get(b"a")]
    for _ in range(MAX_LEVELS - 1):
        deep = [within([], deep)]
    refused = {
        "too deep": (transaction([], [within([], deep)]), Status.TRANSACTION_TOO_LARGE),
        "missing steps": (wide(0, 31, 0, 0), Status.INVALID_REQUEST),
        "a count that overflows": (wide(0, 0x8000, 0, 0), Status.INVALID_REQUEST),
        "a reserved field": (wide(0, 0, 0, 1), Status.INVALID_REQUEST),
        "a long value": (transaction([], [do(Opcode.PUT, b"a", bytes(101))]), Status.VALUE_TOO_LARGE),
        "a lease": (transaction([], [Step(Opcode.LEASE, lease(LeaseOp.GRANT, 0, 5)[1])]), Status.INVALID_REQUEST),
        "no such opcode": (transaction([], [Step(Opcode.STATUS, b"")]), Status.INVALID_REQUEST),
        "a comparison in a step": (
            transaction([], [Step(Opcode.PUT, encode_command(Kind.ENTRY_PUT, b"a", compare=1))]),
            Status.INVALID_REQUEST,
        ),
        "a number that is none": (
            transaction([Compare(CompareTarget.VERSION_OF, Relation.EQUAL, b"a", b"1")], []),
            Status.INVALID_REQUEST,
        ),
        "the deletion of a range": (
            transaction([Compare(CompareTarget.DELETION_OF, Relation.LESS, b"a", 1, b"b")], []),
            Status.INVALID_REQUEST,
        ),
        "a comparison of nothing": (
            transaction([Compare(CompareTarget.VERSION_OF, Relation.EQUAL, b"", 1)], []),
            Status.INVALID_KEY,
        ),
        "too long a life": (transaction([], [do(Opcode.PUT, b"a", lease=2**64 - 1)]), Status.INVALID_TTL),
        "no life": (
            (Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"a", lease=TTL_FLAG)),
            Status.INVALID_TTL,
        ),
        "a lease without time": (lease(LeaseOp.GRANT), Status.INVALID_TTL),
        "a deed that is none": (lease(4), Status.INVALID_REQUEST),
        "something behind the end": (
            (Kind.ENTRY_TXN, transaction([], [])[1] + b"\0"),
            Status.INVALID_REQUEST,
        ),
    }
    assert {name: checked(entry) for name, (entry, _) in refused.items()} == {
        name: status for name, (_, status) in refused.items()
    }
    assert checked(transaction([], deep)) == Status.OK
    assert checked(transaction([], [get(b"a")] * 70_000)) == checked(wide(0, 0, 0, 0)) == Status.OK


def test_corrupt_transactions_are_rejected_or_valid() -> None:
    rng = random.Random(7)
    for _ in range(400):
        body = bytearray(transaction([random_compare(rng)], random_steps(rng, KEYS, 1), [])[1])
        body[rng.randrange(len(body))] ^= 1 << rng.randrange(8)
        del body[rng.choice([len(body), len(body), rng.randrange(len(body))]) :]
        if checked((Kind.ENTRY_TXN, bytes(body))) == Status.OK:
            apply(Harness().table, [time(1), (Kind.ENTRY_TXN, bytes(body))])
