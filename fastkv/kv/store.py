"""The interface of the durable store: a sorted map that saves the applied index in the same transaction as the data.

All keys are internal keys; see `_core/internal_key.pyx`.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

if TYPE_CHECKING:  # a client-only installation imports this module to save backups
    from fastkv._core.state.capacity.usage import Usage
    from fastkv._core.state.changes.history import History
    from fastkv._core.state.store.store_lookup import Span


@dataclass(frozen=True, slots=True)
class StoreMeta:
    """The position and summary of the stored state. It is written in the same transaction as the data."""

    applied_index: int = 0
    applied_term: int = 0
    revision: int = 0
    key_count: int = 0
    """The number of records, in all databases and the private key space."""
    state_hash: int = 0
    membership: bytes = b""


Items = Iterable[tuple[bytes, bytes | None]]
"""(key, record) pairs. The record is None for a deleted key."""

SummaryEntries = Iterable[tuple[bytes, int]]
"""(key, number) pairs, in key order: lease fields, and then the entries of `Usage`. The number 0 deletes an entry."""
SummaryChanges = Callable[[], SummaryEntries]


@dataclass(frozen=True, slots=True)
class Changes:
    """The data that a checkpoint writes. Another thread calls each function, possibly more than once."""

    data: Callable[[], Items]
    """Keys and their records, in key order."""
    system_records: Callable[[], Items] = tuple
    """Sessions, idempotency keys, leases, the cluster time, the auth document and delete revisions."""
    urgent: Callable[[], bool] = lambda: True
    """Whether to write without throttling. The writer thread polls this."""
    summary: SummaryChanges | None = None
    """What changes in the results of `Store.leased` and `measure`. Without it, those must read all records."""
    summary_records: Callable[[], Items] = tuple
    """The same as the store has encoded it."""


class StoreFull(Exception):
    """There is no space for a checkpoint. Nothing was changed, and a retry may succeed."""


class DiskFull(StoreFull):
    """The file system has refused the checkpoint for lack of space."""


class StorePinned(StoreFull):
    """There is no space for a checkpoint until the open views are closed."""


class StoreUnavailable(StoreFull):
    """The checkpoint mirror is unreachable or refuses the write."""


class SnapshotGone(Exception):
    """The store has ended a snapshot that was being read."""


class SnapshotRefused(ValueError):
    """The received snapshot is unusable on this node. It was deleted, and nothing has changed."""


@dataclass(frozen=True, slots=True)
class SnapshotInfo:
    """Metadata of a snapshot: a byte-for-byte copy of a store at a checkpoint, for another node."""

    applied_index: int
    applied_term: int
    nbytes: int
    checksum: int
    """xxh3_64 of all bytes."""
    kind: str
    """The type of store that created the snapshot. Only a store of the same type can receive it."""


class Snapshot(Protocol):
    """A snapshot, open for reading."""

    @property
    def info(self) -> SnapshotInfo: ...

    def read(self, offset: int, nbytes: int) -> bytes:
        """Read `nbytes` at `offset`. Returns fewer only at the end of the snapshot. May raise SnapshotGone."""

    def close(self) -> None:
        """Close the snapshot."""


class IncomingSnapshot(Protocol):
    """A snapshot being received. Progress survives a broken connection or a restart."""

    @property
    def offset(self) -> int:
        """The number of bytes received, which is the offset to resume from."""

    def write(self, data: bytes | memoryview) -> None:
        """Write `data` at `offset`. Raises OSError if the disk is full or fails."""

    def finish(self, done: Callable[[BaseException | None], None]) -> None:
        """Verify the complete snapshot off the event loop and prepare it for `Store.install`.

        `done` is called on the event loop with None on success, SnapshotRefused if the snapshot does not match its
        metadata, StoreFull if there is no space, or another error if the disk fails.
        """

    def close(self) -> None:
        """Stop receiving but keep the data, so that a later `Store.receive` can resume."""

    def abort(self) -> None:
        """Delete the data received so far."""


class CheckpointMirror(Protocol):
    """An external copy that receives each checkpoint before the store commits it. Called from the store's thread."""

    def write(self, before: StoreMeta, whole: Changes, changes: Changes, meta: StoreMeta) -> None:
        """Write the `changes` between `before` and `meta`. `whole` is the store's full content at `before`.

        Raises StoreUnavailable on failure, in which case the store does not commit the checkpoint either.
        """

    def interrupt(self) -> None:
        """Make a blocked `write` fail immediately. Safe to call from any thread."""

    def close(self) -> None:
        """Release the mirror's resources."""


class HistoryStore(Protocol):
    """All changes after revision `oldest` and up to `last`, on disk. Callbacks run on the event loop."""

    last: int
    nbytes: int
    pending_bytes: int
    """The part of `nbytes` that is not written yet."""

    @property
    def oldest(self) -> int: ...

    def append(self, last: int, parts: Sequence[memoryview]) -> None:
        """Add the next changes, up to revision `last`. This may drop the oldest ones, or all."""

    def sync(self, done: Callable[[], object]) -> None:
        """Call `done` once everything is durable."""

    def load(self, after: int, done: Callable[[History | None, int], object]) -> None:
        """Pass changes that follow `after` to `done`, with their last revision; or None if they were dropped."""

    def trim(self, compact_revision: int) -> None:
        """Drop changes that have expired, or precede `compact_revision`."""

    def limit_disk(self, total_bytes: int, room_bytes: int) -> None:
        """Stay within `total_bytes`, and grow by at most `room_bytes`, which may be negative."""

    def restart(self, revision: int, *, is_gap: bool = True) -> None:
        """Drop everything, and continue after `revision`. `is_gap` says whether peers may have the earlier changes."""


class ReplayChunk(NamedTuple):
    """Some records of one state; see `replay_cache`."""

    applied_index: int
    state_hash: int
    records: bytes


class ReplayStore(Protocol):
    """Keeps chunks for the next start, without a guarantee. Only `read` and `close` may wait for a disk."""

    small_store_bytes: int
    """A store of up to this size needs none."""

    def read(self) -> Iterator[ReplayChunk]:
        """Yield the chunks of earlier runs, by applied index."""

    def append(self, chunk: ReplayChunk) -> None:
        """Add a chunk."""

    def seal(self) -> None:
        """Mark the added chunks for `remove_sealed`, and those of earlier runs if all have been read."""

    def remove_sealed(self) -> None:
        """Remove the marked chunks."""

    def clear(self) -> None:
        """Remove all chunks."""

    def close(self) -> None:
        """Finish writing."""


class StoreView(Protocol):
    """A point-in-time view of the store."""

    def range(self, start: bytes, end: bytes, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
        """Yield (key, record) for [start, end) in order or in reverse. An empty `end` means unbounded."""

    def close(self) -> None:
        """Close the view. An open view prevents old pages from being reused."""


class Store(Protocol):
    """A durable sorted map from keys to records."""

    @property
    def meta(self) -> StoreMeta:
        """The metadata of the last completed checkpoint."""

    @property
    def bytes_on_disk(self) -> int:
        """The disk space that the store uses."""

    def get(self, key: bytes) -> bytes | None:
        """Return a key's record as of the last completed checkpoint, or None."""

    def peek(self, key: bytes) -> bytes | None:
        """Return the same as `get`, but raise WouldBlock instead of reading from disk."""

    def is_warm(self, span: Span) -> bool:
        """Return whether a view can read the span without disk I/O."""

    def fetch(self, wanted: list[bytes | Span], done: Callable[[], object]) -> None:
        """Load the records of these keys and spans into memory, off the event loop.

        `done` is then called on the event loop. Only one fetch may run at a time.
        """

    def system_records(self) -> Iterable[tuple[bytes, bytes]]:
        """Return all system records as (key, record). See `Changes.system_records`."""

    def leased(self) -> Iterable[tuple[bytes, int]]:
        """Return (key, lease field) for every key with a lease or a deadline."""

    def measure(self, usage: Usage) -> None:
        """Set an empty `usage` to that of the records."""

    def view(self) -> StoreView:
        """Open a view of the store's current content."""

    def checkpoint(
        self,
        changes: Changes,
        meta: StoreMeta,
        done: Callable[[BaseException | None], None],
    ) -> None:
        """Write `changes` and `meta` in one durable transaction, off the event loop.

        `done` is called on the event loop with None, or with an error, in which case nothing has changed. After
        StoreFull, a retry may succeed.
        """

    def snapshot(self, done: Callable[[Any, BaseException | None], None]) -> None:
        """Create a `Snapshot` of the latest checkpoint off the event loop, then call `done(snapshot, error)` on it.

        The snapshot is reused until there is a newer checkpoint. The error is StoreFull if there is no space for it.
        Concurrent calls are allowed; each caller must close the snapshot that it receives.
        """

    def partial_snapshot(self) -> SnapshotInfo | None:
        """Return the snapshot that `receive` would resume, or None."""

    def receive(self, info: SnapshotInfo) -> IncomingSnapshot:
        """Start or resume receiving a snapshot. Raises SnapshotRefused if this store cannot use it."""

    def install(self) -> StoreMeta:
        """Replace the store's content with the received and verified snapshot. This is synchronous and fast.

        No checkpoint may be in progress and no view may be open. The caller must have restarted the log after the
        snapshot. Once `finish` has succeeded, an installation interrupted by a crash is completed at the next start.
        """

    def close(self) -> None:
        """Close the files. A checkpoint in progress is either completed or discarded entirely."""
