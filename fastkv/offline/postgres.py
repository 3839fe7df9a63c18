"""The tables in PostgreSQL of a node that does not serve: whether they are whole, and a lost store made from them."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any

from fastkv.config import NodeConfig
from fastkv.errors import ConfigError, StorageError
from fastkv.kv.store import StoreAway
from fastkv.storage.directory import DataDirectory
from fastkv.storage.lmdb.store import LmdbStore
from fastkv.storage.wal.recovery import find_segments

if TYPE_CHECKING:
    from fastkv.storage.postgres.copy import PostgresCopy

log = logging.getLogger(__name__)


def copy_of(config: NodeConfig, disk: int) -> PostgresCopy:
    """The schema of a node with that data directory. ConfigError where psycopg is not installed."""
    try:
        from fastkv.storage.postgres.copy import PostgresCopy
    except ImportError as error:
        missing = f"storage.engine needs more than there is: pip install 'fastkv-raft[postgres]' ({error})"
        raise ConfigError(missing) from None
    return PostgresCopy(config.storage.postgres, cluster=config.cluster.name, node_id=config.node_id, disk=disk)


def examine(config: NodeConfig, disk: int) -> dict[str, Any]:
    """What the tables have, as plain values; `problem` is empty unless they are damaged, or cannot be read."""
    settings = config.storage.postgres
    schema = settings.schema_of(config.node_id)
    try:
        meta, damage = copy_of(config, disk).survey()
        problem = damage and f"{damage}. After `DELETE FROM {schema}.about`, the node writes them anew from its store"
    except StoreAway as away:
        meta, problem = None, str(away)
    return {
        "place": settings.place,
        "schema": schema,
        "applied_index": meta.applied_index if meta else 0,
        "keys": meta.key_count if meta else 0,
        "problem": problem,
    }


def fill_if_lost(store: LmdbStore, copy: PostgresCopy, directory: DataDirectory) -> None:
    """Give an empty store what the tables have, unless the log has it all. StorageError where that cannot be done."""
    segments = find_segments(directory.wal_path)
    if store.meta.applied_index or directory.awaits_snapshot or not segments or segments[0][0] == 1:
        return
    gone = f"the store in {directory.store_path} is gone, and cannot be made anew"
    try:
        meta, damage = copy.survey()
        if damage:
            raise StorageError(f"{gone}: {damage}. After `fastkv repair`, the node gets it from the other members")
        if meta is not None:
            log.info("making the store in %s anew from PostgreSQL, %d keys", directory.store_path, meta.key_count)
            copy.read(store.fill)
    except StoreAway as away:
        raise StorageError(f"{gone} now: {away}") from None
