"""What the state machine needs of its durable store: a sorted map, and its own progress in the same transaction."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:  # a client-only installation imports this module to save backups
    from fastkv._core.state.store_lookup import Span


@dataclass(frozen=True, slots=True)
class StoreMeta:
    """How far the stored state goes. It is written in the same transaction as the data."""

    applied_index: int = 0
    applied_term: int = 0
    revision: int = 0
    key_count: int = 0
    state_hash: int = 0
    membership: bytes = b""


Items = Iterable[tuple[bytes, bytes | None]]
"""Keys with their records; None for a key that is deleted."""


@dataclass(frozen=True, slots=True)
class Changes:
    """What a checkpoint writes. Another thread asks for each part, and iterates over it, maybe more than once."""

    data: Callable[[], Items]
    """Keys and their records, in order."""
    system_records: Callable[[], Items] = tuple
    """Clients' sessions, and idempotency keys; their keys have eight bytes."""
    urgent: Callable[[], bool] = lambda: True
    """Whether to write without rests for the sake of others. Another thread asks this now and then."""


class StoreFull(Exception):
    """There is no room for a checkpoint now. Nothing was changed; later it may work."""


class StorePinned(StoreFull):
    """There is no room for a checkpoint until the open views are closed."""


class StoreUnavailable(StoreFull):
    """The place where checkpoints have to go cannot be reached now, or refuses them."""


class SnapshotRefused(ValueError):
    """This node cannot use the snapshot that it received. It was removed, and nothing has changed."""


@dataclass(frozen=True, slots=True)
class SnapshotInfo:
    """A snapshot: a copy of a store as of a checkpoint, byte for byte, for another node."""

    applied_index: int
    applied_term: int
    nbytes: int
    checksum: int
    """xxh3_64 of all bytes."""
    kind: str
    """The kind of store that made it. Only a store of the same kind can receive it."""


class Snapshot(Protocol):
    """A snapshot, open for reading."""

    @property
    def info(self) -> SnapshotInfo: ...

    def read(self, offset: int, nbytes: int) -> bytes:
        """Bytes from `offset` on; fewer than asked for only at the end."""

    def close(self) -> None:
        """Close it."""


class IncomingSnapshot(Protocol):
    """A snapshot that is being received. A broken connection or a restart loses nothing."""

    @property
    def offset(self) -> int:
        """How many bytes are here: the offset to go on from."""

    def write(self, data: bytes | memoryview) -> None:
        """Write the bytes at `offset`. OSError if the disk is full or fails."""

    def finish(self, done: Callable[[BaseException | None], None]) -> None:
        """Verify the complete snapshot, away from the loop, and make it ready for `Store.install`.

        `done` is called on the loop: with None, with SnapshotRefused if it is not what was announced, with StoreFull if
        there is no room now, and with any other error if the disk fails.
        """

    def close(self) -> None:
        """Stop for now. The bytes that are here stay, and another `Store.receive` goes on from them."""

    def abort(self) -> None:
        """Delete the bytes that are here."""


class CheckpointMirror(Protocol):
    """Another place that has each checkpoint before the store has it. The store's thread calls it."""

    def write(self, before: StoreMeta, whole: Changes, changes: Changes, meta: StoreMeta) -> None:
        """Take what has changed between `before` and `meta`; `whole` is all that the store had before.

        StoreUnavailable where that is not possible now: then the store takes nothing either.
        """

    def interrupt(self) -> None:
        """Have a `write` that waits for somebody else fail now. For any thread."""

    def close(self) -> None:
        """Let go of it."""


class StoreView(Protocol):
    """The store at one moment, for as long as the view is open."""

    def range(self, start: bytes, end: bytes, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
        """(key, record) of [start, end) in order, or backwards; an empty `end` is no bound."""

    def close(self) -> None:
        """Close the view: while it is open, it keeps old pages alive."""


class Store(Protocol):
    """A durable sorted map from keys to records."""

    @property
    def meta(self) -> StoreMeta:
        """The progress that the last completed checkpoint has stored."""

    @property
    def bytes_on_disk(self) -> int:
        """What the store takes on its disk."""

    def get(self, key: bytes) -> bytes | None:
        """A key's record as of the last completed checkpoint."""

    def peek(self, key: bytes) -> bytes | None:
        """As `get`. WouldBlock where the disk would have to be asked."""

    def is_warm(self, span: Span) -> bool:
        """Whether a view can read these records without the disk."""

    def fetch(self, wanted: list[bytes | Span], done: Callable[[], object]) -> None:
        """Have the disk asked for the records of these keys and spans, away from the loop.

        The loop then calls `done`. One fetch at a time.
        """

    def system_records(self) -> Iterable[tuple[bytes, bytes]]:
        """Every session, idempotency key and lease, as (key, record)."""

    def leased(self) -> Iterable[tuple[bytes, int]]:
        """Every key whose record names a lease, with that field of it."""

    def view(self) -> StoreView:
        """A view of the store as it is now."""

    def checkpoint(
        self,
        changes: Changes,
        meta: StoreMeta,
        done: Callable[[BaseException | None], None],
    ) -> None:
        """Write changes and `meta` in one durable transaction, away from the loop.

        `done` is called on the loop: with None, or with an error, and then nothing has changed. After StoreFull,
        another try may succeed.
        """

    def snapshot(self, done: Callable[[Any, BaseException | None], None]) -> None:
        """Make a `Snapshot` of the newest checkpoint, away from the loop; the loop calls `done(snapshot, error)`.

        The newest snapshot is kept and given out again while there is no newer checkpoint. StoreFull if there is no
        room for one. Several callers may ask at a time; each closes the snapshot that it gets.
        """

    def receive(self, info: SnapshotInfo) -> IncomingSnapshot:
        """Begin to receive a snapshot, or go on where the last try stopped. SnapshotRefused if it is of no use."""

    def install(self) -> StoreMeta:
        """Replace this store's content with the snapshot that was received and finished. Synchronous, and short.

        Allowed only while no checkpoint is being written and no view is open. The caller has made sure that the log
        restarts behind the snapshot. If a crash interrupts the installation, the next start completes it: that holds
        from `finish` on.
        """

    def close(self) -> None:
        """Close the files. A checkpoint under way is either completed or given up as a whole."""
