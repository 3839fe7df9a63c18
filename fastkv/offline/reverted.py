"""Turns a data directory that was reverted to an older state into an empty one, as after a lost disk (docs/adr/0178).

The running node only leaves a marker and restarts, so a crash at any step continues at the next start. The marker is
the directory that receives the old data. That remains a complete data directory, from which a cluster can be restored.
"""

import logging
from pathlib import Path

from fastkv.offline.repair import DATA, quarantine_path, renew_identity
from fastkv.storage.directory import DataDirectory
from fastkv.storage.identity import IDENTITY_FILE, read_identity
from fastkv.support.fsync import sync_directory, write_durably

log = logging.getLogger(__name__)

MARKER = "reverted"


def mark(path: Path) -> None:
    """Record that the next start must quarantine the data. Raises OSError."""
    (path / MARKER).mkdir(exist_ok=True)
    sync_directory(path)


def quarantine_if_marked(directory: DataDirectory) -> bool:
    """Return whether the data was quarantined. The directory must then be opened again. Raises OSError."""
    path, marker = directory.path, directory.path / MARKER
    if not marker.exists():
        return False
    if not (marker / IDENTITY_FILE).exists():
        write_durably(marker / IDENTITY_FILE, (path / IDENTITY_FILE).read_bytes())
    for name in DATA:
        # After an interruption, opening the directory has created an empty one in place of what was moved.
        if (path / name).exists() and not (marker / name).exists():
            (path / name).rename(marker / name)
    sync_directory(marker)
    sync_directory(path)
    identity = read_identity(marker / IDENTITY_FILE)
    renew_identity(path, identity)
    destination = marker.rename(quarantine_path(path))
    sync_directory(path)
    log.critical(
        "moved the reverted data to %s. This node has forgotten writes and perhaps a vote, so it serves nothing until "
        "you run `fastkv member replace %s` on the other nodes",
        destination, identity["node_id"],
    )  # fmt: skip
    return True
