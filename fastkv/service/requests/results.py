"""The typed results of the requests in `wire/requests.py`, and their decoding.

A result that can be large (`Page`, `TxnResult`, `Events`, `Leases`) keeps its encoded form and decodes each item when
it is iterated, so that an API can spread the work over several event-loop iterations.
"""

import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from fastkv._core.codes import Status
from fastkv._core.state.changes.history import Cause
from fastkv.codec.items import PAGE, ROW
from fastkv.codec.record import RECORD_HEADER, TTL_FLAG
from fastkv.wire.client import decode_scan_head
from fastkv.wire.requests import Delete, Get, LeaseWrite, Put, Range, Txn, Write
from fastkv.wire.transactions import has_succeeded, locate_results
from fastkv.wire.watches import Lease as Lease
from fastkv.wire.watches import decode_leases_at, lease_count_of

TYPE_NAMES: Final = ("string", "list", "hash", "set", "zset", "stream", "json")
"""The name of each `KeyType`, as in Redis."""

_OK: Final = int(Status.OK)
_HEADER_BYTES: Final = 32
_VERSION_BITS: Final = 56
_VERSION_MASK: Final = (1 << 56) - 1
_STEP_PAGE: Final = struct.Struct("<QII")
"""Revision, number of items, total. A step has no cursor."""
_EVENT: Final = struct.Struct("<BBHIIIQ")
"""Cause, database, key length, record length, previous record length, 0, revision."""


@dataclass(slots=True)
class Failure:
    """The error of a request. Nothing was changed, unless `status` is OUTCOME_UNKNOWN."""

    status: int
    message: bytes = b""
    """Human-readable UTF-8; empty if the status explains the error."""
    revision: int = 0
    """For PRECONDITION_FAILED, the key's mod revision; for COMPACTED and FUTURE_REVISION, the nearest revision that is
    available; for WATCH_ENDED, the revision to resume after.
    """


@dataclass(slots=True)
class Record:
    """A key's value, revisions and expiry."""

    value: bytes
    """Empty if `type` is not a string, or if only keys were requested."""
    mod_revision: int
    create_revision: int
    version: int
    lease_id: int = 0
    deadline_ms: int = 0
    """The key's own deadline in Unix milliseconds of cluster time, or 0."""
    type: int = 0
    """A `KeyType`; 0 for a string."""

    @property
    def has_value(self) -> bool:
        """Whether it is a string or a JSON document, and not a collection."""
        return not self.type or TYPE_NAMES[self.type] == "json"


@dataclass(slots=True)
class Staleness:
    """The state that served a stale read."""

    applied_index: int
    age_ms: int


@dataclass(slots=True)
class GetResult:
    """The result of `Get`. `record` is None if the key does not exist."""

    record: Record | None
    staleness: Staleness | None = None
    revision: int = 0
    """The revision that a step of a transaction with `etcd_rules` has read; otherwise 0."""


@dataclass(slots=True)
class WriteResult:
    """The result of a write to keys or to a lease."""

    revision: int
    created: bool = False
    number: int = 0
    """The number of deleted keys (`Delete`, `DeleteRange`), the counter (`Increment`), the value's length (`Append`),
    the lease ID (`GrantLease`), or the TTL in milliseconds (`KeepLeaseAlive`).
    """
    prev: Record | None = None
    dropped: bool = False
    """Whether this is a retry of an applied write whose `prev` is no longer available."""
    is_partial: bool = False
    """Whether other shards may have keys in the range of a `DeleteRange` too."""


class Page:
    """The result of `Range`: iterates over (key, record). An empty `cursor` marks the last page.

    In a transaction with `etcd_rules`, `total` is the number of keys in the whole range. Otherwise it is 0.
    """

    __slots__ = ("count", "cursor", "encoded", "revision", "total")

    def __init__(self, encoded: bytes, is_step: bool = False) -> None:
        self.encoded = encoded
        if is_step:
            self.revision, self.count, self.total = _STEP_PAGE.unpack_from(encoded)
            self.cursor = b""
        else:
            self.revision, self.count, self.cursor = decode_scan_head(encoded)
            self.total = 0

    def __iter__(self) -> Iterator[tuple[bytes, Record]]:
        encoded, at = self.encoded, PAGE.size + len(self.cursor)
        for _ in range(self.count):
            key_bytes, value_bytes = ROW.unpack_from(encoded, at)
            header_at = at + ROW.size
            key_at = header_at + _HEADER_BYTES
            value_at = key_at + key_bytes
            at = value_at + value_bytes
            yield encoded[key_at:value_at], _record(encoded, header_at, encoded[value_at:at])


class TxnResult:
    """The result of `Txn`: iterates over the results of the executed steps, in order.

    With `etcd_rules`, each result has the revision after its own step, which is lower until a step changes a key.
    """

    __slots__ = ("_encoded", "_end", "_etcd_rules", "_start", "_txn", "dropped", "revision", "succeeded")

    def __init__(self, txn: Txn, revision: int, encoded: bytes, dropped: bool = False) -> None:
        self._txn = txn
        self._etcd_rules = txn.etcd_rules
        self._encoded = encoded
        self._start = 0
        self._end = len(encoded)
        self.revision = revision
        self.succeeded = has_succeeded(encoded)
        self.dropped = dropped
        """Whether this is a retry of an applied transaction, of which only `revision` is still available."""

    @property
    def nbytes(self) -> int:
        """The size of the encoded results."""
        return self._end - self._start

    def __iter__(self) -> Iterator[StepResult]:
        steps = self._txn.then if self.succeeded else self._txn.otherwise
        results = locate_results(self._encoded, self._start, self._end)
        for step, (status, flags, own_revision, start, end) in zip(steps, results, strict=True):
            revision = own_revision if self._etcd_rules else self.revision
            if isinstance(step, Txn):
                yield self._nested(step, revision, start, end)
                continue
            answer = self._encoded[start:end]
            if isinstance(step, Get):
                yield GetResult(decode_record(answer), None, revision if self._etcd_rules else 0)
            elif isinstance(step, Range):
                yield Page(answer, is_step=True)
            else:
                yield decode_write(step, status, bool(flags & 1), revision, answer)

    def _nested(self, txn: Txn, revision: int, start: int, end: int) -> TxnResult:
        """Return a result that shares this one's bytes. Otherwise each level would keep a copy."""
        nested = TxnResult(txn, revision, self._encoded[start : start + 1])
        nested._etcd_rules = self._etcd_rules
        nested._encoded = self._encoded
        nested._start = start
        nested._end = end
        return nested


StepResult = GetResult | Page | WriteResult | TxnResult


@dataclass(slots=True)
class Event:
    """A change to a key. `record` is None if it was deleted. `prev` is set if it was requested and the key existed."""

    cause: Cause
    revision: int
    db: int
    key: bytes
    record: Record | None
    prev: Record | None


class Events:
    """A watch's changes up to `revision`: iterates over `Event`. Without any (`nbytes` is 0), it reports progress."""

    __slots__ = ("_encoded", "nbytes", "revision")

    def __init__(self, revision: int, encoded: bytes) -> None:
        self._encoded = encoded
        self.revision = revision
        self.nbytes = len(encoded)

    @property
    def identity(self) -> int:
        """Equal for watches that received the same changes, so that an API can encode them once.

        It is unique only while this object is alive.
        """
        return id(self._encoded)

    def __iter__(self) -> Iterator[Event]:
        encoded, at = self._encoded, 0
        while at < len(encoded):
            cause, db, key_bytes, record_bytes, prev_bytes, _, revision = _EVENT.unpack_from(encoded, at)
            key_at = at + _EVENT.size
            prev_at = key_at + key_bytes
            record_at = prev_at + prev_bytes
            at = record_at + record_bytes
            record, prev = decode_record(encoded[record_at:at]), decode_record(encoded[prev_at:record_at])
            yield Event(Cause(cause), revision, db, encoded[key_at:prev_at], record, prev)

    def notifications(self) -> Iterator[tuple[int, int, int, bytes]]:
        """Yield (revision, `KeyEvent`, database, key) for a watch of keyspace notifications."""
        encoded, at = self._encoded, 0
        while at < len(encoded):
            event, db, key_bytes, _, _, _, revision = _EVENT.unpack_from(encoded, at)
            at += _EVENT.size + key_bytes
            yield revision, event, db, encoded[at - key_bytes : at]


class Leases:
    """All leases of the cluster, of which there may be millions."""

    __slots__ = ("_encoded", "count", "nbytes")

    def __init__(self, encoded: bytes) -> None:
        self._encoded = encoded
        self.count = lease_count_of(encoded)
        self.nbytes = len(encoded)

    def at(self, positions: Sequence[int]) -> list[Lease]:
        """Return the leases at these positions, which are below `count`."""
        return decode_leases_at(self._encoded, positions)


@dataclass(slots=True)
class LeaseWithKeys:
    """A lease, and those of its keys in the requested database that the caller may read."""

    lease: Lease
    keys: list[bytes]


def decode_record(encoded: bytes) -> Record | None:
    """Decode a record, or return None for empty bytes."""
    return _record(encoded, 0, encoded[_HEADER_BYTES:]) if encoded else None


def _record(encoded: bytes, at: int, value: bytes) -> Record:
    mod_revision, create_revision, version, lease = RECORD_HEADER.unpack_from(encoded, at)
    lease_id, deadline_ms = (0, lease ^ TTL_FLAG) if lease >= TTL_FLAG else (lease, 0)
    key_type = version >> _VERSION_BITS
    return Record(value, mod_revision, create_revision, version & _VERSION_MASK, lease_id, deadline_ms, key_type)


def decode_write(request: Write | LeaseWrite, status: int, created: bool, revision: int, payload: bytes) -> WriteResult:
    """Decode the result of a write whose status is OK or KEY_NOT_FOUND."""
    if isinstance(request, Put):
        return WriteResult(revision, created, 0, decode_record(payload))
    if isinstance(request, Delete):
        return WriteResult(revision, False, 1, decode_record(payload)) if status == _OK else WriteResult(revision)
    return WriteResult(revision, created, int.from_bytes(payload, "little", signed=True))
