"""A checkpoint of many parts leaves little unwritten, and is atomic for crashes, failures and readers at every step."""

import errno
import os
import random
import re
import threading
from itertools import count, pairwise
from pathlib import Path

import pytest

from fastkv._core.internal_key import internal_key
from fastkv.kv.store import DiskFull, StoreMeta
from fastkv.storage.lmdb import commit, part_writer, write_batches
from fastkv.storage.lmdb.checksums import StoreChecksums
from fastkv.storage.lmdb.format import DATA_FILE
from fastkv.storage.lmdb.verify import NO_LIMIT, verify
from fastkv.storage.lmdb.views import read_image
from fastkv.support.fsync import sync_file
from tests.storage.stores import OpenStore

PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
KEYS = [internal_key(db, b"%04d" % number) for db in (0, 1) for number in range(200)]


def state_at(index):
    """Each state lacks other keys, so that a checkpoint adds, changes and deletes some."""
    return {key: bytes(32) + b"%100d" % index for number, key in enumerate(KEYS) if number % 7 != index}


def changes_to(index):
    return dict.fromkeys(KEYS) | state_at(index)


@pytest.fixture
def opened(tmp_path, monkeypatch):
    """A store with free pages, and with a part for each batch."""
    monkeypatch.setattr(part_writer, "PART_BYTES", 1)
    monkeypatch.setattr(write_batches, "BATCH_ITEMS", 64)
    with OpenStore(tmp_path / "store", verify_bytes=0) as opened:
        for index in (1, 2):
            opened.write(changes_to(index), index)
        yield opened


def before_each_sync(monkeypatch, action):
    monkeypatch.setattr(commit, "sync_file", lambda fd, **options: (action(), sync_file(fd, **options)))


def pages_of(image):
    return [image[at : at + PAGE_BYTES] for at in range(0, len(image), PAGE_BYTES)]


def recover(directory, pages):
    """Start from these pages, check the whole state, write one more checkpoint, and return the recovered index."""
    directory.mkdir()
    (directory / DATA_FILE).write_bytes(b"".join(pages))
    with OpenStore(directory) as recovered:
        index = recovered.store.meta.applied_index
        assert recovered.contents() == state_at(index)
        recovered.write(changes_to(4), 4)
        verify(recovered.store.file, content_limit_bytes=NO_LIMIT)
    return index


def test_a_power_loss_at_any_step_leaves_the_old_state_until_the_confirmation(opened, tmp_path, monkeypatch):
    file, add = opened.store.file, commit.Commit.add
    steps = [[pages_of(file.read_bytes())]]     # each has a synced image, and those that followed until the next sync

    def look():
        steps[-1].append(pages_of(file.read_bytes()))

    with monkeypatch.context() as patched:
        before_each_sync(patched, lambda: (look(), steps.append([steps[-1][-1]])))
        patched.setattr(commit.Commit, "add", lambda *arguments: (add(*arguments), look()))
        opened.write(changes_to(3), 3)
    assert len(steps) > 9
    rng, found = random.Random(1), []
    for number, images in enumerate(steps):
        padded = [image + [bytes(PAGE_BYTES)] * (len(images[-1]) - len(image)) for image in images]
        only_metas = [[*image[:2], *padded[0][2:]] for image in padded[1:]]
        mixed = [rng.choice(versions) for versions in zip(*padded, strict=True)]
        survivors = enumerate([padded[0], padded[-1], mixed, *only_metas])
        found.append({recover(tmp_path / f"{number}-{each}", pages) for each, pages in survivors})
    assert found == [{2}] * (len(steps) - 2) + [{2, 3}, {3}]


def test_a_full_disk_at_any_step_leaves_the_old_state_and_its_checksums(opened, tmp_path, monkeypatch):
    for failing_step in count():
        steps = count()

        def fail(steps=steps, failing_step=failing_step):
            if next(steps) == failing_step:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

        with monkeypatch.context() as patched:
            before_each_sync(patched, fail)
            if (error := opened.checkpoint(changes_to(3), StoreMeta(3))) is None:
                break
        assert isinstance(error, DiskFull)
        assert opened.contents() == state_at(2)
        assert StoreChecksums.load(opened.store.file) is not None
        assert recover(tmp_path / str(failing_step), [opened.store.file.read_bytes()]) == 2
    assert failing_step > 8
    assert opened.contents() == state_at(3)
    _, computed = verify(opened.store.file, content_limit_bytes=NO_LIMIT).verified_pages()
    saved = StoreChecksums.load(opened.store.file).pages
    assert all(saved.pages_of(owner) == computed.pages_of(owner) for owner in (1, 2, 3))
    assert not opened.corruptions


@pytest.mark.parametrize("free_bytes", [1 << 40, 0], ids=["copied", "pinned"])
def test_a_snapshot_between_two_parts_has_the_last_checkpoint(opened, tmp_path, monkeypatch, free_bytes):
    steps, paused, resume = count(), threading.Event(), threading.Event()
    before_each_sync(monkeypatch, lambda: next(steps) == 4 and (paused.set(), resume.wait(60)))
    outcome, snapshots = opened.start(changes_to(3), StoreMeta(3)), []
    assert paused.wait(60)
    monkeypatch.setattr(opened.store, "_free_bytes", lambda: free_bytes)
    opened.store.snapshot(lambda snapshot, error: snapshots.append(snapshot))
    opened.run_one()
    assert opened.contents() == state_at(2)
    resume.set()
    opened.run_one()
    assert outcome == [None]
    opened.write(changes_to(4), 4)
    (snapshot,) = snapshots
    (tmp_path / "image").write_bytes(snapshot.read(0, snapshot.info.nbytes))
    snapshot.close()
    with read_image(tmp_path / "image") as trees:
        assert dict(trees.range(b"", b"")) == state_at(2)


def test_scattered_changes_leave_little_unwritten_and_only_double_the_file(tmp_path, monkeypatch):
    keys, written_bytes = [b"%05d" % number for number in range(48_000)], []

    def count_written_bytes():
        written_bytes.append(int(re.search(r"wchar: (\d+)", Path("/proc/thread-self/io").read_text())[1]))

    before_each_sync(monkeypatch, count_written_bytes)
    with OpenStore(tmp_path, map_bytes=1 << 28) as opened:
        written_bytes.clear()
        for index, changed in enumerate([keys, *[keys[::4]] * 3], 1):
            opened.write(dict.fromkeys(changed, bytes(32) + b"%900d" % index), index)
        assert opened.store.bytes_on_disk < 2.2 * opened.store.used_bytes
    assert written_bytes[-1] - written_bytes[0] > 150 << 20
    assert max(after - before for before, after in pairwise(written_bytes)) < 5 << 20
