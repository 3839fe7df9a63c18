"""etcd's Watch service, on top of the node's watch registry.

An etcd watch outlives the registry's watches. It remembers the revision up to which it has sent everything, and
attaches to the registry again from there: after its client has read a backlog, or after the registry has closed it.
So a slow client costs no memory beyond its stream's buffer.

etcd's Go client resumes its watches, on any node, if a stream fails with UNAVAILABLE and any text but "no leader". It
resumes after the last event or progress notification, so progress must never fall below a revision that was sent.
Nearly every other error makes Kubernetes list its objects again.
"""

import asyncio
from collections import OrderedDict, deque
from itertools import islice
from typing import Any

from fastkv._core.codes import MAX_KEY_BYTES, Status
from fastkv._core.grpc.call import Call, Code, Handler
from fastkv._core.grpc.events import EventEncoder
from fastkv._core.state.changes.history import Cause
from fastkv.api.etcd import auth, errors
from fastkv.api.etcd.context import Context, PythonHandler
from fastkv.api.etcd.schema import pb
from fastkv.api.memory_costs import REQUEST_BYTES, watch_bytes
from fastkv.node.requests.watches import Watch, WatchFilter
from fastkv.service.requests.results import Failure

TICK_S = 1.0
"""The interval of progress notifications."""
PROGRESS_PER_TICK = 2048
"""If more watches of a node ask for progress notifications, they take turns."""
RETRY_S = 0.01
"""The interval at which a progress request checks whether the stream's watches have caught up."""
RESPONSE_BYTES = 1536 << 10
"""The size at which events are split into several responses."""
REQUESTS_PER_BATCH = 256
MAX_QUEUED_BYTES = 32 << 20
"""Of the requests that wait on all streams."""
REQUEST_OVERHEAD_BYTES = 512
MIN_LEADERLESS_S = 5.0
LEADERLESS_ELECTIONS = 4
"""A stream that requires a leader ends after this many election timeouts without one, or after MIN_LEADERLESS_S."""
MAX_FILTERS = 64
NO_WATCH = -1
"""The watch ID of a refusal, and of progress for all watches of a stream."""

PERMISSION_DENIED = f"rpc error: code = PermissionDenied desc = {errors.PERMISSION_DENIED.text}"
REJECTED = {
    errors.INVALID_TOKEN: f"rpc error: code = Unauthenticated desc = {errors.INVALID_TOKEN.text}",
    errors.USER_EMPTY: f"rpc error: code = InvalidArgument desc = {errors.USER_EMPTY.text}",
}
EMPTY_RANGE = "mvcc: watcher range is empty"
DUPLICATE_ID = "mvcc: duplicate watch ID provided on the WatchStream"
TOO_MANY_FILTERS = f"fastkv: too many filters; a watch may have {MAX_FILTERS}"
TOO_MANY_WATCHES = "fastkv: too many watches on this node; raise limits.watches"


def handlers(context: Context) -> dict[str, Handler]:
    """Return the handlers by method."""
    return {"Watch/Watch": PythonHandler("Watch/Watch", WatchService(context).handle)}


def filter_of(request: Any) -> WatchFilter:
    """Return the filter of a WatchCreateRequest. A bound that is longer than any key is shortened."""
    causes = 0 if pb.FilterType.NOPUT in request.filters else 1 << Cause.CHANGED
    causes |= 0 if pb.FilterType.NODELETE in request.filters else 1 << Cause.DELETED | 1 << Cause.EXPIRED
    start, end = request.key[: MAX_KEY_BYTES + 1] or b"\0", request.range_end[: MAX_KEY_BYTES + 1]
    return WatchFilter(start, b"" if end == b"\0" else end or None, request.prev_kv, causes)


class WatchService:
    """What the watch streams of one node share."""

    def __init__(self, context: Context) -> None:
        config = context.service.config
        self.context = context
        self.encoder = EventEncoder(context.endpoint, RESPONSE_BYTES)
        self.streams: set[WatchStream] = set()
        self.watch_count = 0
        """Unlike the registry's count, this includes the detached watches."""
        self.progress_count = 0
        """The number of watches that ask for progress notifications."""
        self.queued_bytes = 0
        self.leaderless_limit_s = max(MIN_LEADERLESS_S, LEADERLESS_ELECTIONS * config.raft.election_timeout_ms / 1000)
        self._is_ticking = self._is_advancing = False
        context.on_stop.append(self.stop)

    def handle(self, call: Call, request: Any) -> None:
        """Handle one WatchRequest."""
        stream = call.state
        if stream is None:
            stream = call.state = WatchStream(self, call)
            self.streams.add(stream)
            self._schedule_tick()
        stream.enqueue(request)

    def stop(self) -> None:
        """Report progress and end all streams, so that they resume on other nodes from the newest revision."""
        for stream in list(self.streams):
            stream.notify_all_progress()
            stream.call.finish(*errors.STOPPED)

    def advance_revision(self, revision: int) -> None:
        """Move the store past `revision`, whose changes this node lacks. Otherwise no watch could start from a read."""

        def on_result(*_: object) -> None:
            self._is_advancing = False      # after a failure, the client's next attempt tries again

        if not self._is_advancing:
            self._is_advancing = True
            self.context.service.kv.advance_revision(revision, on_result)

    def _schedule_tick(self) -> None:
        if self.streams and not self._is_ticking:
            self._is_ticking = True
            asyncio.get_running_loop().call_later(TICK_S, self._tick, list(self.streams))

    def _tick(self, streams: list[WatchStream]) -> None:
        """Tick a batch of streams, and continue with the others after the event loop has run."""
        count = 0
        while streams and count < REQUESTS_PER_BATCH:
            count += 1 + streams.pop().tick()
        if streams:
            asyncio.get_running_loop().call_soon(self._tick, streams)
            return
        self.encoder.clear()
        self._is_ticking = False
        self._schedule_tick()


class EtcdWatch:
    """One watch of a stream."""

    __slots__ = (
        "attached", "compacted", "filter", "fragment", "id", "id_field", "is_idle", "prev_after", "revision",
        "stream", "was_closed",
    )  # fmt: skip

    def __init__(self, stream: WatchStream, watch_id: int, request: Any, revision: int, prev_after: int) -> None:
        self.prev_after = prev_after
        """The compaction revision when the watch began. As in etcd, its events have no previous values."""
        self.stream, self.id, self.filter = stream, watch_id, filter_of(request)
        self.id_field: bytes = pb.WatchResponse(watch_id=watch_id).SerializeToString()
        self.fragment: bool = request.fragment
        self.revision = revision
        """No event up to this revision is still to be sent. It may be in the future."""
        self.attached: Watch | None = None
        self.is_idle = True
        """Whether no event was sent since its last turn for a progress notification."""
        self.was_closed = False
        """Whether the registry has closed the watch since it last attached."""
        self.compacted = 0
        """The revision up to which the registry has reported the history as compacted for this watch."""

    def on_notification(self, status: int, revision: int, events: bytes) -> None:
        """Handle a notification of the registry. This runs during an iteration, so it must not open a watch."""
        stream = self.stream
        if status != Status.OK:
            if status == Status.WATCH_ENDED:
                self.revision, self.was_closed = max(self.revision, revision), True
            elif status == Status.COMPACTED:
                self.compacted = revision
            stream.detach(self)
            return
        if events:
            call = stream.call
            for before, response in stream.encode(events, self.revision, revision, self.fragment, self.prev_after):
                if before is not None and (call.unsent_bytes() > stream.limit_bytes or call.congested):
                    self.revision = before
                    stream.detach(self)
                    return
                call.send(response + self.id_field)
                self.is_idle = False
        if revision > self.revision:
            self.revision = revision


class WatchStream:
    """One call of Watch. Requests are handled in order, because clients match `created` responses by position."""

    def __init__(self, shared: WatchService, call: Call) -> None:
        self.call = call
        self.encode = shared.encoder.encode
        self.limit_bytes = shared.context.service.config.limits.watch_bytes
        self._shared, self._context, self._service = shared, shared.context, shared.context.service
        self._registry, self._history = self._service.watches, self._service.history
        self._loop = asyncio.get_running_loop()
        self._requests: deque[Any] = deque()
        self._watches: dict[int, EtcdWatch] = {}
        self._detached: set[EtcdWatch] = set()
        self._wanting_progress: OrderedDict[EtcdWatch, None] = OrderedDict()
        """The watch whose turn is next comes first."""
        self._due_turns = 0.0
        self._next_id = 0
        self.memory_bytes = 2 * REQUEST_BYTES
        """The memory of the stream, with its watches and its queued requests."""
        self._progress_revision: int | None = None
        """The revision that the answer to a pending progress request must reach."""
        self._progress_timer: asyncio.TimerHandle | None = None
        self._is_resuming = False
        self._leaderless_s = 0.0
        call.on_close = self._close

    @property
    def _table(self) -> Any:
        return self._context.service.table

    @property
    def _is_blocked(self) -> bool:
        return self.call.unsent_bytes() > self.limit_bytes or self.call.congested

    def _send(self, revision: int | None = None, **fields: Any) -> None:
        self.call.send(pb.WatchResponse(header=self._context.header(revision), **fields).SerializeToString())

    def _interrupt(self, reason: str) -> None:
        """End the stream with an error after which the client resumes its watches."""
        self.call.finish(Code.UNAVAILABLE, f"fastkv: {reason}; resume the watch")

    def _close(self) -> None:
        self._shared.streams.discard(self)
        for watch in list(self._watches.values()):
            self._remove(watch)
        while self._requests:
            self._take_request()
        self._progress_revision = None

    def tick(self) -> int:
        """Do the periodic work, and return the number of watches that it has visited."""
        self._leaderless_s = 0.0 if self._context.endpoint.has_leader else self._leaderless_s + TICK_S
        if self.call.requires_leader and self._leaderless_s > self._shared.leaderless_limit_s:
            self.call.finish(*errors.NO_LEADER)
        if self._detached:      # nothing signals the end of congestion that other streams have caused
            self._resume()
        return 0 if self._is_blocked else self._notify_idle_watches()

    # -- requests ------------------------------------------------------------------------------------------------------

    def enqueue(self, request: Any) -> None:
        """Queue a WatchRequest."""
        nbytes = request.ByteSize() + REQUEST_OVERHEAD_BYTES
        if self._shared.queued_bytes + nbytes > MAX_QUEUED_BYTES:
            self._interrupt("too many watch requests are waiting")
            return
        self._shared.queued_bytes += nbytes
        self.memory_bytes += nbytes
        self._requests.append(request)
        if len(self._requests) == 1:
            self._start_batch()

    def _take_request(self) -> Any:
        request = self._requests.popleft()
        nbytes = request.ByteSize() + REQUEST_OVERHEAD_BYTES
        self._shared.queued_bytes -= nbytes
        self.memory_bytes -= nbytes
        return request

    def _start_batch(self) -> None:
        """Handle the oldest requests, after a read round if they depend on what other nodes have acknowledged."""
        batch = [self._requests[at] for at in range(min(len(self._requests), REQUESTS_PER_BATCH))]
        creates = [request.create_request for request in batch if request.HasField("create_request")]
        needs_revision = any(not create.start_revision or self._context.lacks() for create in creates)
        needs_revision = needs_revision or any(request.HasField("progress_request") for request in batch)
        needs_permissions = bool(creates) and self._service.auth_enabled

        def confirmed(failure: Failure | None) -> None:
            # Like etcd, fall back to this node's revision. Stale permissions, however, must not admit a watch.
            self._loop.call_soon(self._run_batch, len(batch), failure is None or not needs_permissions)

        if needs_permissions:
            self._service.kv.confirm_permissions(confirmed)
        elif needs_revision and self._context.endpoint.has_leader:
            self._service.kv.confirm(confirmed)
        else:
            confirmed(None)

    def _run_batch(self, count: int, is_permitted: bool) -> None:
        if not is_permitted:
            self._interrupt("this node cannot confirm the user's permissions")
        for remaining in reversed(range(count)):
            if self.call.is_finished:
                return
            request = self._take_request()
            if request.HasField("create_request"):
                self._create(request.create_request)
            elif request.HasField("cancel_request"):
                if (watch := self._watches.get(request.cancel_request.watch_id)) is not None:
                    self._cancel(watch)
            elif request.HasField("progress_request"):
                self._progress_revision = self._table.revision
                self._answer_progress()
                if remaining:       # it has visited every watch of the stream, so let the event loop run
                    self._loop.call_soon(self._run_batch, remaining, True)
                    return
        if self._requests:
            self._start_batch()

    def _create(self, request: Any) -> None:
        if reason := self._refusal(request):
            self._send(watch_id=NO_WATCH, created=True, canceled=True, cancel_reason=reason)
            return
        watch_id = request.watch_id
        if not watch_id:
            while self._next_id in self._watches:
                self._next_id += 1
            watch_id, self._next_id = self._next_id, self._next_id + 1
        start = request.start_revision or self._table.revision + 1
        watch = self._watches[watch_id] = EtcdWatch(self, watch_id, request, start - 1, self._table.compact_revision)
        self._shared.watch_count += 1
        if request.progress_notify:
            self._wanting_progress[watch] = None
            self._shared.progress_count += 1
        self.memory_bytes += watch_bytes(watch.filter.start, watch.filter.end)
        self._send(watch_id=watch_id, created=True)
        if start < self._table.compact_revision or self._history.lacks(start - 1):
            self._cancel_compacted(watch)
        else:
            self._attach(watch)

    def _refusal(self, request: Any) -> str:
        """Return why a watch cannot be created, or an empty string."""
        if (error := auth.REJECTIONS.get(self.call.caller)) is not None:
            return REJECTED[error]
        if len(request.filters) > MAX_FILTERS:
            return TOO_MANY_FILTERS
        if not self._may_read(filter_of(request)):
            return PERMISSION_DENIED
        if request.range_end not in (b"", b"\0") and (request.key or b"\0") >= request.range_end:
            return EMPTY_RANGE
        if request.watch_id and request.watch_id in self._watches:
            return DUPLICATE_ID
        if max(self._shared.watch_count, len(self._registry)) >= self._service.config.limits.watches:
            return TOO_MANY_WATCHES
        return ""

    def _may_read(self, wanted: WatchFilter) -> bool:
        """Check the caller's permission. If its token is no longer valid, end the stream: a new one gets a new token.
        """
        caller = self.call.caller
        if caller.revoked:
            self._interrupt("the stream's credentials are no longer valid")
            return False
        end = wanted.start + b"\0" if wanted.end is None else wanted.end
        return bool(caller.may_read(wanted.start, end, 0))

    def _oldest_start(self) -> int:
        return int(max(self._history.oldest + 1, self._table.compact_revision))

    def _cancel_compacted(self, watch: EtcdWatch) -> None:
        revision, compacted = self._table.revision, max(self._history.oldest, watch.compacted)
        oldest_start = max(self._oldest_start(), compacted + 1)
        self._cancel(watch, revision=0, compact_revision=oldest_start)      # as in etcd, the header has none
        if compacted >= revision and watch.revision + 1 == revision:
            self._shared.advance_revision(revision)

    def _cancel(self, watch: EtcdWatch, **fields: Any) -> None:
        self._remove(watch)
        self._send(watch_id=watch.id, canceled=True, **fields)
        self._answer_progress()

    def _remove(self, watch: EtcdWatch) -> None:
        if self._watches.pop(watch.id, None) is not None:
            self._shared.watch_count -= 1
            self.memory_bytes -= watch_bytes(watch.filter.start, watch.filter.end)
        if watch in self._wanting_progress:
            del self._wanting_progress[watch]
            self._shared.progress_count -= 1
        self._detached.discard(watch)
        if watch.attached is not None:
            self._registry.cancel(watch.attached)
            watch.attached = None

    # -- flow control --------------------------------------------------------------------------------------------------

    def _attach(self, watch: EtcdWatch) -> None:
        if self.call.is_finished:
            return
        after = min(watch.revision, self._table.revision)
        watch.was_closed = False
        # The registry sees no unread bytes, because a watch detaches by itself if its stream is blocked.
        watch.attached = self._registry.open(
            watch.filter.in_db(0), after, watch.on_notification, lambda: 0, wants_progress=False
        )
        self._context.endpoint.wake()
        if watch.attached is None:
            self._interrupt("too many watches on this node")

    def detach(self, watch: EtcdWatch) -> None:
        """Stop a watch's notifications until the client has read everything."""
        if watch.attached is not None:
            self._registry.cancel(watch.attached)
            watch.attached = None
        self._detached.add(watch)
        if self.call.unsent_bytes():
            self.call.on_drained = self._resume
        else:
            self._resume_soon()

    def _resume_soon(self) -> None:
        if not self._is_resuming:
            self._is_resuming = True
            self._loop.call_soon(self._resume)

    def _resume(self) -> None:
        """Attach the detached watches again. The one that lags most goes first, so that none is starved."""
        self._is_resuming = False
        if self._is_blocked:
            if self.call.unsent_bytes():
                self.call.on_drained = self._resume
            return
        for watch in sorted(self._detached, key=lambda each: each.revision)[:REQUESTS_PER_BATCH]:
            if self.call.is_finished:
                return
            self._detached.remove(watch)
            if not self._may_read(watch.filter):
                self._cancel(watch, cancel_reason=PERMISSION_DENIED)
            elif watch.revision >= watch.compacted and not self._history.lacks(watch.revision):
                self._attach(watch)
            elif watch.was_closed:      # a snapshot has skipped changes that other nodes probably have
                self._interrupt(f"this node lacks the changes after revision {watch.revision}")
            else:
                self._cancel_compacted(watch)
        if self._detached:
            self._resume_soon()
        self._answer_progress()

    # -- progress ------------------------------------------------------------------------------------------------------

    def _progress_of(self, watch: EtcdWatch) -> int:
        if watch.attached is None:
            return watch.revision
        return max(watch.revision, self._registry.delivered_revision(watch.attached))

    def notify_all_progress(self) -> None:
        """Send progress to all watches that asked for it."""
        for watch in list(self._wanting_progress):
            self._notify_progress(watch)

    def _notify_idle_watches(self) -> int:
        """Send progress to the idle ones of this tick's watches. Return the number of turns."""
        waiting = self._wanting_progress
        self._due_turns += len(waiting) * PROGRESS_PER_TICK / max(self._shared.progress_count, PROGRESS_PER_TICK)
        watches = list(islice(waiting, int(self._due_turns)))
        self._due_turns %= 1
        for watch in watches:
            waiting.move_to_end(watch)
        for watch in watches:
            if watch.is_idle:
                self._notify_progress(watch)
            watch.is_idle = True
        return len(watches)

    def _notify_progress(self, watch: EtcdWatch) -> None:
        """Send progress to a watch, unless it starts in the future."""
        if (revision := self._progress_of(watch)) <= self._table.revision:
            watch.revision = revision
            self._send(revision, watch_id=watch.id)

    def _answer_progress(self) -> None:
        """Answer the pending progress request once all watches have sent their events up to the same revision."""
        if self._progress_revision is None or self._progress_timer is not None or self._detached:
            return
        newest, watches = self._table.revision, self._watches.values()
        sent = max((watch.revision for watch in watches), default=0)
        revision = min(map(self._progress_of, watches), default=newest)
        if sent > newest:       # like etcd, do not answer: the client would move that watch's start back
            self._progress_revision = None
        elif revision >= max(sent, self._progress_revision):
            self._progress_revision = None
            for watch in watches:
                watch.revision = revision
            self._send(revision, watch_id=NO_WATCH)
        else:
            self._progress_timer = self._loop.call_later(RETRY_S, self._retry_progress)

    def _retry_progress(self) -> None:
        self._progress_timer = None
        self._answer_progress()
