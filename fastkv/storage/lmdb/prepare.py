"""Prepares a store's file at startup: makes an existing file durable, or creates a new one.

A killed process can leave a commit in the page cache that is not on disk. The next process would read it, treat it as
durable and compact the log. So an unconfirmed commit (see `lmdb.commit`) is rolled back, and the file is synced before
it is read. A new LMDB file is invalid until its first pages are complete, so a power loss could leave it neither empty
nor usable. It is therefore created under a temporary name.

Some releases of the lmdb package fail under a node's workload. The package metadata excludes them, but not every
installer honours that, so startup checks as well.
"""

import mmap
import os
from pathlib import Path

import lmdb

from fastkv.errors import StorageError
from fastkv.storage.lmdb.commit import rollback_interrupted
from fastkv.storage.lmdb.format import DATA_FILE, DATABASES, EXTENDED_TREE, NAMED_DATABASES
from fastkv.support.fsync import sync_directory, sync_file

FIRST_MAP_BYTES = 1 << 20
"""The map size of a new store. The real limit is set when the store is opened."""

BROKEN_VERSIONS = {
    "2.1.0": "it corrupts stores that have values of 2,000 bytes or more",
    "2.2.0": "it cannot write to a store whose map has grown",
    "2.2.1": "it cannot write to a store whose map has grown",
}
"""Releases of the lmdb package that must not be used, with the reason. pyproject.toml excludes them."""

LMDB_0_9 = 0
"""The `lib_version` of a new store. The package also has LMDB 1.0, whose file format fastkv cannot read."""


def check_lmdb_version() -> None:
    """Raise StorageError if the installed lmdb package is a known broken release."""
    if reason := BROKEN_VERSIONS.get(lmdb.__version__):
        raise StorageError(f"lmdb {lmdb.__version__} is not supported: {reason}. Run `pip install --upgrade lmdb`")


def make_durable(store: Path) -> bool:
    """Roll back any interrupted commit and sync the store. Return False if its file is missing or empty."""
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
    """Create an empty store in the directory, atomically and durably. Raises OSError or lmdb.Error."""
    unfinished = store / "data.tmp"
    unfinished.unlink(missing_ok=True)
    with lmdb.open(
        str(unfinished),
        subdir=False,
        lock=False,
        map_size=FIRST_MAP_BYTES,
        max_dbs=NAMED_DATABASES,
        lib_version=LMDB_0_9,
    ) as environment:
        for name in (*DATABASES, EXTENDED_TREE):
            environment.open_db(name)       # commits and syncs everything so far
    unfinished.rename(store / DATA_FILE)
    sync_directory(store)


def can_map(nbytes: int) -> bool:
    """Return whether the process has `nbytes` of address space left (`ulimit -v`).

    LMDB unmaps the old map before it requests a larger one, and an environment without a map is unusable.
    """
    try:
        mmap.mmap(-1, nbytes, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS, prot=mmap.PROT_READ).close()
    except (OSError, OverflowError):
        return False
    return True
