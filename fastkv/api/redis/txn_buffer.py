"""The read set and write set of one attempt at a Redis transaction.

A key handler is synchronous code that sees the keys at one revision, plus its own buffered writes. Nothing takes effect
until `optimistic_txn` commits the buffer. A handler may therefore run several times, and must have no other side
effects.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import NamedTuple

from fastkv._core.codes import MAX_KEY_BYTES
from fastkv.api.redis.limits import LimitExceeded
from fastkv.api.redis.replies import CommandError
from fastkv.service.results import Record
from fastkv.wire.requests import LAST_DEADLINE_MS, LONGEST_TTL_MS, Expiry

TOO_LONG = "ERR string exceeds maximum allowed size (proto-max-bulk-len)"

DbKey = tuple[int, bytes]
"""A database and a key in it."""


class KeysNotLoaded(Exception):
    """The handler needs keys that are not loaded. `OptimisticTxnRunner` reads them and calls the handler again."""

    def __init__(self, keys: Iterable[DbKey]) -> None:
        super().__init__()
        self.keys = tuple(keys)


class WatchedKeyChanged(Exception):
    """A watched key no longer has the required revision."""


class StorageLimitError(CommandError):
    """A key or value that Redis would accept exceeds fastkv's limits. Aborts a script, or a write's transaction."""


class Value(NamedTuple):
    """The value of a key, with its expiry."""

    data: bytes
    expiry: Expiry | None = None


def expiry_after(ttl_ms: int, now_ms: int) -> Expiry:
    """Return the expiry for a TTL. The leader counts it from its own time, so the key never expires early."""
    return Expiry(ttl_ms=ttl_ms) if ttl_ms <= LONGEST_TTL_MS else expiry_at(now_ms + ttl_ms)


def expiry_at(deadline_ms: int) -> Expiry:
    """Return the expiry for a deadline in milliseconds since the Unix epoch. It is capped at the year 9999."""
    return Expiry(deadline_ms=min(deadline_ms, LAST_DEADLINE_MS))


def check_key(key: bytes) -> None:
    """Raise StorageLimitError if the key's length is invalid."""
    if not 1 <= len(key) <= MAX_KEY_BYTES:
        raise StorageLimitError(f"ERR key length must be 1 to {MAX_KEY_BYTES} bytes, got {len(key)}")


class TxnBuffer:
    """The buffer of one attempt. `found` holds the loaded records, with None for keys that do not exist.

    A key that is given as bytes is in database `db`.
    """

    def __init__(
        self,
        found: Mapping[DbKey, Record | None],
        now_ms: int,
        value_limit_bytes: int,
        write_limit_bytes: int = 32 << 20,
        databases: int = 1,
    ) -> None:
        self.db = 0
        self.databases = databases
        """The number of databases."""
        self.now_ms = now_ms
        """The cluster time."""
        self.value_limit_bytes = value_limit_bytes
        self.read_revisions: dict[DbKey, int] = {}
        """The mod revision of each key that was read, or 0 if it does not exist."""
        self.not_deleted: dict[DbKey, int] = {}
        """Keys that must not have been deleted after the given revision."""
        self.changes: dict[DbKey, Value | None] = {}
        """The buffered writes. None is a deletion."""
        self.expired: set[DbKey] = set()
        """The keys in `changes` that have expired but that the log has not deleted yet."""
        self.written_bytes = 0
        """The total size of the keys and values in `changes`."""
        self._write_limit_bytes = write_limit_bytes
        self._found = found
        self._guarded = False

    @contextmanager
    def in_db(self, db: int) -> Iterator[None]:
        """Use another database within the block."""
        before, self.db = self.db, db
        try:
            yield
        finally:
            self.db = before

    @contextmanager
    def rolled_back_if_too_large(self) -> Iterator[None]:
        """Roll back the block's changes if it raises LimitExceeded. Other commands may share this buffer."""
        if self._guarded:       # a script within a transaction: the outer block rolls back both
            yield
            return
        before, self._guarded = (dict(self.changes), self.written_bytes), True
        try:
            yield
        except LimitExceeded:
            self.changes, self.written_bytes = before
            raise
        finally:
            self._guarded = False

    def get(self, key: bytes) -> Value | None:
        """Return the value of a key, including buffered writes."""
        return self.get_many([key])[0]

    def get_many(self, keys: Iterable[bytes]) -> list[Value | None]:
        """Return the values of several keys. Raise KeysNotLoaded with all keys that still have to be read."""
        db = self.db
        return self._get_many([(db, key) for key in keys])

    def _get_many(self, names: Collection[DbKey]) -> list[Value | None]:
        missing = [name for name in names if name not in self.changes and name not in self._found and name[1]]
        if missing:
            for _, key in missing:
                check_key(key)
            raise KeysNotLoaded(missing)
        return [self._read(name) if name[1] else None for name in names]        # the empty key never exists

    def _read(self, name: DbKey) -> Value | None:
        if name in self.changes:
            return self.changes[name]
        record = self._found[name]
        self.read_revisions[name] = record.mod_revision if record else 0
        if record is None:
            return None
        if not record.deadline_ms:
            return Value(record.value, Expiry(lease_id=record.lease_id) if record.lease_id else None)
        if record.deadline_ms <= self.now_ms:
            self.expired.add(name)
            self.changes[name] = None       # delete it, so that no later read by any client returns it
            return None
        return Value(record.value, Expiry(deadline_ms=record.deadline_ms))

    def require(self, revisions: Mapping[DbKey, int]) -> None:
        """Raise WatchedKeyChanged if one of these keys no longer has the given mod revision."""
        self._get_many(revisions)
        for name, revision in revisions.items():
            if name in self.changes or self.read_revisions[name] != revision:
                raise WatchedKeyChanged

    def deadline_ms(self, value: Value) -> int | None:
        """Return the value's own deadline, or None if it has none or is attached to a lease."""
        if value.expiry is None or value.expiry.lease_id:
            return None
        return value.expiry.deadline_ms or self.now_ms + value.expiry.ttl_ms

    def check_length(self, nbytes: int) -> None:
        """Raise StorageLimitError if a value of this length cannot be stored. Call it before building the value."""
        if nbytes > self.value_limit_bytes:
            raise StorageLimitError(TOO_LONG)

    def put(self, key: bytes, data: bytes, expiry: Expiry | None = None) -> None:
        """Buffer a write. Passing the previous `Value.expiry` keeps the deadline to the millisecond."""
        self.put_all({key: Value(data, expiry)})

    def put_all(self, values: Mapping[bytes, Value]) -> None:
        """Buffer several writes, or none if one exceeds a limit."""
        written_bytes = self.written_bytes
        for key, value in values.items():
            check_key(key)
            self.check_length(len(value.data))
            written_bytes += len(key) + len(value.data) - self._written_to(key)
        if written_bytes > self._write_limit_bytes:
            raise LimitExceeded(f"ERR the transaction would write more than {self._write_limit_bytes} bytes; split it")
        for key, value in values.items():
            self.changes[self.db, key] = value
        self.written_bytes = written_bytes

    def _written_to(self, key: bytes) -> int:
        value = self.changes.get((self.db, key))
        return 0 if value is None else len(key) + len(value.data)

    def delete(self, key: bytes) -> bool:
        """Buffer a deletion. Return False if the key does not exist."""
        exists = self.get(key) is not None
        if exists:
            self.written_bytes -= self._written_to(key)
            self.changes[self.db, key] = None
        return exists
