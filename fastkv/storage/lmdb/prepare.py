"""Prepares a store's file for a start: makes an existing one durable, or a new one.

LMDB commits by writing its meta page last. A process that was killed in between leaves a commit that the kernel knows
and the disk may not: the next one reads it, takes for durable what it says, and cuts the log. So what is there is
synced before it is read, and a commit that was not settled (see `lmdb.commit`) is taken back. And a new file of LMDB is
nothing until its first pages are whole; after a power loss it might be neither empty nor a store. So it is made under
another name.

Some releases of the package fail with what a node does. An installer that was told of them would not have taken them,
but not every one asks; so a start looks, too.
"""

from __future__ import annotations

import mmap
import os
from pathlib import Path
from typing import Any

import lmdb

from fastkv.errors import StorageError
from fastkv.storage.fsync import sync_directory, sync_file
from fastkv.storage.lmdb.commit import rollback_interrupted
from fastkv.storage.lmdb.format import DATA_FILE, DATABASES, NAMED_DATABASES

FIRST_MAP_BYTES = 1 << 20
"""Of a new store; whoever opens it says how large it may become."""

BROKEN_VERSIONS = {
    "2.1.0": "it corrupts stores that have values of 2,000 bytes or more",
    "2.2.0": "it cannot write to a store whose map has grown",
    "2.2.1": "it cannot write to a store whose map has grown",
}
"""Releases of the package that are not to be used, and why; pyproject.toml excludes them."""

ENGINE: dict[str, Any] = {"lib_version": 0} if int(lmdb.__version__.partition(".")[0]) >= 3 else {}
"""LMDB 0.9 for a new store, where the package has 1.0 too: that writes another format, which nothing here reads."""


def check_lmdb_version() -> None:
    """StorageError where the installed package is not to be trusted with a store."""
    if reason := BROKEN_VERSIONS.get(lmdb.__version__):
        raise StorageError(f"lmdb {lmdb.__version__} is not supported: {reason}. Run `pip install --upgrade lmdb`")


def make_durable(store: Path) -> bool:
    """Settle and sync the store's file, and its name. False where there is none, or an empty one. OSError."""
    data = store / DATA_FILE
    if not data.exists() or not data.stat().st_size:
        return False
    rollback_interrupted(store)
    fd = os.open(data, os.O_RDONLY | os.O_CLOEXEC)
    try:
        sync_file(fd)
    finally:
        os.close(fd)
    sync_directory(store)
    return True


def create(store: Path) -> None:
    """Make an empty store in the directory: it is there whole and durable, or not at all. OSError, lmdb.Error."""
    unfinished = store / "data.tmp"
    unfinished.unlink(missing_ok=True)
    with lmdb.open(
        str(unfinished), subdir=False, lock=False, map_size=FIRST_MAP_BYTES, max_dbs=NAMED_DATABASES, **ENGINE
    ) as environment:
        for name in DATABASES:
            environment.open_db(name)       # commits, with all before it, and syncs
    unfinished.rename(store / DATA_FILE)
    sync_directory(store)


def can_map(nbytes: int) -> bool:
    """Whether the process has so many addresses left (`ulimit -v`).

    LMDB gives up its old map before it asks for a larger one; an environment without a map cannot be used again.
    """
    try:
        mmap.mmap(-1, nbytes, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS, prot=mmap.PROT_READ).close()
    except (OSError, OverflowError):
        return False
    return True
