"""What operations do to a key, as one would write it down to explain it: the twin of `fastkv._core.operations`."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from fastkv._core.codes import Kind, Status
from fastkv.wire.counter import HIGH, LOW, parse_counter


class Change(NamedTuple):
    """What becomes of the key, and what is answered."""

    status: int = Status.OK
    changes: bool = True
    value: bytes | None = None
    """The key's value from now on; None where there is no key any more."""
    payload: bytes = b""
    returns_prev: bool = False
    """Whether the payload is the record that there was."""

    def payload_for(self, prev: bytes) -> bytes:
        """The payload, where the key's record was `prev`; empty if there was none."""
        return prev if self.returns_prev else self.payload


def put(value: bytes | None, argument: bytes) -> Change:
    return Change(value=argument)


def delete(value: bytes | None, argument: bytes) -> Change:
    return Change() if value is not None else Change(Status.KEY_NOT_FOUND, changes=False)


def incr(value: bytes | None, argument: bytes) -> Change:
    stored = 0 if value is None else parse_counter(value)
    total = None if stored is None else stored + int.from_bytes(argument, "little", signed=True)
    if total is None or not LOW <= total <= HIGH:
        return Change(Status.NOT_A_NUMBER, changes=False)
    return Change(value=b"%d" % total, payload=total.to_bytes(8, "little", signed=True))


def append(value: bytes | None, argument: bytes) -> Change:
    longest, longer = int.from_bytes(argument[:4], "little"), (value or b"") + argument[4:]
    if len(longer) > longest:
        return Change(Status.VALUE_TOO_LARGE, changes=False)
    return Change(value=longer, payload=len(longer).to_bytes(8, "little"))


def completed(kind: int, argument: bytes, value_limit_bytes: int) -> bytes:
    """The argument as it stands in the log: the node that takes a request fills in what is its own to say."""
    if kind != Kind.ENTRY_APPEND:
        return argument
    return value_limit_bytes.to_bytes(4, "little") + argument[4:]


def get_and_set(value: bytes | None, argument: bytes) -> Change:
    return Change(value=argument, returns_prev=True)


def get_and_delete(value: bytes | None, argument: bytes) -> Change:
    return delete(value, argument)._replace(returns_prev=True)


DECIDE: dict[int, Callable[[bytes | None, bytes], Change]] = {
    Kind.ENTRY_PUT: put,
    Kind.ENTRY_DELETE: delete,
    Kind.ENTRY_INCR: incr,
    Kind.ENTRY_APPEND: append,
    Kind.ENTRY_GET_AND_SET: get_and_set,
    Kind.ENTRY_GET_AND_DELETE: get_and_delete,
}
KEEPS_LEASE = {Kind.ENTRY_INCR, Kind.ENTRY_APPEND}
"""Of a key that is there, these change the value and nothing else."""
