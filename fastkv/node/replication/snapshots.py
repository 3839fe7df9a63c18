"""Snapshot transfer between nodes: serving, and resumable fetching with verification.

The node that needs a snapshot requests it chunk by chunk, so it controls the source, the rate and where to resume. The
serving node only keeps the last requested snapshot open. The leader is tried last, because it is the busiest. A member
that does not respond, or has no suitable snapshot, is skipped. No two members have the same snapshot, so once bytes
have arrived, their source is given time to recover from a stall, unless it is known to be down.

Chunks that are overdue may only be waiting behind other traffic. So the node first requests just their last byte, which
arrives after them unless they were lost.
"""

import logging
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import replace

from fastkv._core.codes import Status
from fastkv.kv.store import IncomingSnapshot, Snapshot, SnapshotGone, SnapshotInfo, SnapshotRefused, Store, StoreFull
from fastkv.model.sites import timeline_of
from fastkv.node.interfaces import NodeParameters
from fastkv.node.replication.catch_up import SILENT_TIMEOUTS
from fastkv.node.replication.snapshot_attempts import LOG_DELETED, SnapshotAttempts
from fastkv.support.fsync import is_disk_full
from fastkv.wire.peer import (
    SnapshotChunk,
    SnapshotRequest,
    decode_snapshot_chunk,
    decode_snapshot_request,
    encode_no_snapshot,
    encode_snapshot_chunk,
    encode_snapshot_request,
)

log = logging.getLogger(__name__)

Send = Callable[[str, bytes], bool]
Flush = Callable[[Callable[[BaseException | None], None]], None]

KEEP_OPEN_TIMEOUTS = 30
"""How long a snapshot stays open after its last transfer, in multiples of `snapshot_timeout_ticks`."""
FIRST_CHUNK_TIMEOUTS = 10
"""How long a member may take to send the first chunk, in the same unit."""
MIN_STALL_TIMEOUTS = 10
"""How long a source may stall, in the same unit. A longer transfer waits for as long as it has taken so far."""
MIN_FULL_TIMEOUTS, MAX_FULL_TIMEOUTS = 8, 256
"""How long a snapshot may fail to fit the disk before a newer one is tried, in the same unit. It doubles each time."""


class SnapshotServer:
    """Serves this node's snapshots to its peers. `flush` checkpoints up to `applied_index()`, and reports its end."""

    def __init__(
        self,
        store: Store,
        send: Send,
        parameters: NodeParameters,
        flush: Flush = lambda done: done(None),
        applied_index: Callable[[], int] = int,
    ) -> None:
        self._flush, self._applied_index = flush, applied_index
        self._store = store
        self._send = send
        self._chunk_bytes = parameters.snapshot_chunk_bytes
        self._timeout_ticks = parameters.snapshot_timeout_ticks
        self._snapshot: Snapshot | None = None
        self._waiting: dict[str, SnapshotRequest] = {}
        self._has_all: dict[str, bool] = {}
        """For each receiver of the open snapshot, whether it has been sent the last chunk."""
        self._creating = False
        self._unused_ticks = self._failed_ticks = 0
        self.sent_bytes = 0
        self.timeline = 0
        """That of the applied state. A snapshot of an earlier timeline is not offered."""

    @property
    def has_failed(self) -> bool:
        """Whether a snapshot could not be created recently."""
        return self._failed_ticks > 0

    def handle_request(self, node_id: str, body: bytes) -> None:
        """Handle a request for a chunk. Raise ValueError if the body is malformed."""
        request = decode_snapshot_request(body)
        snapshot = self._snapshot
        self._unused_ticks = 0
        if snapshot is not None and self._matches(snapshot.info, request):
            self._serve(node_id, snapshot, request)
        elif request.index or max(self._store.meta.applied_index, self._applied_index()) < request.min_index:
            self._send(node_id, encode_no_snapshot(Status.KEY_NOT_FOUND))
        else:
            self._waiting[node_id] = request        # only a node's latest request counts
            if not self._creating:
                self._creating = True
                # Other nodes may have deleted the log after an old checkpoint. If this one fails, that has to do.
                self._flush(lambda error: self._store.snapshot(self._on_created))

    def _matches(self, info: SnapshotInfo, request: SnapshotRequest) -> bool:
        if request.index:
            return (request.index, request.checksum) == (info.applied_index, info.checksum)
        return info.applied_index >= request.min_index and timeline_of(info.applied_term) >= self.timeline

    def _on_created(self, snapshot: Snapshot | None, error: BaseException | None) -> None:
        self._creating = False
        self._failed_ticks = 0 if error is None else SILENT_TIMEOUTS * self._timeout_ticks
        if error is not None:
            log.warning("cannot create a snapshot for %s: %s", " and ".join(self._waiting), error)
        waiting, self._waiting = self._waiting, {}
        if snapshot is not None:
            self.close()
            self._snapshot = snapshot
            self._unused_ticks = 0
        for node_id, request in waiting.items():
            if snapshot is not None and self._matches(snapshot.info, request):
                self._serve(node_id, snapshot, request)
            else:
                full = isinstance(error, StoreFull)
                self._send(node_id, encode_no_snapshot(Status.NO_SPACE if full else Status.KEY_NOT_FOUND))

    def _serve(self, node_id: str, snapshot: Snapshot, request: SnapshotRequest) -> None:
        info = snapshot.info
        try:
            data = snapshot.read(request.offset, min(request.nbytes, self._chunk_bytes))
        except SnapshotGone:
            self.close()
            self._send(node_id, encode_no_snapshot(Status.KEY_NOT_FOUND))
            return
        chunk = SnapshotChunk(
            info.applied_index, info.applied_term, info.nbytes, info.checksum, info.kind, request.offset, data
        )
        if self._send(node_id, encode_snapshot_chunk(chunk)):
            self.sent_bytes += len(data)
            self._note_sent(node_id, info, is_last=request.offset + len(data) == info.nbytes)

    def _note_sent(self, node_id: str, info: SnapshotInfo, *, is_last: bool) -> None:
        if node_id not in self._has_all:
            self._has_all[node_id] = False
            log.info("sending the snapshot of entry %d to %s: %d bytes", info.applied_index, node_id, info.nbytes)
        if is_last and not self._has_all[node_id]:
            self._has_all[node_id] = True
            log.info("sent the snapshot of entry %d to %s", info.applied_index, node_id)

    def tick(self, passed: int = 1) -> None:
        """Advance the clock, and close a snapshot that is no longer requested."""
        self._unused_ticks += passed
        self._failed_ticks = max(0, self._failed_ticks - passed)
        timeouts = KEEP_OPEN_TIMEOUTS if all(self._has_all.values()) else SILENT_TIMEOUTS
        if self._unused_ticks > timeouts * self._timeout_ticks:
            self.close()

    def close(self) -> None:
        """Close the snapshot."""
        if self._snapshot is not None:
            if unfinished := " and ".join(node_id for node_id, has_all in self._has_all.items() if not has_all):
                index = self._snapshot.info.applied_index
                log.warning("closed the snapshot of entry %d before %s had fetched all of it", index, unfinished)
            self._has_all.clear()
            self._snapshot.close()
            self._snapshot = None


class SnapshotFetcher:
    """Fetches one snapshot at a time. `on_ready` is called when it is complete and verified, and can be installed."""

    def __init__(
        self, store: Store, send: Send, parameters: NodeParameters, on_ready: Callable[[SnapshotInfo], None]
    ) -> None:
        self._store = store
        self._send = send
        self._chunk_bytes = parameters.snapshot_chunk_bytes
        self._window_bytes = max(parameters.snapshot_window_bytes, parameters.snapshot_chunk_bytes)
        self._timeout_ticks = parameters.snapshot_timeout_ticks
        self._on_ready = on_ready
        self._sources: deque[str] = deque()
        self._min_index = 0
        self._info: SnapshotInfo | None = None
        self._incoming: IncomingSnapshot | None = None
        self._partial: SnapshotInfo | None = None
        """A snapshot that an earlier process began to fetch, while this one looks for its source."""
        self._lack_partial: set[str] = set()
        """The sources that do not have it."""
        self._requested_offset = 0
        self._out_of_order: dict[int, bytes | memoryview] = {}
        """Chunks that arrived ahead of an earlier one, by offset. They total at most one window."""
        self._silent_ticks = 0
        """Since the last chunk or retry."""
        self._stalled_ticks = 0
        """Since the last chunk."""
        self._is_checking = False
        """Whether the last byte of the overdue chunks has been requested."""
        self._fetch_ticks = 0
        """Since this snapshot was first requested."""
        self._finishing = False
        self._full_ticks, self._full_timeouts = 0, MIN_FULL_TIMEOUTS
        self._is_full = False
        self._newer_index = 0
        """The index that is preferred to `_min_index`, after a snapshot did not fit."""
        self.received_bytes = 0
        self.timeline = 0
        """A snapshot of an earlier timeline is refused, because it may have writes that were lost."""
        self.elected = ""
        """The leader, if this node has voted for it. Its state is kept, and it may need this node to commit more."""
        self.attempts = SnapshotAttempts()
        self.problem = ""
        """A human-readable description of the last error; empty if there is none."""

    @property
    def active(self) -> bool:
        """Whether a snapshot is being fetched."""
        return bool(self._sources)

    @property
    def is_finishing(self) -> bool:
        """Whether all bytes have arrived, and are being verified."""
        return self._finishing

    @property
    def is_receiving(self) -> bool:
        """Whether a source has begun to send a snapshot, and has not stalled for long."""
        return self._info is not None and self._stalled_ticks < MIN_STALL_TIMEOUTS * self._timeout_ticks

    @property
    def is_full(self) -> bool:
        """Whether the last chunk did not fit the disk."""
        return self._is_full

    @property
    def progress(self) -> tuple[int, int]:
        """(bytes received, total bytes); zeros before the first chunk."""
        return (self._incoming.offset, self._info.nbytes) if self._incoming and self._info else (0, 0)

    def start(self, min_index: int, leader: str, others: Sequence[str]) -> None:
        """Fetch a snapshot at `min_index` or later. Repeated calls update a fetch in progress."""
        sources = [*others, leader]
        if self._finishing or (self.active and (self._info is None or self._info.applied_index >= min_index)):
            self._min_index = max(self._min_index, min_index)
            if set(sources) != set(self._sources):
                self._replace_sources(sources)     # the leader or the members changed during the fetch
            return
        if self._info is not None:
            self.attempts.fail(LOG_DELETED)
        self.cancel()
        self._min_index = min_index
        self._sources = deque(sources)
        partial = self._store.partial_snapshot()
        self._partial = partial if partial is not None and partial.applied_index >= min_index else None
        self._lack_partial.clear()
        self._restart_requests()

    def _replace_sources(self, sources: Sequence[str]) -> None:
        current, self._sources = self._sources[0], deque(sources)
        if current in sources:
            self._sources.rotate(-sources.index(current))
        elif self._info is not None:        # a new member knows only the current leader
            self._sources.appendleft(current)
        else:
            self._restart_requests()

    def cancel(self) -> None:
        """Stop fetching. The received bytes stay on disk, so another fetch can resume from them."""
        self._reset()
        self._sources.clear()
        self._is_full, self._newer_index = False, 0
        self._finishing = False

    def note_commit(self, index: int) -> None:
        """Stop a fetch that is not needed any more, because another leader or feeder still had the entries."""
        if self.active and not self._finishing and index >= self._min_index:
            log.info("stopped fetching a snapshot: the log has caught up with entry %d", self._min_index)
            if self._incoming is not None:
                self._incoming.abort()
            self.cancel()

    def peer_lost(self, node_id: str) -> None:
        """Handle a broken link: request what it has lost, or switch to another source if no transfer has begun."""
        if not self.active or node_id != self._sources[0] or self._finishing:
            return
        if self._info is None or self._stalled_ticks >= self._max_stalled_ticks:
            self._next_source()
        else:
            self._restart_requests()

    def peer_down(self, node_id: str) -> None:
        """Stop waiting for a node whose process has ended, because its snapshot has ended with it."""
        self._lack_partial.add(node_id)
        if len(self._sources) > 1 and node_id == self._sources[0] and not self._finishing:
            if self._info is not None:
                log.warning("the snapshot's source %s is down; asking %s", node_id, self._sources[1])
            self._next_source()

    def tick(self, passed: int = 1) -> None:
        """Advance the clock, and retry or skip a source that does not respond."""
        for _ in range(passed):
            if self.active and not self._finishing:
                self._check_timeout()

    def _check_timeout(self) -> None:
        self._silent_ticks += 1
        self._stalled_ticks += 1
        self._fetch_ticks += 1
        self._full_ticks = self._full_ticks + 1 if self._is_full else 0
        if self._info is not None and self._full_ticks >= self._full_timeouts * self._timeout_ticks:
            # Data may have been deleted since. The source would keep this snapshot for as long as it is requested.
            self._is_full, self._newer_index = False, self._info.applied_index + 1
            self._full_timeouts = min(2 * self._full_timeouts, MAX_FULL_TIMEOUTS)
            self.attempts.fail("the previous one did not fit this node's disk")
            self._reset()
            self._restart_requests()
        elif self._info is None:
            # The source may need time to create a snapshot, but the request may also have been lost.
            if self._silent_ticks >= FIRST_CHUNK_TIMEOUTS * self._timeout_ticks:
                self._next_source()
            elif self._silent_ticks % self._timeout_ticks == 0:
                self._request_first_chunk()
        elif self._silent_ticks >= self._timeout_ticks:
            if self._stalled_ticks >= self._max_stalled_ticks:
                self._next_source()
            else:
                self._check_for_loss()

    def _check_for_loss(self) -> None:
        info, incoming = self._info, self._incoming
        assert info is not None
        assert incoming is not None
        if self._requested_offset == incoming.offset or self._is_full:
            self._restart_requests()
            return
        self._silent_ticks, self._is_checking = 0, True
        request = SnapshotRequest(self._min_index, info.applied_index, info.checksum, self._requested_offset - 1, 1)
        self._send(self._sources[0], encode_snapshot_request(request))

    @property
    def _max_stalled_ticks(self) -> int:
        """How long to wait for the source. If it is dead, that costs about as much time as starting over does."""
        spent_ticks = self._fetch_ticks - self._stalled_ticks
        return min(max(spent_ticks, MIN_STALL_TIMEOUTS * self._timeout_ticks), SILENT_TIMEOUTS * self._timeout_ticks)

    def handle_chunk(self, node_id: str, status: int, body: bytes) -> None:
        """Handle a chunk from the current source, and ignore others. Raise ValueError if it is malformed."""
        chunk = decode_snapshot_chunk(body) if status == Status.OK else None
        if not self.active or node_id != self._sources[0] or self._finishing:
            return
        if chunk is None and self._newer_index:
            self._newer_index = 0
            self._restart_requests()
        elif chunk is None and self._partial is not None:
            self._lack_partial.add(node_id)
            self._next_source()
        elif chunk is None:
            self.problem = f"{node_id} has no snapshot of entry {self._min_index} or later"
            if self._info is not None:
                self.attempts.fail("the source of the previous one had stopped sending it")
                self._reset()          # the source no longer has this snapshot, but may have a newer one
                self._restart_requests()
            elif len(self._sources) > 1:        # otherwise `tick` asks again
                self._next_source()
        elif len(chunk.data) == 1 and chunk.offset != self.progress[0]:
            self._handle_check(chunk)
        elif self._accept_chunk(node_id, chunk):
            self._write_chunk(chunk)

    # -- internals -----------------------------------------------------------------------------------------------------

    def _handle_check(self, last_byte: SnapshotChunk) -> None:
        """Request the chunks again that should have arrived before this byte, once for any number of checks."""
        self._stalled_ticks = 0
        if self._is_checking and last_byte.offset > self.progress[0]:
            self._restart_requests()

    def _restart_requests(self) -> None:
        """Request any snapshot from the current source, or the rest of the one in progress."""
        self._silent_ticks, self._is_checking = 0, False
        if self._info is None:
            self._request_first_chunk()
        else:
            assert self._incoming is not None
            self._requested_offset = self._incoming.offset
            self._out_of_order.clear()
            self._fill_window()

    def _request_first_chunk(self) -> None:
        request = SnapshotRequest(max(self._min_index, self._newer_index), 0, 0, 0, self._chunk_bytes)
        if self._partial is not None:
            request = replace(request, index=self._partial.applied_index, checksum=self._partial.checksum)
        if not self._send(self._sources[0], encode_snapshot_request(request)):
            self._silent_ticks = FIRST_CHUNK_TIMEOUTS * self._timeout_ticks      # try the next source on the next tick

    def _fill_window(self) -> None:
        """Request chunks until the window is full."""
        info, incoming = self._info, self._incoming
        assert info is not None
        assert incoming is not None
        while self._requested_offset < info.nbytes and self._requested_offset - incoming.offset < self._window_bytes:
            nbytes = min(self._chunk_bytes, info.nbytes - self._requested_offset)
            request = SnapshotRequest(
                self._min_index, info.applied_index, info.checksum, self._requested_offset, nbytes
            )
            if not self._send(self._sources[0], encode_snapshot_request(request)):
                return                  # `tick` retries
            self._requested_offset += nbytes

    def _next_source(self) -> None:
        is_late = self._fetch_ticks >= MIN_STALL_TIMEOUTS * self._timeout_ticks
        if is_late or self._lack_partial.issuperset(self._sources):
            self._partial = None
        self._sources.rotate(-1)
        self._restart_requests()

    def _reset(self) -> None:
        if self._incoming is not None:
            self._incoming.close()
        self._info = self._incoming = None
        self._fetch_ticks = 0
        self._out_of_order.clear()

    def _accept_chunk(self, node_id: str, chunk: SnapshotChunk) -> bool:
        """Return whether the chunk belongs to the snapshot being fetched. The first chunk selects the snapshot."""
        info = SnapshotInfo(chunk.index, chunk.term, chunk.total_bytes, chunk.checksum, chunk.kind)
        if self._info is not None:
            return info == self._info
        if info.applied_index < self._newer_index:      # a late chunk of the snapshot that did not fit
            return False
        may_be_lost = timeline_of(info.applied_term) < self.timeline and node_id != self.elected
        if info.applied_index < self._min_index or may_be_lost:
            self._partial = None
            self._next_source()
            return False
        try:
            self._incoming = self._store.receive(info)
        except SnapshotRefused as error:
            self.problem = f"{node_id}: {error}"
            self._next_source()
            return False
        except OSError as error:
            self._handle_write_error(error)
            return False
        self._info = info
        self._partial = None
        self.attempts.begin(node_id, info, self._incoming.offset)
        self._requested_offset = self._incoming.offset
        if not self._requested_offset:
            self._requested_offset = len(chunk.data)    # this first chunk starts the snapshot
        return True

    def _write_chunk(self, chunk: SnapshotChunk) -> None:
        info, incoming = self._info, self._incoming
        assert info is not None
        assert incoming is not None
        self._stalled_ticks = 0
        if incoming.offset <= chunk.offset < self._requested_offset and chunk.data:
            self._out_of_order[chunk.offset] = chunk.data
        try:
            while data := self._out_of_order.pop(incoming.offset, b""):
                incoming.write(data)
                self.received_bytes += len(data)
                self._silent_ticks = 0
                self._is_full = False
        except OSError as error:
            self._handle_write_error(error)
            return
        self._requested_offset = max(self._requested_offset, incoming.offset)
        if incoming.offset == info.nbytes:
            self._finishing = True
            incoming.finish(self._finished)
        elif 0 < len(chunk.data) < min(self._chunk_bytes, info.nbytes - chunk.offset):
            # The source has a lower `snapshot_chunk_bytes`, so each of the requested chunks would leave a gap.
            self._chunk_bytes = len(chunk.data)
            self._restart_requests()
        else:
            self._fill_window()

    def _handle_write_error(self, error: OSError) -> None:
        """Record a full disk, so that `tick` resumes later. Re-raise any other error, which stops the node."""
        if not is_disk_full(error):
            raise error
        self._silent_ticks, self._is_full = 0, True
        self.problem = f"cannot write the snapshot: {error}"

    def _finished(self, error: BaseException | None) -> None:
        info = self._info
        if not self._finishing or info is None:
            return                      # the fetch was cancelled meanwhile
        self._finishing = False
        if error is None:
            log.info("fetched and verified the snapshot of entry %d from %s", info.applied_index, self._sources[0])
            self.problem, self._full_timeouts = "", MIN_FULL_TIMEOUTS
            self.cancel()
            self._on_ready(info)
            return
        self.problem = str(error)
        self._reset()
        if isinstance(error, StoreFull):
            self._silent_ticks = 0      # `tick` retries later; the received bytes are kept
        elif isinstance(error, SnapshotRefused):
            self.attempts.fail(f"the previous one was invalid ({error})")
            self._next_source()
        else:
            raise error
