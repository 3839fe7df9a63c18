"""What a node's store is on: LMDB alone, or PostgreSQL before it. Suites that hold for both run on both."""

from __future__ import annotations

from dataclasses import dataclass

from fastkv.config import PostgresSettings
from fastkv.kv.store import StoreMeta, StoreUnavailable
from fastkv.storage.postgres.mirror import PostgresMirror
from tests.e2e.cluster import eventually

Contents = tuple[StoreMeta, dict[bytes, bytes | None]]


@dataclass(frozen=True, slots=True)
class Engine:
    """Either of them. It can be sent to another process."""

    postgres: PostgresSettings | None = None

    def copy(self, *, cluster: str = "c", node_id: str = "node-1", disk: int = 7) -> PostgresMirror | None:
        """What has the checkpoints of a node before its file; None with LMDB alone."""
        return self.postgres and PostgresMirror(self.postgres, cluster=cluster, node_id=node_id, disk=disk)

    def contents(self, *, cluster: str = "c", node_id: str = "node-1", disk: int = 7) -> Contents:
        """What PostgreSQL has of a node that does not run, once it has noticed that."""
        copy = self.copy(cluster=cluster, node_id=node_id, disk=disk)
        assert copy is not None
        found: list[Contents] = []

        def has_read() -> bool:
            try:
                copy.read(lambda changes, meta: found.append((meta, dict(changes.data()))))
            except StoreUnavailable:
                return False
            return True

        eventually(has_read, within_s=60, what="the end of the node's connection")
        copy.close()
        return found[0]


LMDB = Engine()
