"""Checks the PostgreSQL tables of a stopped or starting node, and rebuilds a lost store from them."""

import logging
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

from fastkv.config import NodeConfig
from fastkv.errors import ConfigError, DataElsewhere, StorageError
from fastkv.kv.store import StoreMeta, StoreUnavailable
from fastkv.storage.backup.restore_origin import read_origin
from fastkv.storage.directory import DataDirectory
from fastkv.storage.identity import IDENTITY_FILE, read_identity
from fastkv.storage.lmdb.store import LmdbStore
from fastkv.storage.wal.recovery import find_segments

if TYPE_CHECKING:
    from fastkv.storage.postgres.mirror import PostgresMirror

log = logging.getLogger(__name__)

PEER_TIMEOUT_S = 2
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


@contextmanager
def importing_psycopg() -> Iterator[None]:
    """Raise ConfigError if the imports in the block fail because psycopg is not installed."""
    try:
        yield
    except ImportError as error:
        missing = f"storage.engine postgres requires psycopg: run `pip install 'psycopg[binary]>=3.1,<4'` ({error})"
        raise ConfigError(missing) from None


def create_mirror(config: NodeConfig, disk: int) -> PostgresMirror:
    """Return the mirror for the data directory with ID `disk`. Raises ConfigError if psycopg is not installed."""
    with importing_psycopg():
        from fastkv.storage.postgres.mirror import PostgresMirror
    return PostgresMirror(
        config.storage.postgres,
        cluster=config.cluster.name,
        node_id=config.node_id,
        disk=disk,
        location=_location(config.cluster.data_dir),
    )


def _location(parent: Path) -> str:
    """Identify the parent of the data directory. Unlike a host name, the result is the same in a new container."""
    try:
        status = parent.stat()
        return f"{BOOT_ID.read_text().strip()} {status.st_dev}:{status.st_ino}"
    except OSError:         # the directory does not exist yet, or /proc is restricted
        return f"{socket.gethostname()} {parent.absolute()}"


def check_access(config: NodeConfig) -> str:
    """Raise ConfigError if PostgreSQL rejects the node's settings. Return the cause if it is unreachable."""
    return create_mirror(config, disk=0).check_access()


def must_join(config: NodeConfig, mirror: PostgresMirror) -> bool:
    """Return whether a node without data has to get it from the other members, because its tables have rows.

    Raises DataElsewhere if no other member is running: then the rows may be the only copy.
    """
    try:
        mirror.check_at_start(StoreMeta(), last_index=0, joins=config.cluster.join, origin=None)
    except DataElsewhere:
        if not _any_peer_listens(config):
            raise
        return True
    return False


def _any_peer_listens(config: NodeConfig) -> bool:
    for node_id, address in config.cluster.nodes.items():
        if node_id != config.node_id:
            try:
                socket.create_connection(address.raft, PEER_TIMEOUT_S).close()
            except OSError:
                continue
            return True
    return False


def check_at_start(
    config: NodeConfig, mirror: PostgresMirror, directory: DataDirectory, meta: StoreMeta, last_index: int
) -> None:
    """Raise DataElsewhere if the tables have data that the node lacks, and cannot get from other members.

    `meta` is that of the store, with the newest membership in the log. `last_index` is the log's last entry.
    Raises ConnectionError if the node is empty and the server unreachable: it might serve in place of a lost cluster.
    """
    if not last_index and not directory.joins:
        if not config.cluster.join and (cause := mirror.check_access()):
            raise ConnectionError(f"a node without data must first check that its tables are empty: {cause}")
        if not must_join(config, mirror):
            return
        directory.record_join()      # it must never bootstrap an empty cluster in place of the old one
    joins = config.cluster.join or directory.joins
    mirror.check_at_start(meta, last_index=last_index, joins=joins, origin=read_origin(directory.path))


def discard(config: NodeConfig) -> bool:
    """Delete the rows that a stopped node's data directory wrote, and return whether there were any.

    Raises StorageError if the server is unreachable.
    """
    identity = config.data_dir / IDENTITY_FILE
    if config.storage.engine != "postgres" or not identity.exists():
        return False
    mirror = create_mirror(config, int(str(read_identity(identity).get("disk", 0))))
    try:
        return mirror.discard()
    except StoreUnavailable as error:
        raise StorageError(f"cannot delete the rows of {config.node_id}: {error}") from None
    finally:
        mirror.close()


def examine(config: NodeConfig, disk: int) -> dict[str, Any]:
    """Describe the tables as JSON-compatible values. `problem` is empty unless they are corrupt or unreadable."""
    settings = config.storage.postgres
    schema = settings.schema_of(config.node_id)
    try:
        mirror = create_mirror(config, disk)
        meta, problem = mirror.diagnose()
        keys = mirror.count_user_keys(meta) if meta else 0
    except StoreUnavailable as error:
        meta, problem, keys = None, str(error), 0
    return {
        "place": settings.location,
        "schema": schema,
        "applied_index": meta.applied_index if meta else 0,
        "keys": keys,
        "problem": problem,
    }


def rebuild_store_if_lost(store: LmdbStore, mirror: PostgresMirror, directory: DataDirectory) -> None:
    """Rebuild an empty store from the tables, unless the log is complete. Raises StorageError if that fails."""
    segments = find_segments(directory.wal_path)
    if store.meta.applied_index or directory.awaits_snapshot or not segments or segments[0][0] == 1:
        return
    gone = f"the store in {directory.store_path} is missing and cannot be rebuilt"
    try:
        meta, corruption = mirror.verify()
        if corruption:
            raise StorageError(f"{gone}: {corruption}. Run `fastkv repair` to fetch it from the other members")
        if meta is not None:
            log.info("rebuilding the store in %s from PostgreSQL, %d keys", directory.store_path, meta.key_count)
            mirror.read(store.fill)
    except StoreUnavailable as error:
        raise StorageError(f"{gone} now: {error}") from None
