"""The check of a store's file at a start, begun on a thread while the rest of the program is imported.

Both take some tenths of a second with a million keys, and the check needs no interpreter. It changes nothing, and comes
before the directory is locked. So it counts only if it found no damage, and the file has not changed since.
"""

from __future__ import annotations

import os
import threading
from pathlib import Path

from fastkv.errors import FastKVError
from fastkv.storage.lmdb.verify import check_store, read_metas, verify
from fastkv.storage.write_back import start_write_back

_started: dict[Path, _Check] = {}


def begin(path: Path, content_limit_bytes: int) -> None:
    """Begin to check a file, which need not be there."""
    _started[path] = _Check(path, content_limit_bytes)
    _started[path].start()


def finish(path: Path, content_limit_bytes: int) -> None:
    """As `pages.verify`, unless a check that was begun has found the file whole as it is now."""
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
        """The state of the file that was found whole."""

    def run(self) -> None:
        try:
            with self._path.open("rb") as file:
                start_write_back(file.fileno())     # a node that was killed may have left a checkpoint's pages
            state = _fingerprint(self._path)
            if not check_store(self._path, content_limit_bytes=self._content_limit_bytes).corruptions:
                self.verified = state
        except (OSError, FastKVError):
            return      # `finish` meets it again, where it is reported


def _fingerprint(path: Path) -> object:
    """Which file this is, and its settled commits: to take back one that is not settled changes neither."""
    with path.open("rb") as file:
        stat = os.fstat(file.fileno())
        return stat.st_ino, stat.st_size, read_metas(file.fileno(), stat.st_size)
