"""Direct I/O gives the same bytes whether or not the file system supports it."""

import ctypes
import errno
import mmap
import os
import random
import resource
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from fastkv.storage import direct_io
from fastkv.storage.direct_io import CHUNK_BYTES, DirectWriter, open_for_reading

IN_MEMORY = Path("/dev/shm")        # a file system that has nothing but the cache


def written(path: Path, content: bytes, step: int) -> None:
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL)
    writer = DirectWriter(fd)
    try:
        for start in range(0, len(content), step):
            writer.write(content[start : start + step])
        writer.flush()
        assert writer.nbytes == len(content)
    finally:
        writer.close()
        os.close(fd)


def is_cached(path: Path) -> bool:
    """Return whether the file's first page is in memory. Even a read with RWF_NOWAIT could load it."""
    resident = ctypes.c_ubyte()
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 1) as mapped:
        address = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(mapped)))
        assert ctypes.CDLL(None).mincore(address, ctypes.c_size_t(1), ctypes.byref(resident)) == 0
    return bool(resident.value & 1)


@pytest.mark.parametrize("nbytes", [0, 1, 4095, 4096, CHUNK_BYTES, CHUNK_BYTES + 4096, 3 * CHUNK_BYTES + 4097])
@pytest.mark.parametrize("step", [1000, 4096, CHUNK_BYTES + 1, 10 * CHUNK_BYTES])
def test_written_data_can_be_read_back(tmp_path: Path, nbytes: int, step: int) -> None:
    content = random.Random(nbytes).randbytes(nbytes)
    written(tmp_path / "file", content, max(step, nbytes // 1000))
    assert (tmp_path / "file").read_bytes() == content


def test_writing_continues_after_a_flush(tmp_path: Path) -> None:
    fd = os.open(tmp_path / "file", os.O_RDWR | os.O_CREAT)
    writer = DirectWriter(fd)
    parts = [b"a" * 4096, b"b" * 100, b"c" * 9000]
    for part in parts:
        writer.write(part)
        writer.flush()
    writer.close()
    os.close(fd)
    assert (tmp_path / "file").read_bytes() == b"".join(parts)


def test_neither_side_leaves_anything_in_the_cache(tmp_path: Path) -> None:
    content = random.Random(1).randbytes(2 * CHUNK_BYTES)
    once, read, cached = (tmp_path / name for name in ("once", "read", "cached"))
    for path in (once, read, cached):
        written(path, content, 100_000)
    fd = open_for_reading(read)
    with direct_io.mmap.mmap(-1, 4096) as chunk:
        assert os.preadv(fd, [chunk], CHUNK_BYTES) == 4096
        assert chunk[:] == content[CHUNK_BYTES : CHUNK_BYTES + 4096]
    os.close(fd)
    assert cached.read_bytes() == content       # the difference can be told
    assert (is_cached(once), is_cached(read), is_cached(cached)) == (False, False, True)


@contextmanager
def refusing(monkeypatch: pytest.MonkeyPatch, call: str) -> Iterator[None]:
    """A file system that does without O_DIRECT, and says so when it is asked for (`fcntl`), or used."""
    real = getattr(direct_io.fcntl if call == "fcntl" else os, call)

    def refuse(fd: int, *arguments: Any) -> Any:
        if call == "fcntl" and arguments[0] == direct_io.fcntl.F_SETFL and arguments[1] & os.O_DIRECT:
            raise OSError(errno.EINVAL, "not here")
        if call != "fcntl" and direct_io.fcntl.fcntl(fd, direct_io.fcntl.F_GETFL) & os.O_DIRECT:
            raise OSError(errno.EINVAL, "not here")
        return real(fd, *arguments)

    with monkeypatch.context() as patched:
        patched.setattr(direct_io.fcntl if call == "fcntl" else os, call, refuse)
        yield


@pytest.mark.parametrize("calls", [("fcntl", "fcntl"), ("pwrite", "preadv")])
def test_a_file_system_without_direct_io_is_written_and_synced_in_parts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, calls: tuple[str, str]
) -> None:
    content = random.Random(2).randbytes(3 * CHUNK_BYTES)
    syncs: list[int] = []
    monkeypatch.setattr(direct_io, "sync_file", lambda fd, data_only: syncs.append(os.fstat(fd).st_size))
    with refusing(monkeypatch, calls[0]):
        written(tmp_path / "file", content, 70_000)
    assert syncs == [CHUNK_BYTES, 2 * CHUNK_BYTES, 3 * CHUNK_BYTES]
    assert (tmp_path / "file").read_bytes() == content
    with refusing(monkeypatch, calls[1]):
        fd = open_for_reading(tmp_path / "file")
        assert os.pread(fd, 10, 7) == content[7:17]     # unaligned: it is not O_DIRECT
        os.close(fd)


@pytest.mark.skipif(not IN_MEMORY.is_dir(), reason="no file system in memory")
def test_a_file_system_in_memory() -> None:
    path = IN_MEMORY / f"fastkv-test-{os.getpid()}"
    content = random.Random(3).randbytes(CHUNK_BYTES + 12_345)
    try:
        written(path, content, 70_000)
        os.close(open_for_reading(path))
        assert path.read_bytes() == content
    finally:
        path.unlink(missing_ok=True)


def test_a_full_disk_is_reported(tmp_path: Path) -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    fd = os.open(tmp_path / "file", os.O_RDWR | os.O_CREAT)
    writer = DirectWriter(fd)
    resource.setrlimit(resource.RLIMIT_FSIZE, (CHUNK_BYTES, hard))
    try:
        with pytest.raises(OSError, match="File too large"):
            writer.write(bytes(4 * CHUNK_BYTES))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, hard))
        writer.close()
        os.close(fd)
