"""Checks that this process can read a data directory, before its content is examined.

An unreadable file looks corrupt, and an unlistable directory looks empty. A repair would then quarantine good data, and
a start would create a new log next to the old one.
"""

import errno
import os
import pwd
from pathlib import Path

from fastkv.errors import NotReadable

DIRECTORIES = ("", "wal", "store", "store.part", "store.ready", "store.old", "snapshots")
DISK_ERRORS = frozenset({errno.EIO, errno.EUCLEAN, errno.EBADMSG})
"""Errors that indicate corruption. The code that reads the file reports them."""


def check_readable(path: Path) -> None:
    """Raise NotReadable if a file in the data directory cannot be opened, for a reason other than a disk error."""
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
    """Return a hint for an error message that names the user who owns `path`."""
    try:
        owner = path.stat().st_uid
        return f"It is owned by user {pwd.getpwuid(owner).pw_name}; run fastkv as that user"
    except (OSError, KeyError):
        return "Run fastkv as the user who owns the data directory"


def chown_to_owner(path: Path, *created: Path) -> None:
    """Give the `created` files to the owner of the data directory, who runs the node. Do nothing unless root."""
    if os.geteuid() == 0:
        owner = path.stat()
        for file in created:
            os.chown(file, owner.st_uid, owner.st_gid)
