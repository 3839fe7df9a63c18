"""Reference implementation of `fastkv._core.operations`: the effect of each operation on a key."""

from collections.abc import Callable
from typing import NamedTuple

from fastkv._core.codes import Kind, Status
from fastkv.wire.counter import HIGH, LOW, parse_counter


class Change(NamedTuple):
    """The new state of the key, and the response."""

    status: int = Status.OK
    changes: bool = True
    value: bytes | None = None
    """The key's new value; None if the key is deleted."""
    payload: bytes = b""
    returns_prev: bool = False
    """Whether the payload is the previous record."""

    def payload_for(self, prev: bytes) -> bytes:
        """Return the payload, given the key's previous record `prev`, which is empty if there was none."""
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
    """Return the argument as stored in the log: the receiving node fills in its value limit."""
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
"""These operations keep the lease or TTL of an existing key."""
NEEDS_STRING = {Kind.ENTRY_INCR, Kind.ENTRY_APPEND, Kind.ENTRY_GET_AND_SET, Kind.ENTRY_GET_AND_DELETE}
"""These operations fail with WRONG_TYPE on a key of another type."""
