"""How snapshots move between nodes: one node serves them, another fetches and verifies them, and can resume.

The node that needs a snapshot asks for it, chunk by chunk. So it decides which member to ask, how fast, and where to
resume; the serving node only remembers which snapshot was last asked for. The leader is asked last, because it has the
most to do. A member that does not answer, or has no useful snapshot, is passed over. The bytes received so far are kept
for as long as the same snapshot can be had.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence

from fastkv._core.codes import Status
from fastkv.errors import DamagedStore
from fastkv.kv.store import IncomingSnapshot, Snapshot, SnapshotInfo, SnapshotRefused, Store, StoreFull
from fastkv.node.interfaces import NodeParameters
from fastkv.storage.fsync import is_disk_full
from fastkv.wire.peer import (
    SnapshotChunk,
    SnapshotRequest,
    decode_snapshot_chunk,
    decode_snapshot_request,
    encode_no_snapshot,
    encode_snapshot_chunk,
    encode_snapshot_request,
)

Send = Callable[[str, bytes], bool]

KEEP_OPEN_TIMEOUTS = 30
"""How many times `snapshot_timeout_ticks` a snapshot is kept open after it was last asked for."""


FIRST_CHUNK_TIMEOUTS = 10
"""How many times `snapshot_timeout_ticks` a member may take to send the first chunk."""


class SnapshotServer:
    """Serves this node's snapshots to the other nodes. `on_corrupt` is told if the store itself is damaged."""

    def __init__(
        self, store: Store, send: Send, parameters: NodeParameters, on_corrupt: Callable[[str], None] = lambda _: None
    ) -> None:
        self._on_corrupt = on_corrupt
        self._store = store
        self._send = send
        self._chunk_bytes = parameters.snapshot_chunk_bytes
        self._max_unused_ticks = KEEP_OPEN_TIMEOUTS * parameters.snapshot_timeout_ticks
        self._snapshot: Snapshot | None = None
        self._waiting: dict[str, SnapshotRequest] = {}
        self._creating = False
        self._unused_ticks = 0
        self.sent_bytes = 0

    def handle_request(self, node_id: str, body: bytes) -> None:
        """Answer a node that asks for a chunk. ValueError if the body is malformed."""
        request = decode_snapshot_request(body)
        snapshot = self._snapshot
        self._unused_ticks = 0
        if snapshot is not None and self._matches(snapshot.info, request):
            self._serve(node_id, snapshot, request)
        elif request.index or self._store.meta.applied_index < request.min_index:
            self._send(node_id, encode_no_snapshot(Status.KEY_NOT_FOUND))
        else:
            self._waiting[node_id] = request        # only the newest question of a node counts
            if not self._creating:
                self._creating = True
                self._store.snapshot(self._on_created)

    def _matches(self, info: SnapshotInfo, request: SnapshotRequest) -> bool:
        if request.index:
            return (request.index, request.checksum) == (info.applied_index, info.checksum)
        return info.applied_index >= request.min_index

    def _on_created(self, snapshot: Snapshot | None, error: BaseException | None) -> None:
        self._creating = False
        if isinstance(error, DamagedStore):
            self._on_corrupt(str(error))
        waiting, self._waiting = self._waiting, {}
        if snapshot is not None:
            self.close()
            self._snapshot = snapshot
        for node_id, request in waiting.items():
            if snapshot is not None and self._matches(snapshot.info, request):
                self._serve(node_id, snapshot, request)
            else:
                full = isinstance(error, StoreFull)
                self._send(node_id, encode_no_snapshot(Status.NO_SPACE if full else Status.KEY_NOT_FOUND))

    def _serve(self, node_id: str, snapshot: Snapshot, request: SnapshotRequest) -> None:
        info = snapshot.info
        data = snapshot.read(request.offset, min(request.nbytes, self._chunk_bytes))
        chunk = SnapshotChunk(
            info.applied_index, info.applied_term, info.nbytes, info.checksum, info.kind, request.offset, data
        )
        if self._send(node_id, encode_snapshot_chunk(chunk)):
            self.sent_bytes += len(data)

    def tick(self, passed: int = 1) -> None:
        """Time has passed: close a snapshot that nobody asks for."""
        self._unused_ticks += passed
        if self._unused_ticks > self._max_unused_ticks:
            self.close()

    def close(self) -> None:
        """Close the snapshot."""
        if self._snapshot is not None:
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
        self._requested_offset = 0
        self._out_of_order: dict[int, bytes | memoryview] = {}
        """Chunks that arrived before an earlier part of the snapshot, by offset; at most a window of them."""
        self._silent_ticks = 0
        self._retried = False
        self._finishing = False
        self.received_bytes = 0
        self.problem = ""
        """What went wrong last, for people; empty while all goes well."""

    @property
    def active(self) -> bool:
        """Whether a snapshot is being fetched."""
        return bool(self._sources)

    @property
    def progress(self) -> tuple[int, int]:
        """(bytes received, bytes in all); zeros before the first chunk."""
        return (self._incoming.offset, self._info.nbytes) if self._incoming and self._info else (0, 0)

    def start(self, min_index: int, leader: str, others: Sequence[str]) -> None:
        """Fetch a snapshot of `min_index` or later. May be called again and again."""
        sources = [*others, leader]
        if self._finishing or (self.active and (self._info is None or self._info.applied_index >= min_index)):
            self._min_index = max(self._min_index, min_index)
            if set(sources) != set(self._sources):
                self._replace_sources(sources)     # another leader, or other members, than when it began
            return
        self.cancel()
        self._min_index = min_index
        self._sources = deque(sources)
        self._restart_requests()

    def _replace_sources(self, sources: Sequence[str]) -> None:
        current, self._sources = self._sources[0], deque(sources)
        if current in sources:
            self._sources.rotate(-sources.index(current))
        elif not self._finishing:
            self._restart_requests()

    def cancel(self) -> None:
        """Stop fetching. The bytes received stay on the disk, and another fetch can go on from them."""
        if self._incoming is not None:
            self._incoming.close()
        self._sources.clear()
        self._info = self._incoming = None
        self._out_of_order.clear()
        self._finishing = False

    def peer_lost(self, node_id: str) -> None:
        """The link to a node broke: ask another member if this one was asked."""
        if self.active and node_id == self._sources[0] and not self._finishing:
            self._next_source()

    def tick(self, passed: int = 1) -> None:
        """Time has passed: ask again, or pass over a member that does not answer."""
        for _ in range(passed):
            if self.active and not self._finishing:
                self._check_timeout()

    def _check_timeout(self) -> None:
        self._silent_ticks += 1
        if self._info is None:
            # A snapshot may have to be made first, which takes a while; but the question may have been lost as well.
            if self._silent_ticks >= FIRST_CHUNK_TIMEOUTS * self._timeout_ticks:
                self._next_source()
            elif self._silent_ticks % self._timeout_ticks == 0:
                self._request_first_chunk()
        elif self._silent_ticks >= self._timeout_ticks:
            if self._retried:
                self._next_source()
            else:
                self._retried = True        # perhaps a frame was lost; another member's snapshot may be another one
                self._restart_requests()

    def handle_chunk(self, node_id: str, status: int, body: bytes) -> None:
        """Take a chunk from the member that was asked; others are ignored. ValueError if it is malformed."""
        chunk = decode_snapshot_chunk(body) if status == Status.OK else None
        if not self.active or node_id != self._sources[0] or self._finishing:
            return
        if chunk is None:
            self.problem = f"{node_id} has no snapshot of entry {self._min_index} or later"
            if self._info is not None:
                self._reset()          # the snapshot that was begun is gone there; perhaps there is a newer one
                self._restart_requests()
            else:
                self._next_source()
        elif self._accept_chunk(node_id, chunk):
            self._write_chunk(chunk)

    # -- steps -------------------------------------------------------------------------------------------------------

    def _restart_requests(self) -> None:
        """Ask the current member: for any snapshot if none is begun yet, or else for the rest of that one."""
        self._silent_ticks = 0
        if self._info is None:
            self._request_first_chunk()
        else:
            assert self._incoming is not None
            self._requested_offset = self._incoming.offset
            self._out_of_order.clear()
            self._fill_window()

    def _request_first_chunk(self) -> None:
        request = SnapshotRequest(self._min_index, 0, 0, 0, self._chunk_bytes)
        if not self._send(self._sources[0], encode_snapshot_request(request)):
            self._silent_ticks = FIRST_CHUNK_TIMEOUTS * self._timeout_ticks      # ask the next one on the next tick

    def _fill_window(self) -> None:
        """Ask for chunks until the window is full."""
        info, incoming = self._info, self._incoming
        assert info is not None
        assert incoming is not None
        while self._requested_offset < info.nbytes and self._requested_offset - incoming.offset < self._window_bytes:
            nbytes = min(self._chunk_bytes, info.nbytes - self._requested_offset)
            request = SnapshotRequest(
                self._min_index, info.applied_index, info.checksum, self._requested_offset, nbytes
            )
            if not self._send(self._sources[0], encode_snapshot_request(request)):
                return                  # `tick` asks again
            self._requested_offset += nbytes

    def _next_source(self) -> None:
        self._retried = False
        self._sources.rotate(-1)
        self._restart_requests()

    def _reset(self) -> None:
        if self._incoming is not None:
            self._incoming.close()
        self._info = self._incoming = None
        self._out_of_order.clear()

    def _accept_chunk(self, node_id: str, chunk: SnapshotChunk) -> bool:
        """Whether the chunk belongs to the snapshot that is being fetched. The first chunk decides which that is."""
        info = SnapshotInfo(chunk.index, chunk.term, chunk.total_bytes, chunk.checksum, chunk.kind)
        if self._info is not None:
            return info == self._info
        if info.applied_index < self._min_index:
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
        self._requested_offset = self._incoming.offset
        if not self._requested_offset:
            self._requested_offset = len(chunk.data)    # of which this first chunk is the beginning
        return True

    def _write_chunk(self, chunk: SnapshotChunk) -> None:
        info, incoming = self._info, self._incoming
        assert info is not None
        assert incoming is not None
        if incoming.offset <= chunk.offset < self._requested_offset and chunk.data:
            self._out_of_order[chunk.offset] = chunk.data
        try:
            while data := self._out_of_order.pop(incoming.offset, b""):
                incoming.write(data)
                self.received_bytes += len(data)
                self._silent_ticks, self._retried = 0, False
        except OSError as error:
            self._handle_write_error(error)
            return
        self._requested_offset = max(self._requested_offset, incoming.offset)
        if incoming.offset == info.nbytes:
            self._finishing = True
            incoming.finish(self._finished)
        else:
            self._fill_window()

    def _handle_write_error(self, error: OSError) -> None:
        """If the disk is full, `tick` tries again later, and goes on from here. Any other error stops the node."""
        if not is_disk_full(error):
            raise error
        self._silent_ticks = 0
        self.problem = f"cannot write the snapshot: {error}"

    def _finished(self, error: BaseException | None) -> None:
        info = self._info
        if not self._finishing or info is None:
            return                      # it was cancelled meanwhile
        self._finishing = False
        if error is None:
            self.problem = ""
            self.cancel()
            self._on_ready(info)
            return
        self.problem = str(error)
        self._reset()
        if isinstance(error, StoreFull):
            self._silent_ticks = 0      # `tick` asks again after a while; what is here stays
        elif isinstance(error, SnapshotRefused):
            self._next_source()
        else:
            raise error
