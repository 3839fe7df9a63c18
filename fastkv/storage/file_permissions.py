"""The permissions of a data directory: this process must be able to read it, and other users must not.

The first is checked before the content is examined. An unreadable file looks corrupt, and an unlistable directory looks
empty. A repair would then quarantine good data, and a start would create a new log next to the old one.

New files are private because of the umask of the `fastkv` command; see `cli.umask`.
"""

import errno
import logging
import os
import stat
import sys
from contextlib import suppress
from pathlib import Path

from fastkv.errors import NotReadable

log = logging.getLogger(__name__)

SERVICE_USER = "fastkv"
"""The user of the systemd units and of the image."""
DIRECTORIES = ("", "wal", "store", "store.part", "store.ready", "store.old", "snapshots")
DISK_ERRORS = frozenset({errno.EIO, errno.EUCLEAN, errno.EBADMSG})
"""Errors that indicate corruption. The code that reads the file reports them."""
_SHARED = stat.S_IRWXG | stat.S_IRWXO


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


def make_private(path: Path) -> None:
    """Remove the group's and others' permissions from a data directory and its contents.

    Release 0.6 granted them, and so do `cp` and Kubernetes' fsGroup. The directory's parent, which may be the root of a
    volume, is not changed.
    """
    # Only these links are followed: they may lead to other disks.
    links = [link for name in ("wal", "store", "history") if (link := path / name).is_symlink()]
    for root in (path, *links):
        for directory, _, files in os.walk(root):
            _restrict(directory)
            for name in files:
                if not os.path.islink(file := os.path.join(directory, name)):
                    _restrict(file)


def _restrict(path: str) -> None:
    mode = 0
    try:
        mode = os.stat(path).st_mode
        if mode & _SHARED:
            os.chmod(path, stat.S_IMODE(mode) & ~_SHARED)
    except OSError as error:
        # Another user may own it, the file system may have no modes, or a quarantined file may be corrupt.
        if stat.S_ISDIR(mode) and mode & stat.S_IROTH:
            log.warning("every local user can read %s: cannot change its mode: %s", path, error.strerror)


def owner_hint(path: Path) -> str:
    """Return a hint for an error message that names the user who owns `path`."""
    import pwd  # not on Windows, where the client stores backups with this module

    try:
        if not (owner := path.stat().st_uid):
            return "It is owned by root; run fastkv as root, or give the data directory to its user with `chown -R`"
        return f"It is owned by user {pwd.getpwuid(owner).pw_name}; run fastkv as that user"
    except (OSError, KeyError):
        return "Run fastkv as the user who owns the data directory"


def chown_to_owner(path: Path, *created: Path) -> None:
    """Give the `created` files to the owner of the directory `path`, who runs the service. Do nothing unless root."""
    if _is_root():
        owner = path.stat()
        for file in created:
            os.lchown(file, owner.st_uid, owner.st_gid)


def create_for_node(path: Path) -> None:
    """Create a directory and its missing parents, which `chown_for_node` gives away."""
    if not path.is_dir():
        create_for_node(path.parent)
        path.mkdir(exist_ok=True)
        chown_for_node(path, path.parent)


def chown_for_node(tree: Path, place: Path) -> None:
    """Give a new directory and its contents to the user who will run a node in `place`. Do nothing unless root.

    That is the owner of `place`, or of its parent if it does not exist. A new volume belongs to root, so there it is
    SERVICE_USER, if this machine has that user.
    """
    if not _is_root():
        return
    import pwd

    found = (place if place.exists() else place.parent).stat()
    owner = found.st_uid, found.st_gid
    if not found.st_uid:
        with suppress(KeyError):
            user = pwd.getpwnam(SERVICE_USER)
            owner = user.pw_uid, user.pw_gid
    for directory, _, files in tree.walk(top_down=False):      # the user gets access only once all is done
        for path in (*(directory / name for name in files), directory):
            os.lchown(path, *owner)


def _is_root() -> bool:
    return sys.platform != "win32" and os.geteuid() == 0
