"""The real store in a simulation: LMDB files, with or without PostgreSQL, paced by the simulator.

The node's calls to the store are deferred until the simulator completes them. The store's threads then do the work
while the simulation waits, so that a run stays deterministic.
"""

import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from fastkv._core.state.store.store_lookup import Span, WouldBlock
from fastkv.kv.store import Changes, SnapshotInfo, StoreMeta, StoreUnavailable
from fastkv.storage.lmdb.snapshot import LmdbIncomingSnapshot, pending_install
from fastkv.storage.lmdb.store import Done, SnapshotDone
from fastkv.storage.lmdb.verify import NO_LIMIT
from tests.framework.cluster import eventually
from tests.sim.oracle import Violation
from tests.storage.postgres.engines import Engine
from tests.storage.stores import OpenStore


@dataclass
class RealStores:
    """The stores of a run. Each disk has a directory and a schema. `installed` counts installed snapshots."""

    directory: Path
    engine: Engine
    installed: int = 0
    defragmented: int = 0
    opened: dict[int, RealStore] = field(default_factory=dict)

    def path_of(self, disk: int) -> Path:
        return self.directory / str(disk) / "store"

    def engine_of(self, disk: int) -> Engine:
        return Engine(self.engine.postgres and replace(self.engine.postgres, schema=f"disk_{disk}"))

    def pending_install(self, disk: int) -> tuple[int, int] | None:
        """Close the store of the disk's previous process, and look for an interrupted installation."""
        if disk in self.opened:
            self.opened.pop(disk).close()
        return pending_install(self.path_of(disk), NO_LIMIT)

    def open(self, node_id: str, disk: int, is_cold: Callable[[bytes], bool]) -> RealStore:
        """Open a disk's store for a new process."""
        self.opened[disk] = RealStore(self, node_id, disk, is_cold)
        return self.opened[disk]

    def close(self) -> None:
        for store in self.opened.values():
            store.close()


class RealStore:
    """An `LmdbStore` that is driven like a `MemoryStore`. `is_cold` simulates evictions from the page cache."""

    def __init__(self, stores: RealStores, node_id: str, disk: int, is_cold: Callable[[bytes], bool]) -> None:
        self._stores, self._is_cold = stores, is_cold
        self._copy = stores.engine_of(disk).copy(node_id=node_id, disk=disk)
        self._opened = OpenStore(stores.path_of(disk), node_id=node_id, copy=self._copy)
        self._store = self._opened.store
        self._fetched: set[bytes | Span] = set()
        self._incoming: LmdbIncomingSnapshot | None = None
        self._pending: tuple[Changes, StoreMeta, Done] | None = None
        self.jobs: deque[Callable[[], object]] = deque()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)

    def get(self, key: bytes) -> bytes | None:
        return self._store.get(key)

    def peek(self, key: bytes) -> bytes | None:
        if key not in self._fetched and self._is_cold(key):
            raise WouldBlock(key)
        return self.get(key)

    def is_warm(self, span: Span) -> bool:
        return span in self._fetched or not self._is_cold(span.start)

    # -- background work -----------------------------------------------------------------------------------------------

    def step(self) -> None:
        """Run the oldest of `jobs`."""
        self.jobs.popleft()()

    def _outcome(self, begin: Callable[[Any], None]) -> tuple[Any, ...]:
        """Call `begin(done)`, wait, and return the arguments that `done` receives."""
        told: list[tuple[Any, ...]] = []
        begin(lambda *outcome: told.append(outcome))
        while not told:
            self._opened.run_one()
        return told[0]

    def _later(self, begin: Callable[[Any], None], done: Callable[..., object]) -> None:
        self.jobs.append(lambda: done(*self._outcome(begin)))

    def fetch(self, wanted: list[bytes | Span], done: Callable[[], object]) -> None:
        def fetched() -> None:
            self._fetched.update(wanted)
            done()

        self._later(partial(self._store.fetch, wanted), fetched)

    def snapshot(self, done: SnapshotDone) -> None:
        self._later(self._store.snapshot, done)

    def receive(self, info: SnapshotInfo) -> LmdbIncomingSnapshot:
        incoming = self._incoming = self._store.receive(info)
        incoming.finish = partial(self._later, incoming.finish)     # type: ignore[method-assign]
        return incoming

    def install(self) -> StoreMeta:
        self._stores.installed += 1
        return self._store.install()

    def begin_copy(self) -> None:
        """Make a compact copy, which then follows the checkpoints."""
        if self._store._copy is None:
            copy = self._store.start_copy()
            while not copy.is_verified:
                assert copy.failure is None, copy.failure
                time.sleep(0.001)

    def finish_copy(self) -> None:
        """Replace the file with its copy, unless it is in use."""
        self._stores.defragmented += self._store.replace_with_copy()

    # -- checkpoints ---------------------------------------------------------------------------------------------------

    @property
    def pending(self) -> bool:
        """Whether a checkpoint waits for `complete`."""
        return self._pending is not None

    def checkpoint(self, changes: Changes, meta: StoreMeta, done: Done) -> None:
        self._pending = changes, meta, done

    def complete(self) -> None:
        """Write the pending checkpoint. Raise Violation if PostgreSQL then differs from the file."""
        assert self._pending is not None
        (changes, meta, done), self._pending = self._pending, None

        def is_written() -> bool:
            (error,) = self._outcome(partial(self._store.checkpoint, changes, meta))
            assert error is None or isinstance(error, StoreUnavailable), error
            return error is None

        eventually(is_written, within_s=60, what="PostgreSQL to notice the end of the node's last life")
        if self._copy is not None:
            self._copy.read(self._compare)
        self._fetched.clear()
        done(None)

    def _compare(self, tables: Changes, meta: StoreMeta) -> None:
        found = meta, dict(tables.data()), list(tables.system_records())
        wanted = self._store.meta, self._opened.contents(), list(self._store.system_records())
        if found != wanted:
            raise Violation(f"PostgreSQL has {found}, and the file {wanted}")

    def close(self) -> None:
        """Discard a pending checkpoint, as a crash would."""
        if self._incoming is not None:
            self._incoming.close()
        self._store.close()
