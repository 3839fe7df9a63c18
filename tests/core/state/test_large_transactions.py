"""Transactions with thousands of steps, as Redis pipelines produce."""

from fastkv._core.codes import Opcode, Status
from tests.core.tables import checked
from tests.core.transactions import do, transaction

KEYS = [do(Opcode.PUT, b"%d" % number) for number in range(70_000)]
RANGES = [do(Opcode.DELETE_RANGE, b"x%02d" % number, b"x%02d" % (number + 1)) for number in range(60)]


def test_a_transaction_writes_each_of_many_keys_once() -> None:
    assert checked(transaction([], KEYS)) == checked(transaction([], KEYS, KEYS)) == Status.OK
    assert checked(transaction([], [*KEYS, KEYS[0]])) == Status.WRITTEN_TWICE
    assert checked(transaction([], KEYS[:2])) == Status.OK, "nothing remains of the earlier transactions"


def test_ranges_are_checked_against_many_writes() -> None:
    assert checked(transaction([], [*RANGES[:4], *KEYS, *RANGES[4:8]])) == Status.OK
    assert checked(transaction([], [RANGES[0], *KEYS, do(Opcode.PUT, b"x00")])) == Status.WRITTEN_TWICE
    for steps in ([*KEYS, *RANGES], [*RANGES, *KEYS]):
        assert checked(transaction([], steps)) == Status.OK
