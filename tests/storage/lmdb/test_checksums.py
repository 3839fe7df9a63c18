"""No read of an open store returns corrupt data, whichever byte of its file has changed."""

import os
import random
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from fastkv._core.internal_key import internal_key
from fastkv._core.state.capacity.usage import Usage
from fastkv._core.state.store.page_checksums import Owner
from fastkv._core.state.store.store_lookup import Span
from fastkv.errors import DamagedStore
from fastkv.kv.store import Changes, StoreMeta
from fastkv.storage.lmdb import checksums, scrub
from fastkv.storage.lmdb.checksums import StoreChecksums
from fastkv.storage.lmdb.format import CHECKSUMS_FILES
from tests.storage.stores import OpenStore

PAGE = 4096
BRANCH, LEAF = 1, 2
KEYS = [
    *(b"key %04d" % number + b"." * 200 for number in range(0, 800, 2)),       # three levels
    *(internal_key(1, b"other %03d" % number) for number in range(0, 100, 2)),
    *(b"long" * 300 + b"%d" % number for number in range(0, 6, 2)),
]
MISSING = [key[:-1] + b"/" for key in KEYS] + [b"a", b"z", internal_key(2, b"k")]


def record(key: bytes, version: int) -> bytes:
    return bytes(32) + b"version %d " % version * (1000 if KEYS.index(key) % 60 == 0 else 10)


@pytest.fixture
def opened(tmp_path: Path) -> Iterator[OpenStore]:
    """A store whose free pages have earlier versions of its records."""
    with OpenStore(tmp_path, verify_bytes=0) as opened:
        for version in (1, 2):
            opened.write({key: record(key, version) for key in KEYS}, version)
        yield opened


def used_pages(opened: OpenStore, *owners: Owner) -> list[int]:
    pages = StoreChecksums.compute(opened.store.file).pages
    return [page for owner in owners or (Owner.DATA_TREE, Owner.EXTENDED_TREE) for page in pages.pages_of(owner)]


@contextmanager
def changed(file: Path, offset: int, content: bytes) -> Iterator[None]:
    with file.open("r+b", buffering=0) as opened:
        before = os.pread(opened.fileno(), len(content), offset)
        os.pwrite(opened.fileno(), content, offset)
        yield
        os.pwrite(opened.fileno(), before, offset)


def flipped(file: Path, offset: int, bit: int = 0):
    with file.open("rb") as opened:
        return changed(file, offset, bytes([os.pread(opened.fileno(), 1, offset)[0] ^ 1 << bit]))


def lookups_are_right_or_fail(opened: OpenStore) -> None:
    for key, expected in [*((key, record(key, 2)) for key in KEYS), *((key, None) for key in MISSING)]:
        with suppress(DamagedStore):
            assert opened.store.get(key) == expected


def test_no_flipped_bit_reaches_a_reader(opened: OpenStore) -> None:
    rng, store, everything = random.Random(1), opened.store, sorted((key, record(key, 2)) for key in KEYS)
    span = Span(b"key", b"kez", False, 10_000, 1 << 30)
    chunk = store.get.read_short_keys(span, True)
    for page in used_pages(opened):
        opened.corruptions.clear()
        with flipped(store.file, page * PAGE + rng.choice([rng.randrange(32), rng.randrange(PAGE)]), rng.randrange(8)):
            lookups_are_right_or_fail(opened)
            with suppress(DamagedStore):
                assert store.get.read_short_keys(span, True) in (chunk, None)
            for reverse in (False, True):
                found = []
                with closing(store.view()) as view, pytest.raises(DamagedStore, match=f"page {page},"):
                    found.extend(view.range(b"", b"", reverse))
                assert found == everything[:: -1 if reverse else 1][: len(found)]
            assert opened.corruptions[0][1], "it was reported during the read"


@pytest.mark.integration
def test_a_branch_that_leads_to_another_intact_leaf_gives_no_wrong_result(opened: OpenStore) -> None:
    """Such a leaf has other keys, or is free and has old values."""
    content = opened.store.file.read_bytes()
    leaves = [page for page in range(2, len(content) // PAGE) if content[page * PAGE + 10] == LEAF]
    for parent in (page for page in used_pages(opened) if content[page * PAGE + 10] == BRANCH):
        first_node = parent * PAGE + int.from_bytes(content[parent * PAGE + 16 : parent * PAGE + 18], "little")
        for leaf in leaves:
            with changed(opened.store.file, first_node, leaf.to_bytes(2, "little")):
                lookups_are_right_or_fail(opened)
    assert opened.corruptions


def test_the_walks_of_a_start_are_verified(opened: OpenStore) -> None:
    store = opened.store
    with flipped(store.file, store.file.read_bytes().index(KEYS[5] + record(KEYS[5], 2)) + len(KEYS[5]) + 24):
        with pytest.raises(DamagedStore):
            list(store.leased())
        with pytest.raises(DamagedStore):
            store.measure(Usage())


@pytest.mark.parametrize("seed", range(3))
def test_the_checksums_follow_the_checkpoints(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    with OpenStore(tmp_path, verify_bytes=0) as opened:
        for index in range(1, 25):
            keys = rng.sample(KEYS, rng.choice([1, 20, len(KEYS)]))
            deleted = rng.choice([0, 0.5, 1])
            opened.write({key: None if rng.random() < deleted else record(key, index) for key in keys}, index)
            saved, computed = StoreChecksums.load(opened.store.file), StoreChecksums.compute(opened.store.file)
            assert [saved.pages.pages_of(owner) for owner in Owner] == [computed.pages.pages_of(each) for each in Owner]
            assert saved.pages.mismatches(0, opened.store.file.read_bytes()) == []
        assert opened.corruptions == []


@pytest.mark.parametrize("victim", ["the same leaf", "a leaf that is merged", "the meta page"])
def test_a_checkpoint_does_not_give_corrupt_data_a_valid_checksum(opened: OpenStore, victim: str) -> None:
    store, content = opened.store, opened.store.file.read_bytes()
    offsets = {key: content.index(key + record(key, 2)) for key in KEYS[1:60]}
    same_leaf = [key for key, offset in offsets.items() if offset // PAGE == offsets[KEYS[30]] // PAGE]
    changes = dict.fromkeys(same_leaf[1:])
    offset = {
        "the same leaf": offsets[same_leaf[0]] + 250,
        "a leaf that is merged": offsets[KEYS[KEYS.index(same_leaf[0]) - 1]] + 250,
        "the meta page": 16 + 24 + 48 + 40,      # the root of the main tree
    }[victim]
    with flipped(store.file, offset):
        outcome = []
        store.checkpoint(Changes(lambda: sorted(changes.items())), StoreMeta(3, 1), outcome.append)
        while not outcome:
            opened.run_one()
    assert isinstance(outcome[0], DamagedStore)
    assert opened.corruptions == [(outcome[0], False)]
    assert not any(store.file.with_name(name).exists() for name in CHECKSUMS_FILES)


def test_a_start_of_a_large_store_reads_no_record(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with OpenStore(tmp_path, verify_bytes=0) as opened:
        opened.write({key: record(key, 2) for key in KEYS}, 1)
    with flipped(opened.store.file, opened.store.file.read_bytes().index(b"version 2")):
        monkeypatch.delattr(checksums, "verify")
        with OpenStore(tmp_path, verify_bytes=0) as opened, pytest.raises(DamagedStore):
            opened.contents()
        monkeypatch.undo()
        with pytest.raises(DamagedStore, match="state hash mismatch"):
            OpenStore(tmp_path, verify_bytes=0)


@pytest.mark.parametrize("fault", ["missing", "outdated", "empty", "truncated", "header", "entry"])
def test_a_start_replaces_unusable_checksums(tmp_path: Path, fault: str) -> None:
    """An earlier release leaves them outdated."""
    with OpenStore(tmp_path, verify_bytes=0) as opened:
        opened.write({key: record(key, 1) for key in KEYS}, 1)
        path, other = (tmp_path / name for name in CHECKSUMS_FILES)     # the empty store had the first
        outdated = other.read_bytes()
        opened.write({key: record(key, 2) for key in KEYS}, 2)
    saved = path.read_bytes()
    path.unlink()
    if fault != "missing":
        faulty = {"outdated": outdated, "empty": b"", "truncated": saved[:-9], "header": b"\xff" * 16 + saved[16:]}
        path.write_bytes(faulty.get(fault, saved[:-5] + bytes([saved[-5] ^ 1]) + saved[-4:]))
    assert StoreChecksums.load(opened.store.file) is None
    with OpenStore(tmp_path, verify_bytes=0) as opened:
        assert opened.contents() == {key: record(key, 2) for key in KEYS}
        assert StoreChecksums.load(opened.store.file) is not None


def test_a_crash_at_any_sync_of_a_checkpoint_leaves_valid_checksums(
    opened: OpenStore, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A kill leaves the files as they are. A power failure may also tear checksums that are not synced."""
    directory, fdatasync, crashes = opened.store.file.parent, os.fdatasync, []
    synced = {name: (directory / name).read_bytes() for name in CHECKSUMS_FILES}

    def copy_and_sync(fd: int) -> None:
        for is_torn in (False, True):
            crashes.append(shutil.copytree(directory, tmp_path_factory.mktemp("crash"), dirs_exist_ok=True))
            for name, content in synced.items():
                if is_torn and (directory / name).read_bytes() != content:
                    (crashes[-1] / name).write_bytes(b"")
        fdatasync(fd)
        if (name := Path(os.readlink(f"/proc/self/fd/{fd}")).name) in synced:
            synced[name] = (directory / name).read_bytes()

    monkeypatch.setattr(os, "fdatasync", copy_and_sync)
    for version in (3, 4):
        opened.write({key: record(key, version) for key in KEYS}, version)
    monkeypatch.undo()
    monkeypatch.delattr(checksums, "verify")
    versions = []
    for crash in crashes:
        with OpenStore(crash, verify_bytes=0) as after:
            versions.append(after.store.meta.applied_index)
            assert after.contents() == {key: record(key, versions[-1]) for key in KEYS}
    assert set(versions) == {2, 3, 4}


def test_a_start_verifies_the_pages_that_lmdb_reads(opened: OpenStore) -> None:
    for page in [0, 1, *used_pages(opened, Owner.OTHER_TREE)]:
        with flipped(opened.store.file, page * PAGE + 100):
            assert StoreChecksums.load(opened.store.file) is None
    assert StoreChecksums.load(opened.store.file) is not None


def scrub_once(file: Path) -> None:
    scrubber, saved = scrub.Scrubber(), StoreChecksums.load(file)
    with file.open("r+b") as opened:
        while not scrubber.passes:
            scrubber.step(saved, opened.fileno())


def test_a_scrub_finds_every_corrupt_page_and_ignores_free_ones(
    opened: OpenStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scrub, "CHUNK_BYTES", 16 * PAGE)
    file, used = opened.store.file, used_pages(opened)
    for page in [*used[:: len(used) // 5], max(used)]:
        with flipped(file, page * PAGE + 77), pytest.raises(DamagedStore, match=f"page {page},"):
            scrub_once(file)
    with flipped(file, max(used_pages(opened, Owner.NO_TREE)) * PAGE):
        scrub_once(file)


def test_a_scrub_rewrites_a_page_that_is_intact_in_memory(
    opened: OpenStore, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    file, page = opened.store.file, used_pages(opened)[3]
    content, disk = file.read_bytes(), file.with_name("disk")
    disk.write_bytes(content)
    monkeypatch.setattr(scrub, "open_for_reading", lambda path: os.open(disk, os.O_RDONLY))
    modified_ns = file.stat().st_mtime_ns
    with flipped(disk, page * PAGE + 77):
        scrub_once(file)
    assert "rewrote 1 corrupt pages" in caplog.text
    assert file.read_bytes() == content
    assert file.stat().st_mtime_ns > modified_ns
