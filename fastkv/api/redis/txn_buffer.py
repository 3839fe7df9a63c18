"""What commands about keys see and change: the keys as of one revision, and on top what was done to them since.

A function on a `TxnBuffer` is plain code that reads and writes at once. Nothing of it is real before `attempts` has made
one transaction of it, so the function may run several times, and must do nothing else.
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
    """The function needs keys that were not read yet. `attempts` reads them, and calls it again."""

    def __init__(self, keys: Iterable[bytes]) -> None:
        super().__init__()
        self.keys = tuple(keys)


class WatchedKeyChanged(Exception):
    """A key that had to have a certain revision has another one."""


class StorageLimitError(CommandError):
    """A key or a value that Redis would accept exceeds fastkv's limits. A write of it aborts its transaction."""


class Value(NamedTuple):
    """What a key holds."""

    data: bytes
    lease: int = 0
    """When it ends, as requests say it: 0 for never, the id of a lease, or what `encode_ttl` and `encode_deadline` make."""


def encode_ttl(ttl_ms: int, now_ms: int) -> int:
    """The lease of a key that ends so long from now. The leader counts it from its own now: so it is never early."""
    return TTL_FLAG | ttl_ms if ttl_ms <= LONGEST_TTL_MS else encode_deadline(now_ms + ttl_ms)


def encode_deadline(deadline_ms: int) -> int:
    """The lease of a key that ends at a time: milliseconds since 1970. Beyond the year 9999 it ends with that."""
    return TTL_FLAG | ABSOLUTE_FLAG | min(deadline_ms, LAST_DEADLINE_MS)


def check_key(key: bytes) -> None:
    """Refused if no key can be called so."""
    if not 1 <= len(key) <= MAX_KEY_BYTES:
        raise StorageLimitError(f"ERR key length must be 1 to {MAX_KEY_BYTES} bytes, got {len(key)}")


class TxnBuffer:
    """One attempt. `found` has the records that were read, None for keys that are not there."""

    def __init__(
        self,
        found: Mapping[bytes, Record | None],
        now_ms: int,
        value_limit_bytes: int,
        write_limit_bytes: int = 32 << 20,
    ) -> None:
        self.now_ms = now_ms
        """The cluster's time."""
        self.value_limit_bytes = value_limit_bytes
        self.read_revisions: dict[bytes, int] = {}
        """The mod revisions of the keys that were looked at, 0 for those that are not there."""
        self.not_deleted: dict[bytes, int] = {}
        """Keys that must not have been deleted behind a revision."""
        self.changes: dict[bytes, Value | None] = {}
        """What becomes of keys; None for those that are deleted."""
        self.expired: set[bytes] = set()
        """The keys among them whose time had come, and that the log had not ended yet."""
        self.written_bytes = 0
        """The keys and values that `changes` stores."""
        self._write_limit_bytes = write_limit_bytes
        self._found = found
        self._guarded = False

    @contextmanager
    def rolled_back_if_too_large(self) -> Iterator[None]:
        """Undo the changes made in the block if it raises LimitExceeded. Other commands may share this keyspace."""
        if self._guarded:       # a script within a transaction: the outer block undoes both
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
        """What a key holds now, behind all that was done before."""
        return self.get_many([key])[0]

    def get_many(self, keys: Iterable[bytes]) -> list[Value | None]:
        """What several keys hold; all that are missing are read together."""
        keys = list(keys)
        missing = [key for key in keys if key not in self.changes and key not in self._found]
        if missing:
            for key in missing:
                check_key(key)
            raise KeysNotLoaded(missing)
        return [self._read(key) for key in keys]

    def _read(self, key: bytes) -> Value | None:
        if key in self.changes:
            return self.changes[key]
        record = self._found[key]
        self.read_revisions[key] = record.mod_revision if record else 0
        if record is None:
            return None
        if record.lease & TTL_FLAG and record.lease ^ TTL_FLAG <= self.now_ms:
            self.expired.add(key)
            self.changes[key] = None        # for everybody: what one has seen gone, no later read shows
            return None
        return Value(record.value, record.lease | ABSOLUTE_FLAG if record.lease & TTL_FLAG else record.lease)

    def require(self, revisions: Mapping[bytes, int]) -> None:
        """Changed if one of these keys has another mod revision now."""
        self.get_many(revisions)
        for key, revision in revisions.items():
            if key in self.changes or self.read_revisions[key] != revision:
                raise WatchedKeyChanged

    def deadline_ms(self, value: Value) -> int | None:
        """When a value ends by its own deadline. None if it has none, or shares a lease."""
        if not value.lease & TTL_FLAG:
            return None
        if value.lease & ABSOLUTE_FLAG:
            return value.lease ^ (TTL_FLAG | ABSOLUTE_FLAG)
        return self.now_ms + (value.lease ^ TTL_FLAG)

    def put(self, key: bytes, data: bytes, lease: int = 0) -> None:
        """Store a value. `lease` as in `Value`: that of the former value keeps its deadline to the millisecond."""
        self.put_all({key: Value(data, lease)})

    def put_all(self, values: Mapping[bytes, Value]) -> None:
        """Store several values, or none if one is refused."""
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
        """Delete a key. False if there was none."""
        exists = self.get(key) is not None
        if exists:
            self.written_bytes -= self._written_to(key)
            self.changes[key] = None
        return exists
