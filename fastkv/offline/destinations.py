"""Where backups are kept: a directory, or object storage through rclone.

Names are relative, with at most one slash. The methods raise StorageError or OSError.
"""

import hashlib
import json
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from pathlib import Path

from fastkv.errors import BadBackup, StorageError
from fastkv.storage.backup.backup_contents import Contents, read_contents, read_file_contents
from fastkv.storage.backup.backup_format import read_backup, rename_no_replace
from fastkv.storage.file_permissions import chown_to_owner
from fastkv.support.fsync import create_durably, sync_directory

SET_PREFIX = "shards-"
"""How the name of a directory with the backups of all shards begins."""
UNVERIFIED_SUFFIX = ".partial"
"""The suffix of an upload until it has been read back."""
BLOCK_BYTES = 1 << 20
CACHED_BLOCKS = 8
RCLONE_NOT_FOUND = 3
"""The exit status for a missing directory."""


class Directory:
    """An existing directory on this machine. What root stores there belongs to its owner, who expires it later."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def locate(self, name: str) -> str:
        """Return the full name of a file."""
        return str(self._path / name)

    def sizes(self) -> dict[str, int]:
        """Return the size of each file, including those in sets."""
        paths = [*self._path.glob("*"), *self._path.glob(f"{SET_PREFIX}*/*")]
        sizes = {}
        for path in paths:
            try:
                sizes[path.relative_to(self._path).as_posix()] = path.stat().st_size
            except FileNotFoundError:       # another cluster's backup has just renamed or removed it
                continue
        return sizes

    def read(self, name: str) -> bytes:
        """Return a small file."""
        return (self._path / name).read_bytes()

    def read_contents(self, name: str) -> Contents:
        """Describe a backup. Raises BadBackup if it is truncated."""
        read_backup(self._path / name)
        return read_file_contents(self._path / name)

    @contextmanager
    def staging(self) -> Iterator[Path]:
        """Yield the directory in which to create a file for `put`."""
        yield self._path

    def put(self, file: Path, name: str) -> None:
        """Move a synced file to its name, durably."""
        target = self._path / name
        if target != file:
            target.parent.mkdir(exist_ok=True)
            rename_no_replace(file, target)
            file.unlink(missing_ok=True)
            sync_directory(target.parent)
            sync_directory(self._path)
        chown_to_owner(self._path, target, target.parent)

    def write(self, name: str, content: bytes) -> None:
        """Create or replace a small file, atomically and durably."""
        target = self._path / name
        unfinished = target.with_suffix(".tmp")
        with create_durably(target, unfinished=unfinished) as file:
            file.write(content)
            chown_to_owner(self._path, unfinished)
        sync_directory(self._path)

    def remove(self, name: str) -> None:
        """Remove a file, and its set's directory if that is then empty."""
        path = self._path / name
        path.unlink(missing_ok=True)
        if path.parent != self._path and not any(path.parent.iterdir()):
            path.parent.rmdir()


class Remote:
    """A path in rclone's syntax, such as `s3:bucket/prefix`."""

    def __init__(self, path: str) -> None:
        if shutil.which("rclone") is None:
            raise StorageError(f"cannot store backups in {path}: rclone was not found; install it, or add it to PATH")
        self._prefix = path if path.endswith((":", "/")) else f"{path}/"

    def locate(self, name: str) -> str:
        """Return the full name of a file."""
        return self._prefix + name

    def sizes(self) -> dict[str, int]:
        """Return the size of each file that may belong to a backup."""
        wanted = ["--include", "/*.fkvbackup*", "--include", f"/{SET_PREFIX}*/*"]
        brief = ["--files-only", "--no-modtime", "--no-mimetype"]
        listing = _rclone("lsjson", self._prefix, "--recursive", "--max-depth", "2", *wanted, *brief, if_missing=b"[]")
        return {each["Path"]: each["Size"] for each in json.loads(listing)}

    def read(self, name: str) -> bytes:
        """Return a small file."""
        return _rclone("cat", self.locate(name))

    def read_contents(self, name: str) -> Contents:
        """Describe a backup, downloading only a few blocks of it. Raises BadBackup."""

        @lru_cache(CACHED_BLOCKS)
        def read_block(number: int) -> bytes:
            return _rclone("cat", self.locate(name), f"--offset={number * BLOCK_BYTES}", f"--count={BLOCK_BYTES}")

        def read(offset: int, nbytes: int) -> bytes:
            data = bytearray()
            while len(data) < nbytes:
                number, start = divmod(offset + len(data), BLOCK_BYTES)
                if not (piece := read_block(number)[start : start + nbytes - len(data)]):
                    raise ValueError(f"it ends before byte {offset + nbytes}")
                data += piece
            return bytes(data)

        return read_contents(read, self.locate(name))

    @contextmanager
    def staging(self) -> Iterator[Path]:
        """Yield the directory in which to create a file for `put`."""
        with tempfile.TemporaryDirectory(prefix="fastkv-backup-") as directory:
            yield Path(directory)

    def put(self, file: Path, name: str) -> None:
        """Upload a file, and give it its name once it has been read back unchanged."""
        unverified = self.locate(file.name + UNVERIFIED_SUFFIX)
        _rclone("copyto", str(file), unverified, "--no-check-dest")
        with file.open("rb") as local:
            expected = hashlib.file_digest(local, "sha256").hexdigest().encode()
        if not _rclone("hashsum", "sha256", unverified, "--download").startswith(expected):
            _rclone("deletefile", unverified)
            raise BadBackup(f"{unverified} differed from the backup when it was read back, and was deleted")
        _rclone("moveto", unverified, self.locate(name))

    def write(self, name: str, content: bytes) -> None:
        """Create or replace a small file, and read it back."""
        _rclone("rcat", self.locate(name), given=content)
        if self.read(name) != content:
            raise BadBackup(f"{self.locate(name)} differed from what was uploaded when it was read back")

    def remove(self, name: str) -> None:
        """Remove a file."""
        _rclone("deletefile", self.locate(name))


Destination = Directory | Remote


def _rclone(command: str, path: str, *arguments: str, given: bytes = b"", if_missing: bytes | None = None) -> bytes:
    """Run rclone, and return its output. With `if_missing`, a missing directory is no error."""
    done = subprocess.run(["rclone", command, path, *arguments], input=given, capture_output=True, check=False)
    if done.returncode == RCLONE_NOT_FOUND and if_missing is not None:
        return if_missing
    if done.returncode:
        cause = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise StorageError(f"`rclone {command} {path}` failed with status {done.returncode}: {cause}")
    return done.stdout
