"""Lets a starting node replace its corrupt store without an operator, from its log or from another member.

The node keeps its log, term and vote (docs/adr/0010). Its corrupt file stays until another member has begun to send a
verified snapshot, so that corruption on all nodes destroys nothing. After a crash at any step, the next start repeats
the repair or continues it.
"""

import logging
import shutil
from contextlib import suppress

from fastkv.config import NodeConfig
from fastkv.errors import DamagedStore, StorageError
from fastkv.raft import Membership
from fastkv.storage.directory import AWAITS_SNAPSHOT_FILE, LAST_CORRUPTION_FILE, DataDirectory
from fastkv.storage.lmdb.format import CHECKSUMS_FILES, CORRUPT_FILE, DATA_FILE, LOCK_FILE, decode_meta
from fastkv.storage.lmdb.verify import read_raw_meta
from fastkv.storage.wal.check import check_log
from fastkv.storage.wal.format import log_identity
from fastkv.storage.wal.recovery import with_repair_hint
from fastkv.support.fsync import sync_directory

log = logging.getLogger(__name__)


def discard_corrupt_store(config: NodeConfig, directory: DataDirectory, error: DamagedStore) -> None:
    """Prepare a start without the store. Raises DamagedStore if nothing can replace it, or OSError."""
    found = check_log(directory.wal_path, log_identity(config.cluster.name, config.node_id))
    store, is_log_complete = directory.store_path, found.base_index == 0 and found.last_index > 0
    if found.corruptions:
        raise DamagedStore(with_repair_hint(f"{error}; so is the log"))
    if not is_log_complete and not _has_other_voters(config, directory, found.membership):
        raise DamagedStore(f"{error}. Nothing was changed. No other member can replace it, so restore a backup")
    source = "rebuilding the store from the log" if is_log_complete else "fetching the store from another member"
    log.critical("%s. Check this node's disk; %s", error, source)
    (directory.path / LAST_CORRUPTION_FILE).touch()
    if not is_log_complete:
        (store / AWAITS_SNAPSHOT_FILE).touch()
        sync_directory(store)
    if (ready := store.with_name("store.ready")).exists():      # it may be the corrupt one
        shutil.rmtree(ready)
    for name in (LOCK_FILE, *CHECKSUMS_FILES):
        (store / name).unlink(missing_ok=True)
    # The empty store that awaits a snapshot must not replace the earlier corrupt one.
    files = [file for file in (store / DATA_FILE, store / CORRUPT_FILE) if file.exists()]
    if files:
        max(files, key=lambda file: file.stat().st_size).rename(store / CORRUPT_FILE)
    (store / DATA_FILE).unlink(missing_ok=True)
    sync_directory(store)
    sync_directory(directory.path)


def _has_other_voters(config: NodeConfig, directory: DataDirectory, logged: bytes) -> bool:
    """Return whether another member could lead, by the newest membership that can still be read."""
    encoded, file = logged, directory.store_path / DATA_FILE
    if not encoded:
        with suppress(StorageError, OSError):       # the corruption may be there
            encoded = decode_meta(read_raw_meta(file), file).membership
    voters = Membership.decode(encoded).voters if encoded else config.cluster.nodes
    return any(voter != config.node_id for voter in voters)
