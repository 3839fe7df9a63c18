"""Transactions: what has to be true, what is done then, and what came of it."""

from __future__ import annotations

import warnings
from collections.abc import Callable, Coroutine, Generator
from operator import index
from types import TracebackType
from typing import Any, Generic, Literal, NoReturn, Self, SupportsIndex, TypeVar

from fastkv.client.marshalling import item_of, key_bytes, text_bytes
from fastkv.client.results import Item, Text
from fastkv.codec import CompareTarget, Opcode, Relation, Status, prefix_end
from fastkv.errors import ProtocolError, WrittenTwice
from fastkv.wire.client import ScanRequest, decode_record, decode_scan_page, encode_append_argument
from fastkv.wire.counter import HIGH, LOW, decode_number, encode_number
from fastkv.wire.transactions import (
    TTL_FLAG,
    Compare,
    Step,
    StepResult,
    decode_outcome,
    encode_transaction,
    get_step,
    scan_step,
    transaction_step,
    write_step,
)

T = TypeVar("T")

Comparison = Literal["=", "!=", "<", ">"]
_RELATIONS: dict[str, Relation] = {
    "=": Relation.EQUAL, "!=": Relation.NOT_EQUAL, "<": Relation.LESS, ">": Relation.GREATER,
}  # fmt: skip


def lease_field(ttl: float | None, lease: SupportsIndex | None) -> int | None:
    """What a write says of when its key ends; None if it stays. ValueError for both at once."""
    if ttl is not None and lease is not None:
        raise ValueError("specify either ttl or lease, not both")
    if ttl is not None:
        return TTL_FLAG | ttl_to_ms(ttl)
    return None if lease is None else lease_id(lease) or None


def lease_id(lease: SupportsIndex) -> int:
    """The number of a lease. ValueError if it cannot be one."""
    number = index(lease)
    if not 0 <= number < TTL_FLAG:
        raise ValueError(f"invalid lease ID {number}: use an ID that `grant` returned")
    return number


def ttl_to_ms(ttl: float) -> int:
    """A time to live as the wire has it: whole milliseconds, at least one. ValueError if it cannot be one."""
    if not 0 < ttl < 1e10:
        raise ValueError(f"ttl must be greater than 0 and less than 1e10 seconds, got {ttl}")
    return max(1, round(ttl * 1000))


class Deferred(Generic[T]):
    """What a step of a transaction will have answered: `result`, once the transaction is committed."""

    def __init__(self, read: Callable[[StepResult], T]) -> None:
        self._read = read
        self._results: list[T] = []

    @property
    def result(self) -> T:
        """The answer. RuntimeError if the step was not done, or not yet."""
        if not self._results:
            raise RuntimeError("this step has no result: its transaction is not committed, or took the other branch")
        return self._results[0]

    def settle(self, result: StepResult) -> T:
        """Take what the cluster has answered."""
        self._results = [self._read(result)]
        return self._results[0]

    def __await__(self) -> Generator[None, None, NoReturn]:
        raise TypeError("a transaction step cannot be awaited: all steps run together at the end of the block")


class Steps:
    """What is done, in order; each step sees those before. Each returns a `Deferred` of its result."""

    def __init__(self) -> None:
        self._steps: list[Step] = []
        self._deferred: list[Deferred[Any]] = []
        self._written: set[bytes] = set()
        self._done = False

    def _add(self, step: Step, read: Callable[[StepResult], T]) -> Deferred[T]:
        if self._done:
            raise RuntimeError("this transaction is already committed: create a new one")
        deferred = Deferred(read)
        self._steps.append(step)
        self._deferred.append(deferred)
        return deferred

    def _write(
        self,
        opcode: int,
        key: Text,
        argument: bytes,
        read: Callable[[StepResult], T],
        ttl: float | None = None,
        lease: SupportsIndex | None = None,
    ) -> Deferred[T]:
        encoded = key_bytes(key)
        step = write_step(opcode, encoded, argument, lease_field(ttl, lease))
        if encoded in self._written:
            raise WrittenTwice(f"duplicate write of key {encoded!r}: a transaction may write a key only once")
        deferred = self._add(step, read)
        self._written.add(encoded)
        return deferred

    def put(
        self, key: Text, value: Text, *, ttl: float | None = None, lease: SupportsIndex | None = None
    ) -> Deferred[None]:
        """Store a value. The result is None."""
        return self._write(Opcode.PUT, key, text_bytes(value, "a value"), lambda result: None, ttl, lease)

    def delete(self, key: Text) -> Deferred[bool]:
        """Delete a key. The result is whether it existed."""
        return self._write(Opcode.DELETE, key, b"", lambda result: result.status == Status.OK)

    def delete_prefix(self, prefix: Text) -> Deferred[int]:
        """Delete the keys that begin with `prefix`. The result is how many there were.

        An empty prefix deletes every key and issues a UserWarning; `delete_all` does so without the warning.
        """
        warn_if_empty(prefix)
        return self._delete_prefix(prefix)

    def delete_all(self) -> Deferred[int]:
        """Delete every key. The result is how many there were."""
        return self._delete_prefix(b"")

    def _delete_prefix(self, prefix: Text) -> Deferred[int]:
        first, last = prefix_range(prefix)
        step = write_step(Opcode.DELETE_RANGE, first, last)
        return self._add(step, lambda result: int.from_bytes(result.answer, "little"))

    def incr(
        self, key: Text, by: int = 1, *, ttl: float | None = None, lease: SupportsIndex | None = None
    ) -> Deferred[int]:
        """Add to a whole number. The result is the sum."""
        increment = encode_increment(by)
        return self._write(Opcode.INCR, key, increment, lambda result: decode_number(result.answer), ttl, lease)

    def append(
        self, key: Text, value: Text, *, ttl: float | None = None, lease: SupportsIndex | None = None
    ) -> Deferred[int]:
        """Append to a value. The result is how many bytes it has then."""
        addition = encode_append_argument(text_bytes(value, "a value"))
        return self._write(Opcode.APPEND_VALUE, key, addition, lambda result: decode_number(result.answer), ttl, lease)

    def get_and_set(
        self, key: Text, value: Text, *, ttl: float | None = None, lease: SupportsIndex | None = None
    ) -> Deferred[Item]:
        """Store a value. The result is the item that it replaces."""
        return self._write(Opcode.GET_AND_SET, key, text_bytes(value, "a value"), _item_reader(key), ttl, lease)

    def get_and_delete(self, key: Text) -> Deferred[Item]:
        """Delete a key. The result is the item that there was."""
        return self._write(Opcode.GET_AND_DELETE, key, b"", _item_reader(key))

    def get(self, key: Text) -> Deferred[Item]:
        """Read a key. The result is an `Item`."""
        return self._add(get_step(key_bytes(key)), _item_reader(key))

    def scan(
        self,
        prefix: Text = b"",
        *,
        start: Text | None = None,
        end: Text | None = None,
        limit: int = 0,
        reverse: bool = False,
        keys_only: bool = False,
    ) -> Deferred[list[Item]]:
        """Read the first keys that begin with `prefix`, or lie in [`start`, `end`). The result is a list of items."""
        if prefix and not (start is None and end is None):
            raise ValueError("a scan takes either a prefix or start and end, not both")
        first = key_bytes(prefix if start is None else start, bound=True)
        last = prefix_end(first) if start is None and end is None else key_bytes(end or b"", bound=True)
        request = ScanRequest(first, last, limit, reverse=reverse, keys_only=keys_only)

        def read(result: StepResult) -> list[Item]:
            items = decode_scan_page(result.answer).items
            return [item_of(key, record, with_value=not keys_only) for key, record in items]

        return self._add(scan_step(request), read)

    def transaction(self, within: Transaction) -> Deferred[tuple[bool, list[Any]]]:
        """Do another transaction within this one. The result is whether its requirements held, and its results."""
        step = transaction_step(within._compares, within._steps, within.otherwise._steps)
        return self._add(step, lambda result: within._read(result.answer))

    def _set_results(self, results: list[StepResult]) -> list[Any]:
        if len(self._deferred) != len(results):
            raise ProtocolError(f"invalid transaction response: {len(results)} results for {len(self._deferred)} steps")
        return [deferred.settle(result) for deferred, result in zip(self._deferred, results, strict=True)]


class Transaction(Steps):
    """Everything at one revision, or nothing. `otherwise` has what is done if something that is required is not so.

    Without `otherwise`, a transaction whose requirements do not hold raises PreconditionFailed when it is committed.
    """

    def __init__(self) -> None:
        super().__init__()
        self._compares: list[Compare] = []
        self.otherwise = Steps()
        self.succeeded: bool | None = None
        """Whether all that was required was so; None until it is committed."""
        self.revision = 0
        """The cluster's revision after it was committed."""
        self.results: list[Any] = []
        """What came of each step that was done, in order."""

    def require(
        self,
        key: Text | None = None,
        op: Comparison = "=",
        *,
        prefix: Text | None = None,
        revision: int | None = None,
        value: Text | None = None,
        exists: bool | None = None,
        version: int | None = None,
        create_revision: int | None = None,
        lease: int | None = None,
    ) -> None:
        """The key has to be at this revision, have this value or version, or exist; all of those that are given.

        With `op`, it has to have another one than this, or a smaller or greater one. With `prefix`, every key that
        begins so. Of a key that does not exist all numbers are 0, and nothing that is required of its value holds.
        """
        if (key is None) == (prefix is None):
            raise ValueError("require() takes exactly one of key and prefix")
        if op not in _RELATIONS:
            raise ValueError(f"op must be one of {', '.join(_RELATIONS)}, got {op!r}")
        relation = _RELATIONS[op]
        wanted: list[tuple[CompareTarget, Relation, bytes | int]] = []
        if value is not None:
            wanted.append((CompareTarget.VALUE_OF, relation, text_bytes(value, "a value")))
        if exists is not None:
            if relation != Relation.EQUAL:
                raise ValueError("exists supports only op '=': use exists=True or exists=False")
            wanted.append((CompareTarget.VERSION_OF, Relation.GREATER if exists else Relation.EQUAL, 0))
        numbers = {
            CompareTarget.MOD_REVISION_OF: revision, CompareTarget.VERSION_OF: version,
            CompareTarget.CREATE_REVISION_OF: create_revision, CompareTarget.LEASE_OF: lease,
        }  # fmt: skip
        for what, number in numbers.items():
            if number is not None:
                if not 0 <= number < 1 << 64:
                    raise ValueError(f"a revision, version or lease must be from 0 to 2**64 - 1, got {number}")
                wanted.append((what, relation, number))
        if not wanted:
            raise ValueError("require() needs one of revision, value, exists, version, create_revision or lease")
        first, last = prefix_range(prefix) if key is None and prefix is not None else (key_bytes(key or b""), None)
        for each in wanted:
            self.compare(Compare(first, *each, last))

    def compare(self, compare: Compare) -> None:
        """Require anything else that the protocol can say."""
        if self._done:
            raise RuntimeError("this transaction is already committed: create a new one")
        self._compares.append(compare)

    @property
    def decides(self) -> bool:
        """Whether something is done if the requirements do not hold."""
        return bool(self.otherwise._steps)

    @property
    def reads_only(self) -> bool:
        """Whether it changes nothing, whatever is so: then it may be carried out twice."""
        return all(step.opcode in (Opcode.GET, Opcode.SCAN) for step in (*self._steps, *self.otherwise._steps))

    def encode(self) -> bytes:
        """The argument of TXN. RuntimeError if it was done already."""
        if self._done:
            raise RuntimeError(f"this transaction is already committed at revision {self.revision}: create a new one")
        return encode_transaction(self._compares, self._steps, self.otherwise._steps)

    def _read(self, answer: bytes) -> tuple[bool, list[Any]]:
        outcome = decode_outcome(answer)
        self.succeeded = outcome.succeeded
        self.results = (self if outcome.succeeded else self.otherwise)._set_results(outcome.results)
        return outcome.succeeded, self.results

    def done(self, revision: int) -> None:
        """It was carried out: nothing can be added, and it cannot be committed again."""
        self.revision = revision
        self._done = self.otherwise._done = True

    def committed(self, revision: int, answer: bytes) -> None:
        """Take what the cluster has answered. ProtocolError if that is no answer to this transaction."""
        try:
            self._read(answer)
        except ValueError as error:
            raise ProtocolError(f"invalid transaction response from the server: {error}") from None
        self.revision = revision
        if self.succeeded or self.decides:
            self.done(revision)


class AsyncTransaction(Transaction):
    """A transaction that is committed at the end of its `async with` block, unless that ends with an error."""

    def __init__(self, commit: Callable[[Transaction], Coroutine[Any, Any, Transaction]]) -> None:
        super().__init__()
        self._commit = commit

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if error is None:
            await self._commit(self)

    def __enter__(self) -> NoReturn:
        raise TypeError("this transaction belongs to an AsyncClient: use `async with`")

    def __exit__(self, *error: object) -> None:
        """There is only for Python to call `__enter__`, which explains."""


def prefix_range(prefix: Text) -> tuple[bytes, bytes]:
    """The first key that may begin with a prefix, and the end of those that do; empty where there is none."""
    first = key_bytes(prefix, bound=True)
    return first or b"\0", prefix_end(first)


def warn_if_empty(prefix: Text) -> bool:
    """Warn the caller of `delete_prefix` about an empty prefix, which is often an unset variable. Return True if so."""
    if text_bytes(prefix, "a prefix"):
        return False
    # Not a DeprecationWarning, which Python hides by default.
    message = "delete_prefix() with an empty prefix deletes every key; call delete_all() if that is intended"
    warnings.warn(message, UserWarning, stacklevel=3)
    return True


def encode_increment(by: int) -> bytes:
    """What INCR adds. ValueError if it has more than 64 bits."""
    if not LOW <= by <= HIGH:
        raise ValueError(f"`by` must be a signed 64-bit integer, got {by}")
    return encode_number(by)


def _item_reader(key: Text) -> Callable[[StepResult], Item]:
    encoded = key_bytes(key)
    return lambda result: item_of(encoded, decode_record(result.answer)) if result.answer else Item(encoded, None)
