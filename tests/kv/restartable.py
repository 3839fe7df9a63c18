"""A state machine on LMDB that can be restarted."""

from __future__ import annotations

from pathlib import Path

from fastkv._core.buffer import WriteBuffer
from fastkv.kv.checkpointer import CheckpointPolicy
from fastkv.kv.scanner import Page
from fastkv.kv.state_machine import StateMachine
from fastkv.wire.client import ScanRequest
from tests.kv.machine import NEVER, segment
from tests.storage.postgres.engines import LMDB, Engine
from tests.storage.stores import MAP_BYTES, OpenStore


class RestartableState:
    """A state machine over its store, from a start to a stop."""

    def __init__(
        self,
        path: Path,
        *,
        map_bytes: int = MAP_BYTES,
        memtable_bytes: int = NEVER,
        retry_ticks: int = 1,
        cluster: str = "c",
        engine: Engine = LMDB,
        lost: bool = False,
    ) -> None:
        """With `lost`, the store's file is made anew from PostgreSQL."""
        copy = engine.copy(cluster=cluster)
        self.opened = OpenStore(path, map_bytes=map_bytes, cluster=cluster, copy=copy)
        if lost and copy is not None:
            copy.read(self.opened.store.fill)
        self.machine = StateMachine(
            self.opened.store,
            CheckpointPolicy(memtable_bytes=memtable_bytes, retry_ticks=retry_ticks, has_mirror=copy is not None),
        )
        self.writing = False

    def apply(self, *entries: tuple[int, bytes]) -> bytes:
        results = WriteBuffer()
        run = segment(self.machine.applied_index + 1, *entries)
        self.machine.apply(run, run.first_index, run.last_index, results)
        return results.take()

    def start_checkpoint(self) -> None:
        before = self.machine.checkpointer.error
        self.machine.checkpointer.start()
        refused = self.machine.checkpointer.error is not before  # answered on the spot: nothing will be posted
        self.writing = not refused

    def finish_checkpoint(self) -> None:
        if self.writing:
            self.opened.run_one()
            self.writing = False

    def page(self, cursor: bytes, limit: int, reverse: bool) -> Page:
        return self.machine.scanner.scan(
            ScanRequest(cursor=cursor, limit=limit, reverse=reverse), max_items=1000, max_bytes=1 << 20
        )

    def contents(self) -> list[tuple[bytes, bytes]]:
        with self.machine.scanner.open_view() as view:
            return list(view.items())

    def stop(self) -> None:
        self.machine.close()
        self.opened.store.close()
