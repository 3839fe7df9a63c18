"""A store that tests drive manually, and deterministic contents for a sequence of checkpoints."""

import queue
import random
import struct
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import TracebackType

from fastkv._core.state.state_hash import hash_of
from fastkv.errors import DamagedStore
from fastkv.kv.store import Changes, CheckpointMirror, StoreMeta
from fastkv.storage.lmdb.store import LmdbStore
from fastkv.storage.lmdb.verify import NO_LIMIT, StoreReport, check_store
from fastkv.storage.lmdb.views import StoreTrees, map_address

MAP_BYTES = 1 << 26
Items = dict[bytes, bytes | None]


class OpenStore:
    """A store with a queue in place of the event loop: posted callbacks run in `run_one`."""

    def __init__(
        self,
        path: Path,
        *,
        cluster: str = "c",
        node_id: str = "node-1",
        map_bytes: int = MAP_BYTES,
        early_map_bytes: int = 0,
        resident_bytes: int = NO_LIMIT,
        max_views: int = 64,
        verify_bytes: int = NO_LIMIT,
        copy: CheckpointMirror | None = None,
    ) -> None:
        self.posted: queue.SimpleQueue[tuple[Callable[..., object], tuple[object, ...]]] = queue.SimpleQueue()
        self.checkpoint_seconds: list[float] = []
        self.corruptions: list[tuple[DamagedStore, bool]] = []
        self.store = LmdbStore(
            path,
            cluster=cluster,
            node_id=node_id,
            map_bytes=map_bytes,
            early_map_bytes=early_map_bytes,
            post_to_loop=lambda callback, *arguments: self.posted.put((callback, arguments)),
            resident_bytes=resident_bytes,
            max_views=max_views,
            on_checkpoint=self.checkpoint_seconds.append,
            verify_bytes=verify_bytes,
            on_corrupt=lambda *reported: self.corruptions.append(reported),
            mirror=copy,
        )

    def __enter__(self) -> OpenStore:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.store.close()

    def start(self, changes: Items, meta: StoreMeta) -> list[BaseException | None]:
        """Start a checkpoint with the correct key count and state hash. Return a list that will get its outcome."""
        outcome: list[BaseException | None] = []
        state = {**self.contents(), **changes}
        whole = {key: record for key, record in state.items() if record is not None}
        meta = replace(meta, key_count=len(whole), state_hash=hash_of(whole.items()))
        self.store.checkpoint(Changes(lambda: sorted(changes.items())), meta, outcome.append)
        return outcome

    def run_one(self) -> None:
        callback, arguments = self.posted.get(timeout=60)
        callback(*arguments)

    def checkpoint(self, changes: Items, meta: StoreMeta) -> BaseException | None:
        """Write a checkpoint and wait for its outcome."""
        outcome = self.start(changes, meta)
        while not outcome:
            self.run_one()
        assert len(outcome) == 1
        return outcome[0]

    def write(self, changes: Items, applied_index: int) -> None:
        assert self.checkpoint(changes, StoreMeta(applied_index, 1, applied_index, 0)) is None

    def contents(self) -> dict[bytes, bytes]:
        view = self.store.view()
        try:
            return dict(view.range(b"", b"", False))
        finally:
            view.close()


def checksums_of(file: Path) -> StoreReport:
    """Read any LMDB file with a store's trees. It need not have a meta record."""
    return check_store(file, content_limit_bytes=NO_LIMIT)


def trees_of(file: Path, found: StoreReport) -> StoreTrees:
    """Return the trees of a file that LMDB has open."""
    return StoreTrees(map_address(file), found.meta_page, found.checksums)


def changes_of(applied_index: int) -> Items:
    """Return the changes of checkpoint `applied_index`: some puts, some deletions, and one value longer than a page."""
    rng = random.Random(applied_index)
    header = struct.pack("<4Q", applied_index, applied_index, 1, 0)
    changes: Items = {b"%03d" % rng.randrange(300): header + b"%d" % applied_index for _ in range(30)}
    changes.update({b"%03d" % rng.randrange(300): None for _ in range(10)})
    changes[b"long"] = header + b"%d" % applied_index * 3000
    return dict(sorted(changes.items()))


def state_at(applied_index: int) -> dict[bytes, bytes]:
    """Return the store's contents after checkpoints 1 to `applied_index`."""
    state: dict[bytes, bytes] = {}
    for index in range(1, applied_index + 1):
        for key, record in changes_of(index).items():
            if record is None:
                state.pop(key, None)
            else:
                state[key] = record
    return state


def meta_at(applied_index: int) -> StoreMeta:
    """Return the metadata of checkpoint `applied_index`."""
    state = state_at(applied_index)
    return StoreMeta(applied_index, 1, applied_index, len(state), hash_of(state.items()))
