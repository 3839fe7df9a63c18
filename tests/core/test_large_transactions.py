"""Transactions with thousands of steps, as Redis pipelines produce."""

from __future__ import annotations

from fastkv._core.codes import Opcode, Status
from tests.core.test_transactions import do, transaction
from tests.core.test_txn_codec import checked


def test_a_transaction_writes_thousands_of_keys_but_not_beside_ranges() -> None:
    keys = [do(Opcode.PUT, b"%d" % number) for number in range(25_000)]
    assert checked(transaction([], keys)) == Status.OK
    assert checked(transaction([], [*keys[:-1], keys[0]])) == Status.WRITTEN_TWICE
    ranges = [do(Opcode.DELETE_RANGE, b"x", b"y")]
    assert checked(transaction([], [*keys[:1023], *ranges])) == Status.OK
    for some in ([*keys[:1024], *ranges], [*ranges, *keys[:1024]]):
        assert checked(transaction([], some)) == Status.TRANSACTION_TOO_LARGE
