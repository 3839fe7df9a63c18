"""`KeyValueService`: executes typed requests (`wire/requests.py`) and delivers typed results (`results.py`).

Each method calls `done` exactly once on the event loop, with the result or a `Failure`, and may do so before it
returns. No future or task is created: at tens of thousands of requests per second, they would cost more than the
request itself. Requests work on any node, and are submitted in the order of the calls.

A read fails with NO_LEADER, TIMEOUT, OVERLOADED or SHUTTING_DOWN, and a historical read also with COMPACTED or
FUTURE_REVISION. A write fails with NO_LEADER, OVERLOADED, NO_SPACE or SHUTTING_DOWN, or with OUTCOME_UNKNOWN if it may
have been applied. Any request can be invalid or denied; a database must be below `limits.databases`.
"""

from collections.abc import Callable
from typing import Final

from fastkv._core.codes import FrameFlag, Opcode, Status
from fastkv.node.requests.watches import WatchFilter
from fastkv.service.access.principal import UNRESTRICTED, Caller
from fastkv.service.requests.encoded import Deliver, EncodedService
from fastkv.service.requests.results import (
    Events,
    Failure,
    GetResult,
    Leases,
    LeaseWithKeys,
    Page,
    Staleness,
    TxnResult,
    WriteResult,
    decode_record,
    decode_write,
)
from fastkv.service.requests.scans import ScanService
from fastkv.wire.client import STALE_PREFIX_BYTES, decode_stale_prefix, encode_scan_request
from fastkv.wire.requests import (
    Get,
    Incremental,
    LeaseWrite,
    Range,
    Txn,
    Watch,
    Write,
    complete,
    encode_lease_write,
    encode_txn,
    encode_write,
    scan_request,
    write_flags,
)
from fastkv.wire.watches import decode_leases

# Plain integers, because each IntEnum member costs a lookup and a slow comparison.
_OK: Final = int(Status.OK)
_KEY_NOT_FOUND: Final = int(Status.KEY_NOT_FOUND)
_CREATED: Final = int(FrameFlag.CREATED)
_STALE: Final = int(FrameFlag.STALE)
_ONE_SHARD: Final = int(FrameFlag.ONE_SHARD)
_RESULT_DROPPED: Final = int(FrameFlag.RESULT_DROPPED)


class KeyValueService:
    """The keys, leases and watches of a node. `once` is an idempotency key: a retry gets the first result."""

    def __init__(self, node: EncodedService, scans: ScanService) -> None:
        self._encoded, self._scans = node, scans

    def get(self, caller: Caller, request: Get, done: Callable[[GetResult | Failure], None]) -> None:
        """Read one key. A missing key is not a failure."""

        def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
            if status != _OK and status != _KEY_NOT_FOUND:
                done(Failure(status, payload, revision))
                return
            staleness = None
            if flags & _STALE:
                staleness = Staleness(*decode_stale_prefix(payload))
                payload = payload[STALE_PREFIX_BYTES:]
            done(GetResult(decode_record(payload) if status == _OK else None, staleness))

        if request.revision is None:
            self._encoded.read(caller, request.key, request.consistency, deliver, request.db or 0)
        else:
            self._encoded.read_as_of(caller, request.key, request.revision, deliver, request.db or 0)

    def range(
        self, caller: Caller, request: Range, done: Callable[[Page | Failure], None], *, in_turn: bool = False
    ) -> None:
        """Read one page of a range, as `ScanService.scan` does."""

        def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
            done(Page(payload) if status == _OK else Failure(status, payload, revision))

        self._scans.scan(caller, encode_scan_request(scan_request(request)), deliver, request.db or 0, in_turn=in_turn)

    def write(
        self,
        caller: Caller,
        request: Write,
        done: Callable[[WriteResult | Failure], None],
        *,
        if_revision: int | None = None,
        once: tuple[int, int] | None = None,
    ) -> None:
        """Submit a write. Deleting a missing key is not a failure.

        With `if_revision`, it fails with PRECONDITION_FAILED unless the key has that mod revision (0: does not exist).
        """
        opcode, key, argument, lease = encode_write(request)
        deliver = _write_deliver(request, done)
        self._encoded.write(
            caller, opcode, key, argument, deliver, compare=if_revision, lease=lease, once=once, db=request.db or 0,
            flags=write_flags(request),
        )  # fmt: skip

    def transact(
        self, caller: Caller, txn: Txn, done: Callable[[TxnResult | Failure], None], once: tuple[int, int] | None = None
    ) -> None:
        """Execute a transaction. One that only reads bypasses the log."""
        complete(self.transact_incrementally(caller, txn, done, once))

    def transact_incrementally(
        self, caller: Caller, txn: Txn, done: Callable[[TxnResult | Failure], None], once: tuple[int, int] | None = None
    ) -> Incremental[None]:
        """Execute as `transact` does, yielding after each step. The transaction is submitted after the last one."""

        def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
            if status == _OK:
                done(TxnResult(txn, revision, payload, bool(flags & _RESULT_DROPPED)))
            else:
                done(Failure(status, payload, revision))

        argument = yield from encode_txn(txn)
        self._encoded.write(caller, Opcode.TXN, b"", argument, deliver, once=once, db=txn.db or 0)

    def write_lease(
        self,
        caller: Caller,
        request: LeaseWrite,
        done: Callable[[WriteResult | Failure], None],
        once: tuple[int, int] | None = None,
    ) -> None:
        """Grant, keep alive or revoke a lease."""
        deliver = _write_deliver(request, done)
        self._encoded.write(caller, Opcode.LEASE, b"", encode_lease_write(request), deliver, once=once)

    def compact(self, caller: Caller, revision: int, done: Callable[[WriteResult | Failure], None]) -> None:
        """Raise the compaction revision, which only the etcd API honours. The result has the current revision.

        Fails with COMPACTED unless `revision` is above the compaction revision, and with FUTURE_REVISION if it is above
        the current one. The caller needs write permission on all keys of database 0.
        """
        argument = max(0, revision).to_bytes(8, "little")
        self._encoded.write(caller, Opcode.COMPACT, b"", argument, _revision_deliver(done))

    def advance_revision(self, if_revision: int, done: Callable[[WriteResult | Failure], None]) -> None:
        """Increment the revision without changing a key, if it is still `if_revision`. Otherwise do nothing.

        The result has the revision afterwards, which this node may not have applied yet; see `confirm`.
        """
        argument = if_revision.to_bytes(8, "little")
        self._encoded.write(UNRESTRICTED, Opcode.ADVANCE_REVISION, b"", argument, _revision_deliver(done))

    def lease(
        self, caller: Caller, lease_id: int, done: Callable[[LeaseWithKeys | Failure], None], db: int = 0, *,
        with_keys: bool = True,
    ) -> None:  # fmt: skip
        """Read a lease, and optionally its keys in database `db`."""

        def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
            if status == _OK:
                found = decode_leases(payload)
                done(LeaseWithKeys(found.leases[0], found.keys))
            else:
                done(Failure(status, payload, revision))

        if lease_id:
            self._encoded.leases(caller, lease_id, deliver, db, with_keys=with_keys)
        else:       # the node would list all leases
            done(Failure(Status.LEASE_NOT_FOUND))

    def leases(self, caller: Caller, done: Callable[[Leases | Failure], None]) -> None:
        """Read all leases."""

        def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
            done(Leases(payload) if status == _OK else Failure(status, payload, revision))

        self._encoded.leases(caller, 0, deliver)

    def watch(
        self, caller: Caller, request: Watch, notify: Callable[[Events | Failure], None], unread: Callable[[], int]
    ) -> Callable[[], None]:
        """Start a watch, and return a function that cancels it. `unread()` returns the client's buffered bytes.

        `notify` first receives the starting revision without events, and then all changes in order. A failure ends the
        watch: COMPACTED, FUTURE_REVISION, TOO_MANY_WATCHES, WATCH_ENDED (resume on any node), or an error of a read.
        """

        def on_events(status: int, revision: int, events: bytes) -> None:
            notify(Events(revision, events) if status == _OK else Failure(status, events, revision))

        watch_filter = WatchFilter(request.start, request.end, request.with_prev, request.causes, request.notifications)
        return self._encoded.watch(caller, watch_filter, request.after, on_events, unread, request.db or 0)

    def confirm(self, done: Callable[[Failure | None], None]) -> None:
        """Deliver None once this node has applied all previously acknowledged writes."""
        self._encoded.confirm(_confirm_deliver(done))

    def confirm_permissions(self, done: Callable[[Failure | None], None]) -> None:
        """Deliver None once this node has applied every acknowledged change of users, roles and tokens."""
        self._encoded.confirm_permissions(_confirm_deliver(done))


def _write_deliver(request: Write | LeaseWrite, done: Callable[[WriteResult | Failure], None]) -> Deliver:
    def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
        if status in (_OK, _KEY_NOT_FOUND):
            result = decode_write(request, status, bool(flags & _CREATED), revision, payload)
            result.dropped = bool(flags & _RESULT_DROPPED)
            result.is_partial = bool(flags & _ONE_SHARD)
            done(result)
        else:
            done(Failure(status, payload, revision))

    return deliver


def _revision_deliver(done: Callable[[WriteResult | Failure], None]) -> Deliver:
    def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
        done(WriteResult(revision) if status == _OK else Failure(status, payload, revision))

    return deliver


def _confirm_deliver(done: Callable[[Failure | None], None]) -> Deliver:
    def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
        done(None if status == _OK else Failure(status, payload, revision))

    return deliver
