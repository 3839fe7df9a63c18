"""Empties the data directory of a node that cannot follow a promoted site. The node keeps its identity.

That is safe, because it has acknowledged no entry of the new timeline, and keeps its term and vote. The running node
only leaves a marker and restarts, so a crash at any step continues at the next start.
"""

import json
import shutil
import time
from pathlib import Path

from fastkv.config import OFF, NodeConfig
from fastkv.model.raft_log_types import HardState
from fastkv.offline import postgres
from fastkv.storage.backup.archive import end_runs
from fastkv.storage.directory import HISTORY_NAME, REJOIN_FILE, DataDirectory
from fastkv.storage.wal.format import MIN_SEGMENT_BYTES, log_identity
from fastkv.storage.wal.recovery import scan
from fastkv.storage.wal.wal import Wal
from fastkv.support.fsync import sync_directory, write_durably

DATA = ("store.ready", "store.part", "store.old", "snapshots", "store", "wal", HISTORY_NAME)


def mark(directory: DataDirectory) -> None:
    """Record that the next start must empty the directory. Raises OSError."""
    (directory.path / REJOIN_FILE).touch()
    sync_directory(directory.path)


def empty_if_marked(config: NodeConfig, directory: DataDirectory) -> None:
    """Remove the log, the store and the mirror's rows. Raises StorageError if PostgreSQL is unreachable, or OSError."""
    marker = directory.path / REJOIN_FILE
    if not marker.exists():
        return
    if not marker.stat().st_size:
        found = scan(directory.wal_path, log_identity(config.cluster.name, config.node_id))
        hard_state = found.hard_state if found else HardState()
        write_durably(marker, json.dumps([hard_state.term, hard_state.vote]).encode())
    postgres.discard(config)
    if config.backup.archive_dir != OFF:
        suffix = time.strftime("superseded-%Y-%m-%d-%H%M%S", time.gmtime())
        end_runs(Path(config.backup.archive_dir) / config.node_id, directory.disk, suffix)
    for path in [directory.path / name for name in DATA]:
        if path.exists():
            shutil.rmtree(path)
    log = Wal(directory.wal_path, cluster=config.cluster.name, node_id=config.node_id, segment_bytes=MIN_SEGMENT_BYTES)
    log.append(HardState(*json.loads(marker.read_bytes())), [])
    log.close()
    directory.store_path.mkdir()
    directory.record_join()
    marker.unlink()
    sync_directory(directory.path)
