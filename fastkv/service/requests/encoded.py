"""`EncodedService`: a node's requests and results in the encoding of the binary protocol, which the log also stores.

The binary API passes these bytes through. Every other API uses `KeyValueService`, which is built on this class.
`db` selects the database of a request, and must be below `limits.databases`.
"""

import logging
from collections.abc import Callable, Iterator, Sequence
from heapq import merge
from io import BytesIO
from itertools import groupby, islice
from operator import itemgetter

from fastkv._core.codes import Status
from fastkv._core.frontend.denials import action_denied, read_denied
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.replies import CallbackSink, Outbox, status_message
from fastkv._core.internal_key import split_key
from fastkv._core.state.apply import Table
from fastkv._core.state.leases import LISTED_LEASE, Leases
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.requests.reads import ReadPath
from fastkv.node.requests.watches import Watch, WatchCallback, WatchFilter, WatchRegistry
from fastkv.service.access.principal import READ_EVERYTHING, Caller
from fastkv.service.requests.slices import CHUNK_ITEMS, map_in_chunks, run_in_slices
from fastkv.wire.watches import Lease, encode_lease_keys, encode_lease_list, encode_leases_header

log = logging.getLogger(__name__)

Deliver = Callable[[int, int, int, bytes], None]
"""`deliver(status, flags, revision, payload)` receives the result of a request, exactly once, on the event loop.

`status` is a `Status`, and `flags` are `FrameFlag` bits without RESPONSE. `revision` is the revision of a write's
result, otherwise 0. `payload` is the response body of a read, or a human-readable UTF-8 message if `status` is an
error. `deliver` may be called before the method that received it returns.
"""


class EncodedService:
    """Submits the requests on keys, leases and watches to a node. `scans` has the reads of ranges."""

    def __init__(
        self, ingress: Ingress, outbox: Outbox, reads: ReadPath, watches: WatchRegistry, table: Table,
        time: ClusterTime, is_auth_enabled: Callable[[], bool],
    ) -> None:  # fmt: skip
        self._ingress, self._outbox, self._reads = ingress, outbox, reads
        self._watches, self._table, self._time = watches, table, time
        self._is_auth_enabled = is_auth_enabled
        self._sinks: dict[Caller, CallbackSink] = {}

    def drop_sink(self, caller: Caller) -> None:
        """Drop the sink of a caller that has been revoked."""
        self._sinks.pop(caller, None)

    def sink_of(self, caller: Caller) -> CallbackSink:
        """Return the sink for a caller's results. The node identifies the caller by its sink."""
        sink = self._sinks.get(caller)
        if sink is None:
            sink = self._sinks[caller] = CallbackSink(self._outbox, self._callback_failed, caller)
        return sink

    def _callback_failed(self, error: BaseException) -> None:
        log.error("a response callback raised an exception", exc_info=error)

    def write(
        self,
        caller: Caller,
        operation: int,
        key: bytes,
        argument: bytes,
        deliver: Deliver,
        *,
        compare: int | None = None,
        lease: int | None = None,
        once: tuple[int, int] | None = None,
        db: int = 0,
        flags: int = 0,
    ) -> None:
        """Submit a write operation. Works on any node.

        `operation` is the opcode and `argument` its argument (see `_core/operations.pyx`). Transactions and lease
        operations have an empty key. With `compare`, the write applies only if the key has that mod revision (0 if it
        must not exist). `lease` is a lease ID, or TTL_FLAG plus a TTL in milliseconds. `once` is an idempotency key.
        `flags` has KEEP_VALUE, KEEP_LEASE or REPLACE_TYPE. `deliver` receives one of:

        * OK with the write's revision, the CREATED flag if the key is new, and the operation's result as payload;
        * KEY_NOT_FOUND with the cluster revision, if the operation requires an existing key;
        * PRECONDITION_FAILED with the key's current mod revision, or 0 if it does not exist;
        * NO_LEADER, OVERLOADED, NO_SPACE, SHUTTING_DOWN: definitely not done;
        * OUTCOME_UNKNOWN: the write may or may not have been applied;
        * INVALID_KEY, KEY_TOO_LARGE, VALUE_TOO_LARGE, INVALID_REQUEST, UNSUPPORTED: never attempted.
        """
        sink = self.sink_of(caller)
        self._ingress.submit(
            sink, sink.expect(deliver), operation, key, argument, compare=compare, lease=lease, session=once, db=db,
            flags=flags,
        )  # fmt: skip

    def submit_frame(self, caller: Caller, opcode: int, body: bytes, deliver: Deliver, db: int = 0) -> None:
        """Submit a write that a client has encoded. Deliver as `write` does."""
        sink = self.sink_of(caller)
        self._ingress.submit_frame(sink, sink.expect(deliver), opcode, body, db)

    def read(self, caller: Caller, key: bytes, consistency: int, deliver: Deliver, db: int = 0) -> None:
        """Read one key with the given `Consistency`.

        Deliver OK with the key's record as payload (a 32-byte header, then the value), or KEY_NOT_FOUND. With the STALE
        flag, either payload starts with u64 applied index, u32 age in milliseconds, u32 0. The errors are NO_LEADER,
        TIMEOUT, OVERLOADED, SHUTTING_DOWN, and those for an invalid request.
        """
        sink = self.sink_of(caller)
        self._ingress.get(sink, sink.expect(deliver), key, consistency, db)

    def read_as_of(self, caller: Caller, key: bytes, revision: int, deliver: Deliver, db: int = 0) -> None:
        """Read one key at a revision. Deliver as `read` does, or COMPACTED (oldest revision) or FUTURE_REVISION."""
        sink = self.sink_of(caller)
        self._ingress.get_as_of(sink, sink.expect(deliver), key, revision, db)

    def watch(
        self,
        caller: Caller,
        watch_filter: WatchFilter,
        after: int | None,
        notify: WatchCallback,
        unread: Callable[[], int],
        db: int = 0,
    ) -> Callable[[], None]:
        """Watch for changes after revision `after`, or from now on. Return a function that cancels the watch.

        `notify(status, revision, events)` is called first with the starting revision, and then with all changes up to a
        revision; see `fastkv.node.requests.watches`. Any status other than OK ends the watch: COMPACTED with the oldest
        valid `after`, FUTURE_REVISION, TOO_MANY_WATCHES, WATCH_ENDED with the revision to resume after (on any node),
        or the reason why the node cannot serve. With PERMISSION_DENIED, `events` is the error message. `unread()`
        returns how many bytes are still buffered for the client.
        """
        if db >= self._ingress.databases:
            notify(Status.INVALID_DATABASE, 0, b"")
            return lambda: None
        watch: Watch | None = None
        ended = False
        keys = watch_filter.start, watch_filter.start + b"\0" if watch_filter.end is None else watch_filter.end
        if not caller.may_read(*keys, db):
            notify(Status.PERMISSION_DENIED, 0, read_denied(caller, *keys, db))
            return lambda: None

        def begin() -> None:
            nonlocal watch
            if ended:
                return
            if caller.may_read(*keys, db):        # its permissions may have changed meanwhile
                watch = self._watches.open(watch_filter.in_db(db), after, notify, unread)
            else:
                notify(Status.PERMISSION_DENIED, 0, read_denied(caller, *keys, db))

        def end() -> None:
            nonlocal ended, watch
            ended = True
            if watch is not None:
                self._watches.cancel(watch)
                watch = None        # `notify` refers to this function, and that cycle would delay freeing both

        def fail(status: int) -> None:
            if not ended:
                notify(status, 0, b"")

        # Without a read round, a lagging node could start before changes that the caller has seen.
        self._add_checked_read(caller, begin, fail)
        return end

    def _add_checked_read(self, caller: Caller, serve: Callable[[], None], fail: Callable[[int], None]) -> None:
        """Queue a read task that checks the caller's grants itself. Repeat it if a permission change rejects it."""

        def refused(status: int) -> None:
            # A caller without grants may predate authentication, and must be admitted again.
            if status == Status.OVERLOADED and caller.grants is not None:
                self._add_checked_read(caller, serve, fail)
            else:
                fail(status)

        if refusal := self._ingress.refuse_reads:
            fail(refusal)
        else:
            self._ingress.add_read_task(serve, refused)

    def leases(self, caller: Caller, lease_id: int, deliver: Deliver, db: int = 0, *, with_keys: bool = True) -> None:
        """Read all leases (`lease_id` 0), or one lease with its keys. The payload of OK is a LEASES response body."""

        def serve() -> None:
            leases, now_ms = self._table.leases, self._time.now_ms
            unix_ms = now_ms + leases.offset_ms
            if not lease_id:
                run_in_slices(_deliver_leases(leases, now_ms, deliver), first_steps=1)
            elif (shown := leases.summarize_lease(lease_id)) is None:
                deliver(Status.LEASE_NOT_FOUND, 0, 0, status_message(Status.LEASE_NOT_FOUND))
            elif caller.may_read_everything or caller.owns(leases.owner_of(lease_id)):
                ttl_ms, deadline, count = shown
                described = leases.describe_lease(lease_id) if with_keys else None
                lease = Lease(lease_id, ttl_ms, max(0, deadline - now_ms), count)
                _deliver_lease(caller, db, unix_ms, lease, described[2] if described else [], deliver)
            else:
                text = action_denied(caller, f"inspect lease {lease_id}", f"owning it, or {READ_EVERYTHING}")
                deliver(Status.PERMISSION_DENIED, 0, 0, text)

        if self.reject_invalid_db(db, deliver):
            return
        if lease_id or caller.may_read_everything:
            self.after_read_index(serve, deliver)
        else:
            deliver(Status.PERMISSION_DENIED, 0, 0, action_denied(caller, "list leases", READ_EVERYTHING))

    def confirm(self, deliver: Deliver) -> None:
        """Deliver OK once this node has applied all previously acknowledged writes. The errors are those of `read`."""
        if refusal := self._ingress.refuse_reads:
            deliver(refusal, 0, 0, status_message(refusal))
        else:
            self._reads.confirm(
                lambda: deliver(Status.OK, 0, 0, b""), lambda status: deliver(status, 0, 0, status_message(status))
            )

    def confirm_permissions(self, deliver: Deliver) -> None:
        """Deliver OK once this node has applied every acknowledged change of users, roles and tokens.

        Without `auth.enabled`, OK is delivered immediately. The errors are those of `read`.
        """

        def confirmed(status: int, flags: int, revision: int, payload: bytes) -> None:
            if status == Status.OVERLOADED and not self._ingress.refuse_reads:
                self.confirm(confirmed)         # retry: a permission change rejects the reads in flight
            else:
                deliver(status, flags, revision, payload)

        if self._is_auth_enabled():
            self.confirm(confirmed)
        else:
            deliver(Status.OK, 0, 0, b"")

    def reject_invalid_db(self, db: int, deliver: Deliver) -> bool:
        """Deliver INVALID_DATABASE and return True unless clients may use `db`. For reads that bypass the ingress."""
        if db < self._ingress.databases:
            return False
        deliver(Status.INVALID_DATABASE, 0, 0, status_message(Status.INVALID_DATABASE))
        return True

    def after_read_index(self, serve: Callable[[], None], deliver: Deliver) -> None:
        """Call `serve` once a read round has confirmed this node's state, or deliver the error."""
        if refusal := self._ingress.refuse_reads:
            deliver(refusal, 0, 0, status_message(refusal))
        else:
            self._ingress.add_read_task(serve, lambda status: deliver(status, 0, 0, status_message(status)))


def _deliver_leases(leases: Leases, now_ms: int, deliver: Deliver) -> Iterator[None]:
    """List all leases, and yield between large steps."""
    unix_ms = now_ms + leases.offset_ms
    parts = []
    for packed in leases.pack_leases():
        parts.append(LISTED_LEASE.iter_unpack(packed))
        if len(parts) > 1 or len(packed) > CHUNK_ITEMS * LISTED_LEASE.size:
            yield
    distinct = (next(same) for _, same in groupby(merge(*parts), itemgetter(0)))
    listed = (Lease(one, ttl, max(0, deadline - now_ms), keys) for one, ttl, deadline, keys in distinct)
    out = BytesIO()     # joining the chunks would be one long step
    out.write(encode_leases_header(unix_ms, 0, 0))
    count = 0
    while some := list(islice(listed, CHUNK_ITEMS)):
        out.write(encode_lease_list(some))
        count += len(some)
        if len(some) == CHUNK_ITEMS:
            yield
    out.seek(0)
    out.write(encode_leases_header(unix_ms, count, 0))
    deliver(Status.OK, 0, 0, out.getvalue())


def _deliver_lease(caller: Caller, db: int, unix_ms: int, lease: Lease, keys: list[bytes], deliver: Deliver) -> None:
    """Deliver a lease with those of its internal `keys` that are in a database and that the caller may read."""
    counts = []

    def encoded(some: Sequence[bytes]) -> bytes:
        in_db = (key for its_db, key in map(split_key, some) if its_db == db)
        readable = [key for key in in_db if caller.may_read(key, key + b"\0", db)]
        counts.append(len(readable))
        return encode_lease_keys(readable)

    def finish(chunks: list[bytes]) -> None:
        head = encode_leases_header(unix_ms, 1, sum(counts)) + encode_lease_list([lease])
        deliver(Status.OK, 0, 0, b"".join([head, *chunks]))

    map_in_chunks(keys, encoded, finish)
