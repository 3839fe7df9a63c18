"""Whether this process may read a data directory, which it checks before it judges the content.

To whoever may not read a file it looks like one that is damaged, and a directory that may not be listed looks empty: a
repair would set good data aside, and a start would begin a new log beside the old one.
"""

from __future__ import annotations

import errno
import os
import pwd
from pathlib import Path

from fastkv.errors import NotReadable

DIRECTORIES = ("", "wal", "store", "store.part", "store.ready", "store.old", "snapshots")
DISK_ERRORS = frozenset({errno.EIO, errno.EUCLEAN, errno.EBADMSG})
"""What a file that is damaged answers: whoever reads it says what that means."""


def check_readable(path: Path) -> None:
    """NotReadable where any file of a data directory cannot be opened, and its disk is not to blame."""
    for name in DIRECTORIES:
        directory = path / name
        try:
            with os.scandir(directory) as entries:
                files = [Path(entry.path) for entry in entries if entry.is_file()]
        except (FileNotFoundError, NotADirectoryError):
            continue
        except OSError as error:
            _raise_unless_disk_error(directory, error)
            continue
        for file in files:
            try:
                os.close(os.open(file, os.O_RDONLY | os.O_CLOEXEC))
            except FileNotFoundError:
                continue
            except OSError as error:
                _raise_unless_disk_error(file, error)


def _raise_unless_disk_error(path: Path, error: OSError) -> None:
    if error.errno not in DISK_ERRORS:
        raise NotReadable(f"cannot read {path}: {error.strerror}. {owner_hint(path)}") from None


def owner_hint(path: Path) -> str:
    """A sentence for an error: which user may read the file."""
    try:
        owner = path.stat().st_uid
        return f"It is owned by user {pwd.getpwuid(owner).pw_name}; run fastkv as that user"
    except (OSError, KeyError):
        return "Run fastkv as the user who owns the data directory"


def chown_to_owner(path: Path, *created: Path) -> None:
    """Give files that root has made in a data directory to its owner, who runs the node."""
    if os.geteuid() == 0:
        owner = path.stat()
        for file in created:
            os.chown(file, owner.st_uid, owner.st_gid)
