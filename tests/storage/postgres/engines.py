"""The storage engines, for suites that run on both: LMDB alone, or LMDB with a PostgreSQL mirror."""

from dataclasses import dataclass

from fastkv.config import PostgresSettings
from fastkv.kv.store import StoreMeta, StoreUnavailable
from fastkv.storage.postgres.mirror import PostgresMirror
from tests.framework.cluster import eventually

Contents = tuple[StoreMeta, dict[bytes, bytes | None]]


@dataclass(frozen=True, slots=True)
class Engine:
    """One of the engines. It can be pickled for another process."""

    postgres: PostgresSettings | None = None

    def copy(self, *, cluster: str = "c", node_id: str = "node-1", disk: int = 7) -> PostgresMirror | None:
        """Return the mirror, which receives a node's checkpoints before its file does; None with LMDB alone."""
        return self.postgres and PostgresMirror(self.postgres, cluster=cluster, node_id=node_id, disk=disk)

    def contents(self, *, cluster: str = "c", node_id: str = "node-1", disk: int = 7) -> Contents:
        """Return a stopped node's data from PostgreSQL, once the server has noticed the disconnect."""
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
