"""The read set and write set of one attempt at a Redis transaction.

A key handler is synchronous code that sees the keys at one revision, plus its own buffered writes. Nothing takes effect
until `optimistic_txn` commits the buffer. A handler may therefore run several times, and must have no other side
effects.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import NamedTuple

from fastkv._core.codes import MAX_KEY_BYTES
from fastkv.api.redis.limits import LimitExceeded
from fastkv.api.redis.replies import CommandError
from fastkv.wire.client import Record
from fastkv.wire.transactions import ABSOLUTE_FLAG, LAST_DEADLINE_MS, LONGEST_TTL_MS, TTL_FLAG

TOO_LONG = "ERR string exceeds maximum allowed size (proto-max-bulk-len)"


class KeysNotLoaded(Exception):
    """The handler needs keys that are not loaded. `OptimisticTxnRunner` reads them and calls the handler again."""

    def __init__(self, keys: Iterable[bytes]) -> None:
        super().__init__()
        self.keys = tuple(keys)


class WatchedKeyChanged(Exception):
    """A watched key no longer has the required revision."""


class StorageLimitError(CommandError):
    """A key or value that Redis would accept exceeds fastkv's limits. Aborts a script, or a write's transaction."""


class Value(NamedTuple):
    """The value of a key, with its expiry."""

    data: bytes
    lease: int = 0
    """The expiry as encoded in requests: 0 for none, a lease ID, or the result of `encode_ttl` or `encode_deadline`."""


def encode_ttl(ttl_ms: int, now_ms: int) -> int:
    """Encode a TTL as a lease value. The leader counts it from its own time, so the key never expires early."""
    return TTL_FLAG | ttl_ms if ttl_ms <= LONGEST_TTL_MS else encode_deadline(now_ms + ttl_ms)


def encode_deadline(deadline_ms: int) -> int:
    """Encode a deadline, in milliseconds since the Unix epoch, as a lease value. It is capped at the year 9999."""
    return TTL_FLAG | ABSOLUTE_FLAG | min(deadline_ms, LAST_DEADLINE_MS)


def check_key(key: bytes) -> None:
    """Raise StorageLimitError if the key's length is invalid."""
    if not 1 <= len(key) <= MAX_KEY_BYTES:
        raise StorageLimitError(f"ERR key length must be 1 to {MAX_KEY_BYTES} bytes, got {len(key)}")


class TxnBuffer:
    """The buffer of one attempt. `found` holds the loaded records, with None for keys that do not exist."""

    def __init__(
        self,
        found: Mapping[bytes, Record | None],
        now_ms: int,
        value_limit_bytes: int,
        write_limit_bytes: int = 32 << 20,
    ) -> None:
        self.now_ms = now_ms
        """The cluster time."""
        self.value_limit_bytes = value_limit_bytes
        self.read_revisions: dict[bytes, int] = {}
        """The mod revision of each key that was read, or 0 if it does not exist."""
        self.not_deleted: dict[bytes, int] = {}
        """Keys that must not have been deleted after the given revision."""
        self.changes: dict[bytes, Value | None] = {}
        """The buffered writes. None is a deletion."""
        self.expired: set[bytes] = set()
        """The keys in `changes` that have expired but that the log has not deleted yet."""
        self.written_bytes = 0
        """The total size of the keys and values in `changes`."""
        self._write_limit_bytes = write_limit_bytes
        self._found = found
        self._guarded = False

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
        keys = list(keys)
        missing = [key for key in keys if key not in self.changes and key not in self._found and key]
        if missing:
            for key in missing:
                check_key(key)
            raise KeysNotLoaded(missing)
        return [self._read(key) if key else None for key in keys]       # the empty key never exists

    def _read(self, key: bytes) -> Value | None:
        if key in self.changes:
            return self.changes[key]
        record = self._found[key]
        self.read_revisions[key] = record.mod_revision if record else 0
        if record is None:
            return None
        if record.lease & TTL_FLAG and record.lease ^ TTL_FLAG <= self.now_ms:
            self.expired.add(key)
            self.changes[key] = None        # delete it, so that no later read by any client returns it
            return None
        return Value(record.value, record.lease | ABSOLUTE_FLAG if record.lease & TTL_FLAG else record.lease)

    def require(self, revisions: Mapping[bytes, int]) -> None:
        """Raise WatchedKeyChanged if one of these keys no longer has the given mod revision."""
        self.get_many(revisions)
        for key, revision in revisions.items():
            if key in self.changes or self.read_revisions[key] != revision:
                raise WatchedKeyChanged

    def deadline_ms(self, value: Value) -> int | None:
        """Return the value's own deadline, or None if it has none or is attached to a lease."""
        if not value.lease & TTL_FLAG:
            return None
        if value.lease & ABSOLUTE_FLAG:
            return value.lease ^ (TTL_FLAG | ABSOLUTE_FLAG)
        return self.now_ms + (value.lease ^ TTL_FLAG)

    def put(self, key: bytes, data: bytes, lease: int = 0) -> None:
        """Buffer a write. Passing the previous `Value.lease` keeps the deadline to the millisecond."""
        self.put_all({key: Value(data, lease)})

    def put_all(self, values: Mapping[bytes, Value]) -> None:
        """Buffer several writes, or none if one exceeds a limit."""
        written_bytes = self.written_bytes
        for key, value in values.items():
            check_key(key)
            if len(value.data) > self.value_limit_bytes:
                raise StorageLimitError(TOO_LONG)
            written_bytes += len(key) + len(value.data) - self._written_to(key)
        if written_bytes > self._write_limit_bytes:
            raise LimitExceeded(f"ERR the transaction would write more than {self._write_limit_bytes} bytes; split it")
        self.changes.update(values)
        self.written_bytes = written_bytes

    def _written_to(self, key: bytes) -> int:
        value = self.changes.get(key)
        return 0 if value is None else len(key) + len(value.data)

    def delete(self, key: bytes) -> bool:
        """Buffer a deletion. Return False if the key does not exist."""
        exists = self.get(key) is not None
        if exists:
            self.written_bytes -= self._written_to(key)
            self.changes[key] = None
        return exists
