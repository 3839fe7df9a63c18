"""The lossy disk as a FUSE file system, in a separate process that reads commands from its standard input.

    python -m tests.faults.lossy_fs MOUNT_POINT DISK_FILE

The disk is loaded from DISK_FILE if that exists, and saved there at a power cut. Commands and responses are JSON lines;
see `LossyMount` for their meaning. The kernel's cache is write-through, so a killed process loses nothing: its data is
in the disk's volatile layer, which represents the page cache.

A *change* is any call that would alter the visible or durable state. Changes are counted by `Kind`, and the n-th of
selected kinds can be armed: before it takes effect, the caller is killed or the power is cut.

Unlike on a real file system, `fstat` fails for an open file that was unlinked, because the kernel does not pass the
descriptor.
"""

import contextlib
import errno
import json
import os
import pickle
import signal
import sys
import threading
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import mfusepy

from tests.faults.lossy_disk import ROOT, Directory, File, Kind, Loss, LossyDisk

CACHE_S = 3600.0
"""The disk changes only through the kernel, so its caches stay valid."""


class LossyFileSystem(mfusepy.Operations):
    """Implements the FUSE operations on a `LossyDisk`."""

    use_ns = True

    def __init__(self, disk: LossyDisk, disk_file: Path) -> None:
        self._disk = disk
        self._disk_file = disk_file
        self._lock = threading.Lock()       # commands arrive on another thread
        self._open: Counter[int] = Counter()
        self._off = False
        """Whether the power is off, so that every call fails."""
        self._armed: Callable[[], None] | None = None
        self._armed_kinds: frozenset[str] = frozenset()
        self._changes = 0
        self._at = 0

    # -- commands ------------------------------------------------------------------------------------------------------

    def execute(self, order: dict[str, Any]) -> dict[str, Any]:
        """Execute a command and return its response."""
        with self._lock:
            answer: dict[str, Any] = getattr(self, "_order_" + order.pop("do"))(**order) or {}
        return answer

    def _order_cut(self, loss: str, seed: int) -> None:
        if not self._off:
            self._off = True
            self._disk.cut(Loss(loss), seed)
            self._disk_file.write_bytes(pickle.dumps(self._disk))

    def _order_lie(self, lies: bool) -> None:
        self._disk.syncs_lie = lies

    def _order_arm(self, at: int, kinds: list[str], loss: str, seed: int) -> None:
        """Kill the caller before the `at`-th change of these kinds, and cut the power too if `loss` is set."""
        self._changes, self._at, self._armed_kinds = 0, at, frozenset(kinds)
        self._armed = (lambda: self._order_cut(loss, seed)) if loss else (lambda: None)

    def _order_changes(self) -> dict[str, Any]:
        return {"changes": self._changes, "fired": self._armed is None, "off": self._off}

    def _alive(self) -> None:
        if self._off:
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    def _change(self, kind: Kind) -> None:
        """Count a change that is about to happen, and trigger the armed fault if it is due."""
        self._alive()
        caller = mfusepy.fuse_get_context()[2]
        if caller == 0 or kind not in self._armed_kinds:
            return          # 0 is the kernel, which writes back mapped pages at unpredictable times
        self._changes += 1
        if self._armed is not None and self._changes == self._at:
            armed, self._armed = self._armed, None
            with contextlib.suppress(ProcessLookupError):
                os.kill(caller, signal.SIGKILL)
            armed()
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    # -- startup -------------------------------------------------------------------------------------------------------

    def init_with_config(self, conn_info: Any, config_3: Any) -> None:
        """Configure the mount: cache indefinitely, and do not rename open files when they are unlinked."""
        config = config_3
        config.hard_remove = config.nullpath_ok = config.kernel_cache = 1
        config.entry_timeout = config.attr_timeout = CACHE_S
        config.negative_timeout = 0.0
        threading.Thread(target=self._listen, daemon=True).start()

    def _listen(self) -> None:
        _respond({"mounted": True})
        for line in sys.stdin:
            _respond(self.execute(json.loads(line)))
        os._exit(0)         # the controlling process has exited

    # -- names ---------------------------------------------------------------------------------------------------------

    def getattr(self, path: str, fh: int | None = None) -> dict[str, Any]:
        """Return the type, size and inode number."""
        with self._lock:
            self._alive()
            number = fh or self._disk.find(path)
            node = self._disk.nodes[number]
            size = len(node.data) if isinstance(node, File) else 0
            return {
                "st_mode": node.mode,
                "st_nlink": 2 if isinstance(node, Directory) else 1,
                "st_size": size,
                "st_blocks": (size + 511) // 512,
                "st_ino": number,
                "st_uid": os.getuid(),
                "st_gid": os.getgid(),
            }

    def readdir(self, path: str, fh: int) -> list[str]:
        """List a directory."""
        with self._lock:
            self._alive()
            return [".", "..", *self._disk.directory(fh).names]

    def opendir(self, path: str) -> int:
        """Open a handle for `readdir` and `fsyncdir`."""
        return self.open(path, 0)

    def releasedir(self, path: str, fh: int) -> int:
        """Release a directory handle."""
        return self.release(path, fh)

    def mkdir(self, path: str, mode: int) -> int:
        """Create a directory."""
        with self._lock:
            self._change(Kind.NAME)
            self._disk.mkdir(path, mode)
        return 0

    def unlink(self, path: str) -> int:
        """Remove a name."""
        with self._lock:
            self._change(Kind.NAME)
            self._disk.remove(path)
        return 0

    def rmdir(self, path: str) -> int:
        """Remove an empty directory."""
        return self.unlink(path)

    def rename(self, old: str, new: str) -> int:
        """Rename a file or directory."""
        with self._lock:
            self._change(Kind.NAME)
            self._disk.rename(old, new)
        return 0

    # -- files ---------------------------------------------------------------------------------------------------------

    def create(self, path: str, mode: int) -> int:
        """Create and open a file."""
        with self._lock:
            self._change(Kind.NAME)
            number = self._disk.create(path, mode)
            self._open[number] += 1
            return number

    def open(self, path: str, flags: int) -> int:
        """Open a file. The handle is its inode number."""
        with self._lock:
            self._alive()
            number = self._disk.find(path)
            self._open[number] += 1
            return number

    def release(self, path: str, fh: int) -> int:
        """Release a handle."""
        with self._lock:
            self._open[fh] -= 1
            self._disk.collect(+self._open)
        return 0

    def read(self, path: str, size: int, offset: int, fh: int) -> bytes:
        """Read the visible contents."""
        with self._lock:
            self._alive()
            return bytes(memoryview(self._disk.file(fh).data)[offset : offset + size])

    def write(self, path: str, data: bytes, offset: int, fh: int) -> int:
        """Write bytes. With O_DSYNC, the kernel requests the sync separately."""
        with self._lock:
            self._change(Kind.WRITE)
            self._disk.file(fh).write(offset, data)
        return len(data)

    def truncate(self, path: str, length: int, fh: int | None = None) -> int:
        """Make a file longer or shorter."""
        with self._lock:
            self._change(Kind.WRITE)
            self._disk.file(fh or self._disk.find(path)).resize(length)
        return 0

    def fallocate(self, path: str, mode: int, offset: int, size: int, fh: int) -> int:
        """Extend the file with zeros. Other modes are not supported."""
        with self._lock:
            if mode:
                raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))
            self._change(Kind.WRITE)
            file = self._disk.file(fh)
            file.resize(max(len(file.data), offset + size))
        return 0

    def fsync(self, path: str, datasync: int, fh: int) -> int:
        """Make a file and its size durable, for both fsync and fdatasync."""
        return self._sync(Kind.SYNC, fh)

    def fsyncdir(self, path: str, datasync: int, fh: int) -> int:
        """Make a directory's names durable."""
        return self._sync(Kind.SYNC_NAMES, fh)

    def _sync(self, kind: Kind, fh: int) -> int:
        with self._lock:
            self._change(kind)
            self._disk.sync(fh)
        return 0

    # -- operations that no test depends on ----------------------------------------------------------------------------

    def chmod(self, path: str, mode: int) -> int:
        """Set the mode, which is as durable as the file."""
        with self._lock:
            self._alive()
            node = self._disk.nodes[self._disk.find(path)]
            node.mode = node.mode & ~0o7777 | mode & 0o7777
        return 0

    def utimens(self, path: str, times: tuple[int, int] | None = None) -> int:
        """Ignore timestamps."""
        return 0

    def statfs(self, path: str) -> dict[str, int]:
        """Always report free space."""
        return {"f_bsize": 4096, "f_frsize": 4096, "f_blocks": 1 << 20, "f_bfree": 1 << 20, "f_bavail": 1 << 20}


class _Mount(mfusepy.FUSE):
    """Fixes the binding, which drops the handle of a truncated file even though the file may no longer have a path."""

    def truncate_fuse_3(self, path: bytes | None, length: int, fip: Any) -> int:
        """Pass libfuse's truncate call on with its handle."""
        return self.operations.truncate((path or b"").decode(), length, fip.contents.fh if fip else None)


def _respond(answer: dict[str, Any]) -> None:
    print(json.dumps(answer), flush=True)


def main() -> None:
    """Serve until the file system is unmounted or the parent process exits."""
    mount_point, disk_file = Path(sys.argv[1]), Path(sys.argv[2])
    disk = pickle.loads(disk_file.read_bytes()) if disk_file.exists() else LossyDisk()
    assert ROOT in disk.nodes
    file_system = LossyFileSystem(disk, disk_file)
    _Mount(file_system, str(mount_point), foreground=True, nothreads=True, fsname="lossy")


if __name__ == "__main__":
    main()
