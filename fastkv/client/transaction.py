"""Transactions: conditions, steps and their results."""

from collections.abc import Callable, Coroutine, Generator
from operator import index
from types import TracebackType
from typing import Any, Literal, NoReturn, Self, SupportsIndex

from fastkv.client.marshalling import item_of, key_bytes, seconds, text_bytes
from fastkv.client.results import Duration, Item, Text
from fastkv.codec import CommandFlag, CompareTarget, Opcode, Relation, Status, prefix_end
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

Comparison = Literal["=", "!=", "<", ">"]
_RELATIONS: dict[str, Relation] = {
    "=": Relation.EQUAL, "!=": Relation.NOT_EQUAL, "<": Relation.LESS, ">": Relation.GREATER,
}  # fmt: skip


def lease_field(ttl: Duration | None, lease: SupportsIndex | None) -> int | None:
    """Return a write's lease field, or None for no expiry. Raises ValueError if the arguments are invalid."""
    if ttl is not None and lease is not None:
        raise ValueError("specify either ttl or lease, not both")
    if ttl is not None:
        return TTL_FLAG | ttl_to_ms(ttl)
    if lease is None:
        return None
    if not (number := lease_id(lease)):
        raise ValueError("invalid lease ID 0: pass the ID of a lease, or None for a key that never expires")
    return number


def lease_id(lease: SupportsIndex) -> int:
    """Return the ID of a lease. Raises ValueError if it is out of range."""
    number = index(lease)
    if not 0 <= number < TTL_FLAG:
        raise ValueError(f"invalid lease ID {number}: use an ID that `grant` returned")
    return number


def ttl_to_ms(ttl: Duration) -> int:
    """Convert a TTL to milliseconds, at least 1. Raises ValueError if it is out of range."""
    ttl = seconds(ttl)
    if not 0 < ttl < 1e10:
        raise ValueError(f"ttl must be greater than 0 and less than 1e10 seconds, got {ttl}")
    return max(1, round(ttl * 1000))


class Deferred[T]:
    """The future result of a transaction step. Read `result` after the commit; do not await it."""

    def __init__(self, read: Callable[[StepResult], T]) -> None:
        self._read = read
        self._results: list[T] = []

    @property
    def result(self) -> T:
        """The step's result. Raises RuntimeError before the commit, or if the other branch was taken."""
        if not self._results:
            raise RuntimeError("this step has no result: its transaction is not committed, or took the other branch")
        return self._results[0]

    def set_result(self, result: StepResult) -> T:
        """Decode, store and return the step's result. Called by the client."""
        self._results = [self._read(result)]
        return self._results[0]

    def __await__(self) -> Generator[None, None, NoReturn]:
        raise TypeError("a transaction step cannot be awaited: all steps run together at the end of the block")


class Steps:
    """One branch of a transaction. The steps execute in order, and each sees the effects of the earlier ones.

    Each method only records a step and returns a `Deferred`; the cluster's errors are raised by the commit. Each method
    raises `InvalidKey` or `KeyTooLarge` for an invalid key, and RuntimeError if the transaction is already committed.
    """

    def __init__(self) -> None:
        self._steps: list[Step] = []
        self._deferred: list[Deferred[Any]] = []
        self._written: set[bytes] = set()
        self._key = b""     # of any step
        self._done = False

    def _add[T](self, step: Step, read: Callable[[StepResult], T], key: bytes) -> Deferred[T]:
        if self._done:
            raise RuntimeError("this transaction is already committed: create a new one")
        deferred = Deferred(read)
        self._key = self._key or key
        self._steps.append(step)
        self._deferred.append(deferred)
        return deferred

    def _write[T](
        self,
        opcode: int,
        key: Text,
        argument: bytes,
        read: Callable[[StepResult], T],
        ttl: Duration | None = None,
        lease: SupportsIndex | None = None,
        flags: int = 0,
    ) -> Deferred[T]:
        encoded = key_bytes(key)
        step = write_step(opcode, encoded, argument, lease_field(ttl, lease), flags)
        if encoded in self._written:
            raise WrittenTwice(f"duplicate write of key {encoded!r}: a transaction may write a key only once")
        deferred = self._add(step, read, encoded)
        self._written.add(encoded)
        return deferred

    def put(
        self,
        key: Text,
        value: Text,
        *,
        ttl: Duration | None = None,
        lease: SupportsIndex | None = None,
        replace_type: bool = False,
    ) -> Deferred[None]:
        """Add a step that stores a value.

        Args:
            key: The key.
            value: The value.
            ttl: Expire the key after this many seconds.
            lease: Attach the key to this lease. Cannot be combined with `ttl`.
            replace_type: Also replace a JSON document or a Redis collection. Otherwise the commit raises `WrongType`.

        Returns:
            A deferred None.

        Raises:
            WrittenTwice: This branch already writes the key.

        Example:
            t.put("order:31", "1 of 7")
        """
        flags = CommandFlag.REPLACE_TYPE if replace_type else 0
        return self._write(Opcode.PUT, key, text_bytes(value, "a value"), lambda result: None, ttl, lease, flags)

    def delete(self, key: Text) -> Deferred[bool]:
        """Add a step that deletes `key`.

        Returns:
            A deferred bool: whether the key existed.

        Raises:
            WrittenTwice: This branch already writes the key.

        Example:
            existed = t.delete("cart:9")
        """
        return self._write(Opcode.DELETE, key, b"", lambda result: result.status == Status.OK)

    def delete_prefix(self, prefix: Text) -> Deferred[int]:
        """Add a step that deletes all keys with a prefix.

        Args:
            prefix: The key prefix.

        Returns:
            The deferred number of keys deleted.

        Raises:
            ValueError: `prefix` is empty. `delete_all` deletes every key.

        Example:
            count = t.delete_prefix("cart:")
        """
        return self._delete_prefix(check_deleted_prefix(prefix))

    def delete_all(self) -> Deferred[int]:
        """Add a step that deletes every key.

        Returns:
            The deferred number of keys deleted.

        Example:
            count = t.delete_all()
        """
        return self._delete_prefix(b"")

    def _delete_prefix(self, prefix: Text) -> Deferred[int]:
        first, last = prefix_range(prefix)
        step = write_step(Opcode.DELETE_RANGE, first, last)
        return self._add(step, lambda result: int.from_bytes(result.answer, "little"), first)

    def incr(
        self, key: Text, by: int = 1, *, ttl: Duration | None = None, lease: SupportsIndex | None = None
    ) -> Deferred[int]:
        """Add a step that adds to an integer; see `AsyncClient.incr`.

        Args:
            key: The key. A missing key counts as 0.
            by: The amount to add, which may be negative.
            ttl: Expire the key after this many seconds, unless it already has an expiry.
            lease: Attach the key to this lease, unless it already has an expiry. Cannot be combined with `ttl`.

        Returns:
            The deferred new value.

        Raises:
            WrittenTwice: This branch already writes the key.
            ValueError: `by` is not a signed 64-bit integer.

        Example:
            left = t.incr("stock:7", -1)
        """
        increment = encode_increment(by)
        return self._write(Opcode.INCR, key, increment, lambda result: decode_number(result.answer), ttl, lease)

    def append(
        self, key: Text, value: Text, *, ttl: Duration | None = None, lease: SupportsIndex | None = None
    ) -> Deferred[int]:
        """Add a step that appends `value` to the value of `key`. `ttl` and `lease` apply as in `incr`.

        Returns:
            The deferred new length in bytes.

        Raises:
            WrittenTwice: This branch already writes the key.

        Example:
            length = t.append("visitors", "john,")
        """
        addition = encode_append_argument(text_bytes(value, "a value"))
        return self._write(Opcode.APPEND_VALUE, key, addition, lambda result: decode_number(result.answer), ttl, lease)

    def get_and_set(
        self, key: Text, value: Text, *, ttl: Duration | None = None, lease: SupportsIndex | None = None
    ) -> Deferred[Item]:
        """Add a step that stores a value and reads the previous one. `ttl` and `lease` apply as in `put`.

        Returns:
            The deferred previous item, which is false if the key did not exist.

        Raises:
            WrittenTwice: This branch already writes the key.

        Example:
            previous = t.get_and_set("theme", "dark")
        """
        return self._write(Opcode.GET_AND_SET, key, text_bytes(value, "a value"), _item_reader(key), ttl, lease)

    def get_and_delete(self, key: Text) -> Deferred[Item]:
        """Add a step that deletes `key` and reads its last value.

        Returns:
            The deferred deleted item, which is false if the key did not exist.

        Raises:
            WrittenTwice: This branch already writes the key.

        Example:
            ticket = t.get_and_delete("ticket:1")
        """
        return self._write(Opcode.GET_AND_DELETE, key, b"", _item_reader(key))

    def get(self, key: Text) -> Deferred[Item]:
        """Add a step that reads `key`.

        Returns:
            The deferred item, which is false if the key does not exist.

        Example:
            stock = t.get("stock:7")
        """
        return self._add(get_step(key_bytes(key)), _item_reader(key), key_bytes(key))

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
        """Add a step that reads the first keys of a range. There is no pagination.

        Args:
            prefix: Read the keys with this prefix. Cannot be combined with `start` or `end`.
            start: The lower bound, inclusive.
            end: The upper bound, exclusive.
            limit: The maximum number of items, or 0 for the server's default.
            reverse: Read in descending order.
            keys_only: Omit the values.

        Returns:
            The deferred list of items.

        Raises:
            ValueError: `prefix` is combined with `start` or `end`.

        Example:
            newest = t.scan("order:", limit=10, reverse=True)
        """
        if prefix and not (start is None and end is None):
            raise ValueError("a scan takes either a prefix or start and end, not both")
        first = key_bytes(prefix if start is None else start, bound=True)
        last = prefix_end(first) if start is None and end is None else key_bytes(end or b"", bound=True)
        request = ScanRequest(first, last, limit, reverse=reverse, keys_only=keys_only)

        def read(result: StepResult) -> list[Item]:
            items = decode_scan_page(result.answer).items
            return [item_of(key, record, with_value=not keys_only) for key, record in items]

        return self._add(scan_step(request), read, first)

    def transaction(self, within: Transaction) -> Deferred[tuple[bool, list[Any]]]:
        """Add a nested transaction as a step.

        Args:
            within: The nested transaction. Add its conditions and steps before this call.

        Returns:
            A deferred pair: whether its conditions held, and the results of the branch that was taken.

        Example:
            inner = fastkv.Transaction()
            inner.require("owner", exists=False)
            inner.put("owner", "john")
            claimed = t.transaction(inner)
        """
        step = transaction_step(within._compares, within._steps, within.otherwise._steps)
        return self._add(step, lambda result: within._read(result.answer), within._any_key)

    def _set_results(self, results: list[StepResult]) -> list[Any]:
        if len(self._deferred) != len(results):
            raise ProtocolError(f"invalid transaction response: {len(results)} results for {len(self._deferred)} steps")
        return [deferred.set_result(result) for deferred, result in zip(self._deferred, results, strict=True)]


class Transaction(Steps):
    """Conditions and steps that are applied atomically, at one revision.

    If all conditions hold, the transaction's own steps execute. If not, the steps of `otherwise` execute; without any,
    the commit raises PreconditionFailed. Use `kv.txn()`, or create a transaction and pass it to `kv.commit`.

    Example:
        t = fastkv.Transaction()
        t.require("owner", exists=False)
        t.put("owner", "john")
        owner = t.otherwise.get("owner")
        kv.commit(t)
        print("john" if t.succeeded else owner.result.text)
    """

    def __init__(self) -> None:
        super().__init__()
        self._compares: list[Compare] = []
        self.otherwise = Steps()
        self.succeeded: bool | None = None
        """Whether all conditions held; None before the commit."""
        self.revision = 0
        """The cluster's revision after the commit."""
        self.results: list[Any] = []
        """The results of the executed steps, in order."""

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
        """Add a condition for each of the given attributes of a key.

        For a missing key, all numbers are 0 and every condition on the value fails.

        Args:
            key: The key to check.
            op: How the key's attribute must compare with the argument: "=", "!=", "<" or ">".
            prefix: Check every key with this prefix, instead of `key`.
            revision: Compare the revision of the key's last write.
            value: Compare the value, as bytes.
            exists: Whether the key must exist. `op` must be "=".
            version: Compare the number of writes since the key was created.
            create_revision: Compare the revision at which the key was created.
            lease: Compare the lease ID.

        Raises:
            ValueError: An argument is invalid, no attribute is given, or not exactly one of `key` and `prefix` is.
            RuntimeError: The transaction is already committed.

        Example:
            t.require("stock:7", revision=item.revision)
            t.require(prefix="order:7/", exists=False)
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
        """Add a protocol-level comparison that `require` cannot express. Raises RuntimeError after the commit."""
        if self._done:
            raise RuntimeError("this transaction is already committed: create a new one")
        self._compares.append(compare)

    @property
    def _any_key(self) -> bytes:
        """A key that selects the shard; empty if there is none."""
        return self._compares[0].key if self._compares else self._key or self.otherwise._key

    @property
    def decides(self) -> bool:
        """Whether the transaction has `otherwise` steps."""
        return bool(self.otherwise._steps)

    @property
    def reads_only(self) -> bool:
        """Whether both branches only read, so that the transaction is safe to execute twice."""
        return all(step.opcode in (Opcode.GET, Opcode.SCAN) for step in (*self._steps, *self.otherwise._steps))

    def encode(self) -> bytes:
        """Return the argument of TXN. Raises RuntimeError if the transaction is already committed."""
        if self._done:
            raise RuntimeError(f"this transaction is already committed at revision {self.revision}: create a new one")
        return encode_transaction(self._compares, self._steps, self.otherwise._steps)

    def _read(self, answer: bytes) -> tuple[bool, list[Any]]:
        outcome = decode_outcome(answer)
        self.succeeded = outcome.succeeded
        self.results = (self if outcome.succeeded else self.otherwise)._set_results(outcome.results)
        return outcome.succeeded, self.results

    def done(self, revision: int) -> None:
        """Mark the transaction as committed, so that it cannot be extended or committed again. Called by the client."""
        self.revision = revision
        self._done = self.otherwise._done = True

    def committed(self, revision: int, answer: bytes) -> None:
        """Store the cluster's response. Called by the client. Raises ProtocolError if it does not match the steps."""
        try:
            self._read(answer)
        except ValueError as error:
            raise ProtocolError(f"invalid transaction response from the server: {error}") from None
        self.revision = revision
        if self.succeeded or self.decides:
            self.done(revision)


class AsyncTransaction(Transaction):
    """A transaction that is committed at the end of its `async with` block, unless the block raises."""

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
        """Do nothing. Python calls `__enter__`, which explains the mistake, only if this method exists."""


def prefix_range(prefix: Text) -> tuple[bytes, bytes]:
    """Return the range [start, end) of the keys with a prefix. An empty end means no upper bound."""
    first = key_bytes(prefix, bound=True)
    return first or b"\0", prefix_end(first)


def check_deleted_prefix(prefix: Text) -> Text:
    """Return the argument of `delete_prefix`. Raises ValueError if it is empty, as an unset variable often is."""
    if not text_bytes(prefix, "a prefix"):
        raise ValueError("the prefix is empty, and would match every key: call delete_all() if that is intended")
    return prefix


def encode_increment(by: int) -> bytes:
    """Encode the argument of INCR. Raises ValueError if it is not a signed 64-bit integer."""
    if not LOW <= by <= HIGH:
        raise ValueError(f"`by` must be a signed 64-bit integer, got {by}")
    return encode_number(by)


def _item_reader(key: Text) -> Callable[[StepResult], Item]:
    encoded = key_bytes(key)
    return lambda result: item_of(encoded, decode_record(result.answer)) if result.answer else Item(encoded, None)
