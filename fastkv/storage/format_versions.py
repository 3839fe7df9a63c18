"""Rejects data from a newer release before `serve`, `check`, `repair` or `inspect` uses it.

Each file stores its format version at a fixed location under a checksum, so a newer file can be distinguished from a
corrupt one. All files are checked up front; otherwise startup could modify one file before rejecting the next.
Integrity is verified later, by the code that reads each file.

| File | Version | Counts as newer if |
|---|---|---|
| identity.json | `format` | its checksum is valid |
| wal/*.wal | in the segment header | the header's checksum is valid |
| wal/sealed | the last digit of its magic | its checksum is valid |
| store/data.mdb and snapshots | LMDB's own, in the meta pages | both pages agree |
| store/data.mdb and snapshots | `format` in fastkv's meta record | its checksum is valid |
"""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path

from fastkv.errors import NewerVersion
from fastkv.storage import identity
from fastkv.storage.lmdb import format as lmdb_format
from fastkv.storage.lmdb import verify as lmdb_verify
from fastkv.storage.wal import format as wal_format
from fastkv.storage.wal import seal as wal_seal
from fastkv.version import __version__


def check_format_versions(path: Path) -> None:
    """Raise NewerVersion if a newer release wrote any file in the data directory. Changes nothing.

    Unreadable files are skipped; the code that needs them reports the error.
    """
    for file, what, newer, known in _files(path):
        found = 0
        with contextlib.suppress(OSError):
            found = newer(file)
        if found:
            raise NewerVersion(
                f"{file} has {what} {found}, but this release (fastkv {__version__}) supports formats up to {known}. "
                "Start the node with the release that wrote the file, or a later one. Nothing was changed"
            )


def _files(path: Path) -> Iterator[tuple[Path, str, Callable[[Path], int], int]]:
    yield path / identity.IDENTITY_FILE, "format", identity.newer_format, identity.FORMAT
    for segment in sorted((path / "wal").glob("*.wal")):
        yield segment, "format", wal_format.newer_segment_format, wal_format.VERSION
    yield path / "wal" / wal_seal.FILE, "format", wal_seal.newer_seal_format, wal_seal.VERSION
    snapshots = sorted((path / "snapshots").glob("*.image"))
    for store in (path / "store" / lmdb_format.DATA_FILE, path / "store.ready" / lmdb_format.DATA_FILE, *snapshots):
        if store.exists():
            yield store, "LMDB format", lmdb_verify.newer_lmdb_format, lmdb_verify.VERSION
            yield store, "format", _newer_store, lmdb_format.FORMAT


def _newer_store(path: Path) -> int:
    return lmdb_format.newer_meta_format(lmdb_verify.read_raw_meta(path))
