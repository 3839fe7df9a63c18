"""A restore into the directory of an earlier one, as when a script that restores and starts a node is repeated.

The directory is never changed. The restore succeeds if it would have created the same one.
"""

from pathlib import Path

from fastkv.config import NodeConfig
from fastkv.errors import RestoreRefused
from fastkv.storage.backup.restore_origin import read_origin
from fastkv.storage.directory import DataDirectory
from fastkv.storage.identity import IDENTITY_FILE, read_identity
from fastkv.storage.lmdb.format import DATA_FILE
from fastkv.storage.lmdb.snapshot import read_meta
from fastkv.storage.wal.format import log_identity
from fastkv.storage.wal.recovery import scan

START_OVER = "move it away, or restore into a new directory"


def restored_backup(config: NodeConfig) -> str | None:
    """Return the identity of the backup that a node was restored from; empty if unknown, and None if it was not."""
    identity = read_identity(path) if (path := config.data_dir / IDENTITY_FILE).exists() else {}
    is_same_node = (identity.get("cluster"), identity.get("node_id")) == (config.cluster.name, config.node_id)
    if not is_same_node or not identity.get("restored"):
        return None
    return origin.backup if (origin := read_origin(config.data_dir)) else ""


def check_unused(config: NodeConfig) -> None:
    """Raise RestoreRefused if a restored node has logged entries, so that its data may differ from the backup."""
    log = scan(config.data_dir / "wal", log_identity(config.cluster.name, config.node_id))
    if log is None or log.index.last_index > log.index.base_index:
        raise RestoreRefused(
            f"{config.data_dir} is not empty: the node was restored, and has run since. To keep its data, just start "
            f"it. To restore it again, {START_OVER}"
        )


def confirm_repetition(target: Path, built: DataDirectory, *, may_have_run: bool) -> int:
    """Return the disk ID of `target`. Raise RestoreRefused unless it began like the directory that was just built."""
    identity = read_identity(target / IDENTITY_FILE)
    is_same = identity["restored"] == built.restored
    if is_same and not may_have_run:        # the fingerprint lacks the members' addresses
        is_same = read_meta(target / "store" / DATA_FILE) == read_meta(built.store_path / DATA_FILE)
    if not is_same:
        raise RestoreRefused(f"{target} is not empty: it was restored with other data, options or nodes; {START_OVER}")
    return int(str(identity["disk"]))
