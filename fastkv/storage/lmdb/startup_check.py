"""Verifies the store's file at startup, on a thread, while the rest of the program is imported.

Each takes a few tenths of a second with a million keys, and verification does not need the GIL. It is read-only and
runs before the directory is locked, so its result is used only if it found no corruption and the file has not changed
since.
"""

import os
import threading
from pathlib import Path

from fastkv.errors import FastKVError
from fastkv.storage.lmdb.verify import check_store, read_metas, verify
from fastkv.storage.write_back import start_write_back

_started: dict[Path, _Check] = {}


def begin(path: Path, content_limit_bytes: int) -> None:
    """Start verifying a file in the background. The file need not exist."""
    _started[path] = _Check(path, content_limit_bytes)
    _started[path].start()


def finish(path: Path, content_limit_bytes: int) -> None:
    """Call `verify`, unless a background check has already found the file intact in its current state."""
    check = _started.pop(path, None)
    if check is not None:
        check.join()
    if check is None or check.verified != _fingerprint(path):
        verify(path, content_limit_bytes=content_limit_bytes)


class _Check(threading.Thread):
    def __init__(self, path: Path, content_limit_bytes: int) -> None:
        super().__init__(name="check", daemon=True)
        self._path = path
        self._content_limit_bytes = content_limit_bytes
        self.verified: object = None
        """The fingerprint of the file, if it was found intact."""

    def run(self) -> None:
        try:
            with self._path.open("rb") as file:
                start_write_back(file.fileno())     # a killed node may have left dirty checkpoint pages
            state = _fingerprint(self._path)
            if not check_store(self._path, content_limit_bytes=self._content_limit_bytes).corruptions:
                self.verified = state
        except (OSError, FastKVError):
            return      # `finish` hits the error again and reports it


def _fingerprint(path: Path) -> object:
    """Return the file's inode, size and confirmed commits. Rolling back an unconfirmed commit changes none of them."""
    with path.open("rb") as file:
        stat = os.fstat(file.fileno())
        return stat.st_ino, stat.st_size, read_metas(file.fileno(), stat.st_size)
