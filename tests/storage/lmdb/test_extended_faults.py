"""A kill or a full disk during the checkpoint that creates the `extended` tree."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from fastkv._core.internal_key import internal_key
from fastkv.kv.store import StoreFull, StoreMeta
from tests.storage.extended_keys import CHANGES, record
from tests.storage.stores import Items, OpenStore

BEFORE: Items = {b"kept": record(b"1"), internal_key(0, b"\xffkept"): record(b"2")}

KILLED_WRITER = """
import os, pathlib, signal, sys
from fastkv.storage.lmdb import store
from tests.storage.stores import OpenStore
from tests.storage.extended_keys import CHANGES

step = getattr(store.Commit, sys.argv[2])

def step_and_kill(*arguments, **options):
    step(*arguments, **options)
    os.kill(os.getpid(), signal.SIGKILL)

with OpenStore(pathlib.Path(sys.argv[1])) as opened:
    setattr(store.Commit, sys.argv[2], step_and_kill)
    opened.write(CHANGES, 2)
"""


def check_and_finish(path: Path, *, committed: bool) -> None:
    with OpenStore(path) as opened:         # verifies the file
        assert opened.contents() == (BEFORE | CHANGES if committed else BEFORE)
        assert opened.store.meta.applied_index == 1 + committed
        opened.write(CHANGES, 3)
    with OpenStore(path) as opened:
        assert opened.contents() == BEFORE | CHANGES


@pytest.mark.parametrize(("step", "committed"), [("add", False), ("confirm", True)])
def test_a_kill_leaves_the_old_or_the_new_state(tmp_path: Path, step: str, committed: bool) -> None:
    with OpenStore(tmp_path) as opened:
        opened.write(BEFORE, 1)
    command = [sys.executable, "-c", KILLED_WRITER, str(tmp_path), step]
    writer = subprocess.run(command, cwd=Path(__file__).parents[3], timeout=120, check=False)
    assert writer.returncode == -signal.SIGKILL
    check_and_finish(tmp_path, committed=committed)


@pytest.mark.parametrize("reopen", [False, True])
def test_a_full_disk_leaves_the_old_state(small_disk: Path, reopen: bool) -> None:
    path, ballast = small_disk / "store", small_disk / "ballast"
    with OpenStore(path) as opened:
        opened.write(BEFORE, 1)
        space = os.statvfs(small_disk)
        ballast.write_bytes(bytes(space.f_bavail * space.f_frsize - 300_000))
        for _ in range(2):
            assert isinstance(opened.checkpoint(CHANGES, StoreMeta(2)), StoreFull)
            assert opened.contents() == BEFORE
        ballast.unlink()
        if not reopen:
            opened.write(CHANGES, 2)
    check_and_finish(path, committed=not reopen)
