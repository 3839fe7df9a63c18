"""Recognizes the files of Redis' append-only persistence, which cannot be imported.

Their base is the state of the last rewrite. Every later write is a command, and only a Redis server can replay those.
"""

import re
from pathlib import Path

from fastkv.import_export.records import BadImportError

REMEDY = (
    "If that Redis is running, import its URL, or the file that `redis-cli --rdb dump.rdb` saves. Otherwise first "
    "start one on a copy of the directory that contains appendonlydir or appendonly.aof: "
    "`redis-server --dir COPY --appendonly yes`"
)
_BASE = re.compile(r".+\.\d+\.base\.rdb")


def stale_base() -> BadImportError:
    """Return the error for the RDB file with which an append-only directory begins."""
    return BadImportError(
        "the source is incomplete: it is the base of a Redis append-only directory, and lacks every write since the "
        f"last rewrite. {REMEDY}. To import the older state anyway, pass --allow-partial"
    )


def is_append_only_directory(path: Path) -> bool:
    """Return whether a path is Redis' appendonlydir, or the directory above it."""
    return path.is_dir() and (any(path.glob("*.aof")) or (path / "appendonlydir").exists())


def check_name(path: Path, *, partial: bool) -> None:
    """Raise BadImportError if a path's name shows that it belongs to append-only persistence.

    The contents do not always show it: a file of commands can be empty, and a base can be copied from a primary.
    """
    if path.is_dir() or path.name.endswith((".aof", ".aof.manifest")):
        what = "contains" if path.is_dir() else "is one of"
        raise BadImportError(f"{path} {what} Redis' append-only files, which only Redis can replay. {REMEDY}")
    if _BASE.fullmatch(path.name) and not partial:
        raise stale_base()


def newer_log(rdb: Path) -> Path | None:
    """Return an append-only file next to an RDB file that was written after it, or None."""
    logs = [*rdb.parent.glob("*.aof"), *rdb.parent.glob("appendonlydir/*.aof")]
    return next((log for log in logs if log.stat().st_size and log.stat().st_mtime > rdb.stat().st_mtime), None)
