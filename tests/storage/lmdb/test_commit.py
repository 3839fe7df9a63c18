"""A commit counts only once it is fully durable: after a crash or power loss, a start finds one consistent state."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from fastkv.storage.lmdb import commit as lmdb_commit
from fastkv.storage.lmdb.format import DATA_FILE, LOCK_FILE
from fastkv.storage.lmdb.verify import NO_LIMIT, check_store
from fastkv.support.fsync import SyncFailed
from tests.storage.stores import OpenStore, changes_of, meta_at, state_at

PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
META_BYTES = 2 * PAGE_BYTES


def checkpoint(opened: OpenStore, index: int) -> BaseException | None:
    return opened.checkpoint(changes_of(index), meta_at(index))


@pytest.fixture
def interrupted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[Path, bytes, bytes]:
    """A store after three checkpoints, its file as the fourth found it, and as LMDB left it."""
    found: list[bytes] = []
    data = tmp_path / "store" / DATA_FILE
    confirm = lmdb_commit.Commit.confirm

    def look(*arguments: object) -> None:
        found.append(data.read_bytes())
        confirm(*arguments)

    with OpenStore(tmp_path / "store") as opened:
        for index in (1, 2, 3):
            assert checkpoint(opened, index) is None
        before = data.read_bytes()
        monkeypatch.setattr(lmdb_commit.Commit, "confirm", look)
        assert checkpoint(opened, 4) is None
        monkeypatch.undo()
    return data, before, found[0]


@pytest.mark.parametrize(
    "lost",
    [
        pytest.param(lambda before, after: after, id="nothing"),
        pytest.param(lambda before, after: after[:META_BYTES] + before[META_BYTES:], id="all-but-the-meta-page"),
        pytest.param(lambda before, after: before[:META_BYTES] + after[META_BYTES:], id="the-meta-page"),
    ],
)
def test_an_interrupted_commit_is_rolled_back(
    interrupted: tuple[Path, bytes, bytes], lost: Callable[[bytes, bytes], bytes]
) -> None:
    data, before, after = interrupted
    data.write_bytes(lost(before, after))
    found = check_store(data, content_limit_bytes=NO_LIMIT)
    assert not found.corruptions
    assert found.meta == meta_at(3)
    for applied in (3, 4, 5):       # and the node goes on from there as ever
        with OpenStore(data.parent) as opened:
            assert opened.store.meta == meta_at(applied)
            assert opened.contents() == state_at(applied)
            assert checkpoint(opened, applied + 1) is None


def test_without_the_marker_a_power_loss_would_corrupt_the_store(interrupted: tuple[Path, bytes, bytes]) -> None:
    """What shows that the test above could fail."""
    data, before, after = interrupted
    metas = bytearray(after[:META_BYTES])
    for page in (0, PAGE_BYTES):
        metas[page + lmdb_commit.UNDO_OFFSET : page + lmdb_commit.SECTOR_BYTES] = bytes(
            lmdb_commit.SECTOR_BYTES - lmdb_commit.UNDO_OFFSET
        )
    data.write_bytes(bytes(metas) + before[META_BYTES:])
    assert check_store(data, content_limit_bytes=NO_LIMIT).corruptions


KILLED = """
import os, pathlib, signal, sys
from fastkv.storage.lmdb import commit as lmdb_commit
from tests.storage.stores import OpenStore, changes_of, meta_at

opened = OpenStore(pathlib.Path(sys.argv[1]))
lmdb_commit.Commit.confirm = lambda *arguments: os.kill(os.getpid(), signal.SIGKILL)
opened.checkpoint(changes_of(4), meta_at(4))
"""


def test_another_open_handle_does_not_bring_the_commit_back(tmp_path: Path) -> None:
    """LMDB's lock file says which transaction is the newest, and lives as long as anybody reads."""
    store = tmp_path / "store"
    with OpenStore(store) as opened:
        for index in (1, 2, 3):
            assert checkpoint(opened, index) is None
    reader = "import lmdb, sys; e = lmdb.open(sys.argv[1], readonly=True); print(flush=True); sys.stdin.read()"
    with subprocess.Popen(
        [sys.executable, "-c", reader, str(store)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as backup:
        assert backup.stdout is not None
        backup.stdout.readline()
        killed = subprocess.run([sys.executable, "-c", KILLED, str(store)], cwd=Path(__file__).parents[3], check=False)
        assert killed.returncode < 0
        for applied in (3, 4, 5):
            with OpenStore(store) as opened:
                assert opened.contents() == state_at(applied)
                assert checkpoint(opened, applied + 1) is None
        backup.communicate(b"")
    assert (store / LOCK_FILE).exists()


def test_a_failed_sync_fails_the_checkpoint(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*arguments: object) -> None:
        raise SyncFailed(5, "fdatasync failed")

    with OpenStore(tmp_path / "store") as opened:
        assert checkpoint(opened, 1) is None
        monkeypatch.setattr(lmdb_commit.Commit, "confirm", fail)
        assert isinstance(checkpoint(opened, 2), SyncFailed)
        assert opened.store.meta == meta_at(1)
    monkeypatch.undo()
    with OpenStore(tmp_path / "store") as opened:
        assert opened.contents() == state_at(1)
