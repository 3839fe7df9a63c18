"""A state machine on LMDB that can be restarted."""

from pathlib import Path

from fastkv.kv.checkpointer import CheckpointPolicy
from tests.kv.lmdb_machine import Machine
from tests.storage.postgres.engines import LMDB, Engine
from tests.storage.stores import MAP_BYTES, OpenStore


class RestartableState(Machine):
    """A state machine over its store, from a start to a stop."""

    def __init__(
        self, path: Path, *, map_bytes: int = MAP_BYTES, cluster: str = "c", engine: Engine = LMDB, lost: bool = False,
        **policy: int,
    ) -> None:  # fmt: skip
        """With `lost`, the store's file is made anew from PostgreSQL."""
        copy = engine.copy(cluster=cluster)
        self.opened = OpenStore(path, map_bytes=map_bytes, cluster=cluster, copy=copy)
        if lost and copy is not None:
            copy.read(self.opened.store.fill)
        super().__init__(self.opened, CheckpointPolicy(has_mirror=copy is not None, **policy), cache_bytes=0)

    def stop(self) -> None:
        self.machine.close()
        self.opened.store.close()
