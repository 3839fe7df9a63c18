"""Reads pages of a stopped node's log from its files, without changing them."""

from pathlib import Path
from typing import Any

from fastkv._core.log.append_entries import fill
from fastkv.errors import NoDataDirectory
from fastkv.node.replication.log_inspect import PAGE_BYTES, describe_entries, page_start_index
from fastkv.offline.check import locked
from fastkv.storage.backup.backup_format import Stage, silent_stage
from fastkv.storage.format_versions import check_format_versions
from fastkv.storage.identity import IDENTITY_FILE, read_identity
from fastkv.storage.wal.format import log_identity
from fastkv.storage.wal.read import read_entries
from fastkv.storage.wal.recovery import scan


def read_log(path: Path, first: int, limit: int, stage: Stage = silent_stage) -> dict[str, Any]:
    """Return up to `limit` entries from index `first` (0: the newest entries), in the format of a running node.

    `commit_index` is the last one that the node persisted, which may lag. `applied_index` is unknown.

    Raises NoDataDirectory if `path` is not a data directory, DirectoryInUse if a node is running on it, DamagedLog if
    the log is corrupt, and NewerVersion if a newer release wrote it.
    """
    with locked(path):
        check_format_versions(path)
        identity = read_identity(path / IDENTITY_FILE)
        cluster, node_id = str(identity["cluster"]), str(identity["node_id"])
        with stage("reading the log"):
            found = scan(path / "wal", log_identity(cluster, node_id), keep_bytes=0 if first else PAGE_BYTES)
        if found is None:
            raise NoDataDirectory(f"{path} has no log yet")
        index, state = found.index, found.hard_state
        start = page_start_index(first, limit, index.base_index, index.last_index)
        if not first and found.tail:        # a page of large entries must still end with the newest one
            start = max(start, found.tail[0].first_index)
        page = fill(read_entries(path / "wal", index, found.salt, start, index.last_index), start, PAGE_BYTES, limit)
    return {
        "node": node_id,
        "directory": str(path),
        "term": state.term,
        "voted_for": state.vote or None,
        "first_index": index.base_index + 1,
        "last_index": index.last_index,
        "durable_index": index.last_index,
        "commit_index": state.commit,
        "applied_index": None,
        "entries": describe_entries(page),
    }
