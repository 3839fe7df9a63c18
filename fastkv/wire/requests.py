"""The typed form of every request, and its encoding. `service/requests/key_value.py` executes these requests.

A request has the same form on its own and as a step of a transaction. `db` is its database: None means that of the
enclosing transaction or, without one, database 0. An empty `end` means no upper bound.
"""

import io
from collections.abc import Generator, Sequence
from dataclasses import dataclass
from itertools import chain

from fastkv.codec import TXN_ETCD_RULES, CommandFlag, Consistency, LeaseOp, Opcode
from fastkv.wire import transactions
from fastkv.wire.client import ScanRequest, encode_append_argument
from fastkv.wire.counter import encode_number
from fastkv.wire.transactions import ABSOLUTE_FLAG, TTL_FLAG, encode_lease_argument
from fastkv.wire.transactions import LAST_DEADLINE_MS as LAST_DEADLINE_MS
from fastkv.wire.transactions import LONGEST_TTL_MS as LONGEST_TTL_MS
from fastkv.wire.transactions import Compare as Compare
from fastkv.wire.watches import ALL_CAUSES

type Incremental[T] = Generator[None, None, T]
"""Work that yields after each small step, so that a server can spread it over event-loop iterations."""

MAX_LEASE_ID = TTL_FLAG - 1

# Plain integers, because each IntEnum member costs a lookup.
_PUT, _GET_AND_SET = int(Opcode.PUT), int(Opcode.GET_AND_SET)
_DELETE, _GET_AND_DELETE = int(Opcode.DELETE), int(Opcode.GET_AND_DELETE)
_LINEARIZABLE = int(Consistency.LINEARIZABLE)
_KEEP_VALUE, _KEEP_LEASE = int(CommandFlag.KEEP_VALUE), int(CommandFlag.KEEP_LEASE)
_REPLACE_TYPE = int(CommandFlag.REPLACE_TYPE)


@dataclass(slots=True)
class Expiry:
    """When a written key expires. Exactly one field is set."""

    lease_id: int = 0
    ttl_ms: int = 0
    deadline_ms: int = 0
    """In Unix milliseconds of cluster time."""


@dataclass(slots=True)
class Get:
    """Reads a key. A step of a transaction has neither `consistency` nor `revision`."""

    key: bytes
    consistency: int = _LINEARIZABLE
    revision: int | None = None
    """The revision of a historical read, or None for the current state."""
    db: int | None = None


@dataclass(slots=True)
class Range:
    """Reads one page of [start, end). A step of a transaction has no `cursor`, `consistency` or `revision`."""

    start: bytes = b""
    end: bytes = b""
    limit: int = 0
    """The maximum number of keys. Here and in `limit_bytes`, 0 selects the node's limit."""
    limit_bytes: int = 0
    reverse: bool = False
    keys_only: bool = False
    cursor: bytes = b""
    """The cursor of the previous page, whose view this page continues."""
    consistency: int = _LINEARIZABLE
    revision: int | None = None
    db: int | None = None


@dataclass(slots=True)
class Put:
    """Stores a value. Without `expiry`, the key no longer expires. `with_prev` returns the previous record."""

    key: bytes
    value: bytes
    expiry: Expiry | None = None
    with_prev: bool = False
    db: int | None = None
    keep_value: bool = False
    """Whether the key keeps its value; `value` must be empty. A missing key fails with KEY_REQUIRED."""
    keep_lease: bool = False
    """Whether the key keeps its lease or deadline; `expiry` must be None. A missing key fails with KEY_REQUIRED."""
    replace_type: bool = False
    """Whether a key of another type becomes a string, instead of failing with WRONG_TYPE. Excludes `with_prev`."""


@dataclass(slots=True)
class Delete:
    """Deletes a key. `with_prev` returns its record."""

    key: bytes
    with_prev: bool = False
    db: int | None = None


@dataclass(slots=True)
class DeleteRange:
    """Deletes the keys in [start, end) at one revision."""

    start: bytes
    end: bytes
    db: int | None = None


@dataclass(slots=True)
class Increment:
    """Adds to a counter. Without `expiry`, the key keeps its own."""

    key: bytes
    by: int
    expiry: Expiry | None = None
    db: int | None = None


@dataclass(slots=True)
class Append:
    """Appends to a value. Without `expiry`, the key keeps its own."""

    key: bytes
    value: bytes
    expiry: Expiry | None = None
    db: int | None = None


@dataclass(slots=True)
class Txn:
    """Executes `then` if all comparisons hold, and `otherwise` if not, at one revision."""

    compares: Sequence[Compare] = ()
    then: Sequence[Step] = ()
    otherwise: Sequence[Step] = ()
    db: int | None = None
    etcd_rules: bool = False
    """Whether etcd's rules apply (docs/protocol.md). The outermost transaction decides for those nested in it."""


@dataclass(slots=True)
class GrantLease:
    """Creates a lease. Leases belong to the cluster, not to a database."""

    ttl_ms: int
    lease_id: int = 0
    """The ID, up to MAX_LEASE_ID, or 0 to let the cluster choose. An ID that is in use fails with LEASE_EXISTS."""
    is_pausable: bool = False
    """Whether outages of the cluster do not count against the TTL."""


@dataclass(slots=True)
class KeepLeaseAlive:
    """Restarts the TTL of a lease."""

    lease_id: int
    is_pausable: bool = False
    """Whether the lease becomes pausable, if it is not yet."""


@dataclass(slots=True)
class RevokeLease:
    """Ends a lease, and deletes its keys in all databases."""

    lease_id: int


@dataclass(slots=True)
class Watch:
    """Watches the key `start` or, with `end`, the keys in [start, end)."""

    start: bytes
    end: bytes | None = None
    after: int | None = None
    """The revision after which changes are delivered, or None for the current revision."""
    with_prev: bool = False
    causes: int = ALL_CAUSES
    """The selected changes: one bit for each `Cause`."""
    db: int | None = None
    notifications: int = 0
    """If not 0, the watch gets `Events.notifications` instead of changes: one bit for each selected `KeyEvent`."""


Write = Put | Delete | DeleteRange | Increment | Append
LeaseWrite = GrantLease | KeepLeaseAlive | RevokeLease
Step = Get | Range | Write | Txn


def complete[T](work: Incremental[T]) -> T:
    """Run incremental work without pausing, and return its result."""
    try:
        while True:
            next(work)
    except StopIteration as finished:
        result: T = finished.value
        return result


def encode_write(request: Write) -> tuple[int, bytes, bytes, int | None]:
    """Return the opcode, key, argument and lease field of a write."""
    if isinstance(request, Put):
        return _GET_AND_SET if request.with_prev else _PUT, request.key, request.value, _lease_field(request.expiry)
    if isinstance(request, Delete):
        return _GET_AND_DELETE if request.with_prev else _DELETE, request.key, b"", None
    if isinstance(request, DeleteRange):
        return Opcode.DELETE_RANGE, request.start, request.end, None
    if isinstance(request, Increment):
        return Opcode.INCR, request.key, encode_number(request.by), _lease_field(request.expiry)
    return Opcode.APPEND_VALUE, request.key, encode_append_argument(request.value), _lease_field(request.expiry)


def write_flags(request: Write) -> int:
    """Return the `CommandFlag` bits of a write that `encode_write` does not imply."""
    if isinstance(request, Put):
        keeps = (_KEEP_VALUE if request.keep_value else 0) | (_KEEP_LEASE if request.keep_lease else 0)
        return keeps | (_REPLACE_TYPE if request.replace_type else 0)
    return 0


def _lease_field(expiry: Expiry | None) -> int | None:
    if expiry is None:
        return None
    if expiry.deadline_ms:
        return TTL_FLAG | ABSOLUTE_FLAG | expiry.deadline_ms
    return expiry.lease_id or TTL_FLAG | expiry.ttl_ms


def encode_lease_write(request: LeaseWrite) -> bytes:
    """Return the argument of LEASE."""
    if isinstance(request, GrantLease):
        grant = LeaseOp.GRANT_WITH_ID if request.lease_id else LeaseOp.GRANT
        return encode_lease_argument(grant, request.lease_id, request.ttl_ms, is_pausable=request.is_pausable)
    if isinstance(request, KeepLeaseAlive):
        return encode_lease_argument(LeaseOp.KEEP_ALIVE, request.lease_id, is_pausable=request.is_pausable)
    return encode_lease_argument(LeaseOp.REVOKE, request.lease_id)


def scan_request(request: Range) -> ScanRequest:
    """Return the body of SCAN, whose database is in the frame header."""
    return ScanRequest(
        request.start, request.end, request.limit, request.limit_bytes, request.reverse, request.keys_only,
        request.cursor, request.consistency, request.revision,
    )  # fmt: skip


def encode_txn(txn: Txn, enclosing_db: int = 0, *, nested: bool = False) -> Incremental[bytes]:
    """Return the argument of TXN, yielding after each comparison and step.

    The transaction's own database is never named in a step.
    """
    db = enclosing_db if txn.db is None else txn.db
    flags = TXN_ETCD_RULES if txn.etcd_rules and not nested else 0
    encoded = io.BytesIO()
    encoded.write(transactions.encode_outline(len(txn.compares), len(txn.then), len(txn.otherwise), flags=flags))
    for compare in txn.compares:
        encoded.write((compare._replace(db=None) if compare.db == db else compare).encode())
        yield
    for step in chain(txn.then, txn.otherwise):
        if isinstance(step, Txn):
            opcode, body, _ = transactions.write_step(Opcode.TXN, b"", (yield from encode_txn(step, db, nested=True)))
        elif isinstance(step, Get):
            opcode, body, _ = transactions.get_step(step.key)
        elif isinstance(step, Range):
            opcode, body, _ = transactions.scan_step(scan_request(step))
        else:
            opcode, body, _ = transactions.write_step(*encode_write(step), write_flags(step))
        encoded.write(transactions.Step(opcode, body, None if step.db == db else step.db).encode())
        yield
    return encoded.getvalue()
