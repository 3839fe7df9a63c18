"""Helpers for the tests of disk space, quotas and memory."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.framework.cluster import Cluster

MIB = 1 << 20


def directory_bytes(path: Path) -> int:
    """Return the allocated size of a directory whose files may come and go."""
    output = subprocess.run(["du", "-s", "--block-size=1", str(path)], capture_output=True, text=True, check=False)
    return int(output.stdout.split()[0])


@contextmanager
def mounted(path: Path, nbytes: int, kind: str = "tmpfs", *, is_empty: bool = True) -> Iterator[None]:
    """Mount a new tmpfs or ext4 file system, or skip the test."""
    path.mkdir(parents=True)
    command = ["mount", "-t", "tmpfs", "-o", f"size={nbytes}", "fastkv-test", str(path)]
    if kind == "ext4":
        image = path.with_suffix(".image")
        with image.open("wb") as file:
            file.truncate(nbytes)
        subprocess.run(["/sbin/mkfs.ext4", "-q", "-m", "0", "-b", "4096", "-J", "size=4", str(image)], check=True)
        command = ["mount", "-o", "loop", str(image), str(path)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        pytest.skip(f"cannot mount a small {kind} file system: {done.stderr.strip()}")
    try:
        if kind == "ext4" and is_empty:
            (path / "lost+found").rmdir()
        yield
    finally:
        subprocess.run(["umount", "--lazy", str(path)], check=True)


@contextmanager
def on_small_disks(directory: Path, sizes: list[int], *, kind: str = "tmpfs", **options) -> Iterator[Cluster]:
    """Run a cluster in which each node has a file system of its own."""
    with Cluster(directory, len(sizes), **options) as cluster:
        for node, nbytes in zip(cluster, sizes, strict=True):
            cluster.cleanup.enter_context(mounted(node.data_path, nbytes, kind))
        cluster.start()
        yield cluster


def fill_disk(path: Path) -> None:
    """Write a file until its disk is full, as another program would."""
    with path.open("ab", buffering=0) as file, pytest.raises(OSError, match="No space left"):  # noqa: PT012
        while True:
            file.write(bytes(MIB))
