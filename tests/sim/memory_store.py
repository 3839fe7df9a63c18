"""An in-memory state machine store for simulations. The simulator decides when a checkpoint is durable.

The "disk" is a `StoredState`, which outlives the store as a disk outlives a process. A crash before `complete` loses
the whole checkpoint; data and applied index always move together. The simulator also paces snapshots: the callbacks of
`snapshot` and `finish` wait for `step`.
"""

import pickle
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass, field
from typing import NamedTuple

from xxhash import xxh3_64_intdigest

from fastkv._core.state.capacity.usage import Usage
from fastkv._core.state.store.store_lookup import Span, WouldBlock
from fastkv.kv.store import Changes, SnapshotInfo, SnapshotRefused, StoreMeta

KIND = "memory"
LEASE_FIELD = slice(24, 32)
"""The position of the lease in a record."""


@dataclass
class StoredState:
    """The contents of the disk."""

    records: dict[bytes, bytes] = field(default_factory=dict)
    meta: StoreMeta = field(default_factory=StoreMeta)
    sessions: dict[bytes, bytes] = field(default_factory=dict)
    part: tuple[SnapshotInfo, bytes] | None = None
    """The received part of an incoming snapshot."""
    ready: StoredState | None = None
    """A snapshot that is verified but not yet installed. The next start completes the installation."""

    def pending_install(self) -> tuple[int, int] | None:
        """Return (index, term) of an interrupted snapshot installation; see `lmdb.snapshot.pending_install`."""
        if self.ready is not None and self.ready.meta.applied_index <= self.meta.applied_index:
            self.ready = None
        return None if self.ready is None else (self.ready.meta.applied_index, self.ready.meta.applied_term)

    def exchange(self) -> None:
        """Replace the state with the ready snapshot, if there is one."""
        if self.pending_install() is not None:
            assert self.ready is not None
            ready, self.ready = self.ready, None
            self.records, self.meta, self.sessions = ready.records, ready.meta, ready.sessions

    def crash(self) -> None:
        """Simulate a power loss. A partly received snapshot is lost, because it was not synced."""
        self.part = None


class MemorySnapshot:
    """A `kv.store.Snapshot`."""

    def __init__(self, info: SnapshotInfo, content: bytes) -> None:
        self.info = info
        self._content = content

    def read(self, offset: int, nbytes: int) -> bytes:
        return self._content[offset : offset + nbytes]

    def close(self) -> None:
        """Do nothing: there is no resource to release."""


class MemoryIncoming:
    """A `kv.store.IncomingSnapshot`."""

    def __init__(self, store: MemoryStore, disk: StoredState, info: SnapshotInfo) -> None:
        self._store = store
        self._disk = disk
        self._info = info
        if disk.part is None or disk.part[0] != info:
            disk.part = info, b""

    @property
    def offset(self) -> int:
        return len(self._disk.part[1]) if self._disk.part else 0       # a later process may have installed it

    def write(self, data: bytes | memoryview) -> None:
        assert self._disk.part is not None
        self._disk.part = self._info, self._disk.part[1] + data

    def finish(self, done: Callable[[BaseException | None], None]) -> None:
        self._store.jobs.append(lambda: done(self._verify()))

    def _verify(self) -> BaseException | None:
        assert self._disk.part is not None
        content, self._disk.part = self._disk.part[1], None
        if len(content) != self._info.nbytes or xxh3_64_intdigest(content) != self._info.checksum:
            return SnapshotRefused("the snapshot is not what was announced")
        records, meta, sessions = pickle.loads(content)     # only ever created within a simulation
        if (meta.applied_index, meta.applied_term) != (self._info.applied_index, self._info.applied_term):
            return SnapshotRefused("the snapshot ends with another entry than was announced")
        self._disk.ready = StoredState(records, meta, sessions)
        return None

    def close(self) -> None:
        """Keep the received part."""

    def abort(self) -> None:
        self._disk.part = None


class MemoryView:
    """The records at one moment."""

    def __init__(self, records: dict[bytes, bytes]) -> None:
        self._records = sorted(records.items())

    def range(self, start: bytes, end: bytes, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
        chosen = [item for item in self._records if item[0] >= start and (not end or item[0] < end)]
        return iter(reversed(chosen) if reverse else chosen)

    def close(self) -> None:
        """Do nothing: there is no resource to release."""


class _Checkpoint(NamedTuple):
    """A checkpoint in progress."""

    data: dict[bytes, bytes | None]
    sessions: dict[bytes, bytes | None]
    meta: StoreMeta
    done: Callable[[BaseException | None], None]


class MemoryStore:
    """A `kv.store.Store`."""

    def __init__(self, disk: StoredState, *, is_cold: Callable[[bytes], bool] = lambda key: False) -> None:
        """`is_cold` returns whether a key must be fetched before `peek` can find it."""
        disk.exchange()
        self._disk = disk
        self._is_cold = is_cold
        self._fetched: set[bytes | Span] = set()
        self.jobs: deque[Callable[[], None]] = deque()
        """Pending background work; see `step`."""
        self._pending: _Checkpoint | None = None

    @property
    def meta(self) -> StoreMeta:
        return self._disk.meta

    @property
    def bytes_on_disk(self) -> int:
        return sum(len(key) + len(record) for key, record in self._disk.records.items())

    @property
    def pending(self) -> bool:
        """Whether a checkpoint waits for `complete` or `fail`."""
        return self._pending is not None

    def get(self, key: bytes) -> bytes | None:
        return self._disk.records.get(key)

    def peek(self, key: bytes) -> bytes | None:
        if key not in self._fetched and self._is_cold(key):
            raise WouldBlock(key)
        return self.get(key)

    def is_warm(self, span: Span) -> bool:
        return span in self._fetched or not self._is_cold(span.start)

    def fetch(self, wanted: list[bytes | Span], done: Callable[[], object]) -> None:
        def fetched() -> None:
            self._fetched.update(wanted)
            done()

        self.jobs.append(fetched)

    def view(self) -> MemoryView:
        return MemoryView(self._disk.records)

    def system_records(self) -> list[tuple[bytes, bytes]]:
        return sorted(self._disk.sessions.items())

    def measure(self, usage: Usage) -> None:
        with closing(self.view()) as view:
            usage.add_records(view.range(b"", b"", False))

    def leased(self) -> list[tuple[bytes, int]]:
        found = [(key, int.from_bytes(record[LEASE_FIELD], "little")) for key, record in self._disk.records.items()]
        return [(key, lease) for key, lease in found if lease]

    def checkpoint(
        self, changes: Changes, meta: StoreMeta, done: Callable[[BaseException | None], None]
    ) -> None:
        assert self._pending is None, "one checkpoint at a time"
        self._pending = _Checkpoint(dict(changes.data()), dict(changes.system_records()), meta, done)

    def complete(self) -> None:
        """Make the pending checkpoint durable."""
        assert self._pending is not None
        pending, self._pending = self._pending, None
        for stored, changes in ((self._disk.records, pending.data), (self._disk.sessions, pending.sessions)):
            for key, record in changes.items():
                if record is None:
                    stored.pop(key, None)
                else:
                    stored[key] = record
        self._disk.meta = pending.meta
        self._fetched.clear()
        pending.done(None)

    def fail(self, error: BaseException) -> None:
        """Fail the pending checkpoint, leaving the store unchanged."""
        assert self._pending is not None
        pending, self._pending = self._pending, None
        pending.done(error)

    # -- snapshots -----------------------------------------------------------------------------------------------------

    def step(self) -> None:
        """Run the oldest of `jobs`."""
        self.jobs.popleft()()

    def snapshot(self, done: Callable[[MemorySnapshot | None, BaseException | None], None]) -> None:
        self.jobs.append(lambda: done(self._make_snapshot(), None))

    def _make_snapshot(self) -> MemorySnapshot:
        disk = self._disk
        records, sessions = dict(sorted(disk.records.items())), dict(sorted(disk.sessions.items()))
        content = pickle.dumps((records, disk.meta, sessions), protocol=5)
        meta = disk.meta
        info = SnapshotInfo(meta.applied_index, meta.applied_term, len(content), xxh3_64_intdigest(content), KIND)
        return MemorySnapshot(info, content)

    def partial_snapshot(self) -> SnapshotInfo | None:
        return self._disk.part and self._disk.part[0]

    def receive(self, info: SnapshotInfo) -> MemoryIncoming:
        if info.kind != KIND:
            raise SnapshotRefused(f"a snapshot of kind {info.kind!r} is of no use here")
        if info.applied_index <= self._disk.meta.applied_index:
            raise SnapshotRefused("the snapshot is older than this store")
        return MemoryIncoming(self, self._disk, info)

    def install(self) -> StoreMeta:
        assert self._pending is None, "a checkpoint is under way"
        self._disk.exchange()
        return self._disk.meta

    def close(self) -> None:
        """Discard a pending checkpoint, as a crash would."""
        self._pending = None
        self.jobs.clear()
