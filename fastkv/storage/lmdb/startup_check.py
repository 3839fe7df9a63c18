"""Checks the store's file at startup, on a thread, while the rest of the program is imported.

Each takes a few tenths of a second with a million keys, and verification does not need the GIL. It is read-only and
runs before the directory is locked, so its result is used only if it found no corruption and the file has not changed
since.
"""

import os
import threading
from pathlib import Path

from fastkv.errors import FastKVError
from fastkv.storage.lmdb.checksums import StoreChecksums, check_at_start
from fastkv.storage.lmdb.verify import read_metas
from fastkv.storage.write_back import start_write_back

_started: dict[Path, _Check] = {}


def begin(path: Path, verify_bytes: int) -> None:
    """Start checking a file in the background. The file need not exist."""
    _started[path] = _Check(path, verify_bytes)
    _started[path].start()


def finish(path: Path, verify_bytes: int) -> StoreChecksums:
    """Call `check_at_start`, unless a background check has already found the file intact in its current state."""
    if (check := _started.pop(path, None)) is not None:
        check.join()
        if check.checksums is not None and check.fingerprint == _fingerprint(path):
            return check.checksums
    return check_at_start(path, verify_bytes)


class _Check(threading.Thread):
    def __init__(self, path: Path, verify_bytes: int) -> None:
        super().__init__(name="check", daemon=True)
        self._path = path
        self._verify_bytes = verify_bytes
        self.fingerprint: object = None
        self.checksums: StoreChecksums | None = None
        """Those of the file with that fingerprint, if it was found intact."""

    def run(self) -> None:
        try:
            with self._path.open("rb") as file:
                start_write_back(file.fileno())     # a killed node may have left dirty checkpoint pages
            self.fingerprint = _fingerprint(self._path)
            self.checksums = check_at_start(self._path, self._verify_bytes)
        except (OSError, FastKVError):
            return      # `finish` hits the error again and reports it


def _fingerprint(path: Path) -> object:
    """Return the file's inode, size and confirmed commits. Rolling back an unconfirmed commit changes none of them."""
    with path.open("rb") as file:
        stat = os.fstat(file.fileno())
        return stat.st_ino, stat.st_size, read_metas(file.fileno(), stat.st_size)
