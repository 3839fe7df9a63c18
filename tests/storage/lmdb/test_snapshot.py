"""Store snapshots. One that differs from its announcement is rejected and changes nothing."""

import contextlib
import dataclasses
import errno
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import lmdb
import pytest

from fastkv._core.state.state_hash import hash_of
from fastkv.kv.store import Snapshot, SnapshotGone, SnapshotInfo, SnapshotRefused, StoreMeta
from fastkv.storage.lmdb import preallocation
from fastkv.storage.lmdb import snapshot as lmdb_snapshot
from fastkv.storage.lmdb.snapshot import pending_install
from fastkv.storage.lmdb.verify import StoreReport
from fastkv.storage.lmdb.views import SharedReader
from fastkv.support.fsync import SyncFailed, disk_bytes
from tests.framework.cluster import eventually
from tests.storage.snapshots import finish, numbered, snapshot_of, whole
from tests.storage.stores import OpenStore

META = StoreMeta(700, 3, 90, 400, hash_of(numbered(400).items()), b"members")


@pytest.fixture
def sent(tmp_path: Path) -> tuple[SnapshotInfo, bytes]:
    """A snapshot of another node, of 400 keys."""
    with OpenStore(tmp_path / "sender" / "store", node_id="node-2") as sender:
        assert sender.checkpoint(numbered(400), META) is None
        snapshot = snapshot_of(sender)
        content = whole(snapshot)
        snapshot.close()
        return snapshot.info, content


def receiver(tmp_path: Path) -> OpenStore:
    opened = OpenStore(tmp_path / "receiver" / "store")
    if opened.store.meta.applied_index == 0:
        opened.write({b"old": b"value"}, 5)
    return opened


def test_a_snapshot_brings_the_whole_state(tmp_path: Path, sent: tuple[SnapshotInfo, bytes]) -> None:
    info, content = sent
    assert (info.applied_index, info.applied_term, info.nbytes) == (700, 3, len(content))
    with receiver(tmp_path) as opened:
        assert finish(opened, info, content) is None
        assert opened.contents() == {b"old": b"value"}          # nothing changes before the installation
        assert (tmp_path / "receiver" / "store.ready").exists()
        assert opened.store.install() == META
        assert opened.contents() == numbered(400)
        opened.write({b"new": b"value"}, 701)
    with receiver(tmp_path) as opened:                          # it is this node's own store now
        assert opened.contents() == {**numbered(400), b"new": b"value"}
    assert sorted(path.name for path in (tmp_path / "receiver").iterdir()) == ["store"]


def test_a_snapshot_is_of_one_checkpoint_and_does_not_stop_the_next(tmp_path: Path) -> None:
    with OpenStore(tmp_path / "store") as opened:
        opened.checkpoint(numbered(5000), dataclasses.replace(META, applied_index=1))
        answers: list[tuple[Snapshot | None, BaseException | None]] = []
        opened.store.snapshot(lambda snapshot, error: answers.append((snapshot, error)))
        opened.start(numbered(5000, 1), dataclasses.replace(META, applied_index=2))
        opened.run_one()
        opened.run_one()
        ((snapshot, _),) = answers
        assert snapshot is not None
        assert snapshot.info.applied_index in (1, 2)
        newer = snapshot_of(opened)
        assert newer.info.applied_index == 2
        assert whole(snapshot)                                     # still readable
        again = snapshot_of(opened)
        assert again.info == newer.info
        for each in (snapshot, newer, again):
            each.close()
        assert len(list((tmp_path / "snapshots").iterdir())) == 1


def test_the_copy_is_what_was_verified(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A checkpoint that ends between the two is not in the snapshot."""
    with OpenStore(tmp_path / "store") as opened:
        opened.checkpoint(numbered(400), META)
        verify = SharedReader.verify

        def then_write(reader: SharedReader) -> StoreReport:
            found = verify(reader)
            with opened.store._environment.begin(write=True) as transaction:
                transaction.put(b"unseen", b"value", db=opened.store.data)
            return found

        monkeypatch.setattr(SharedReader, "verify", then_write)
        snapshot = snapshot_of(opened)
        assert b"unseen" in opened.store.file.read_bytes()
        assert b"unseen" not in whole(snapshot)
        snapshot.close()


@pytest.mark.parametrize(("number", "kind"), [(errno.EIO, SyncFailed), (errno.ENOSPC, lmdb.Error)])
def test_a_disk_error_during_a_copy_is_distinguished_from_a_full_disk(
    tmp_path: Path, number: int, kind: type[Exception]
) -> None:
    """LMDB passes on the system's text only; the first ends the node, the second passes."""

    class Failing:
        def copyfd(self, fd: int, **how: Any) -> None:
            raise lmdb.Error(f"mdb_env_copyfd3: {os.strerror(number)}")

    with pytest.raises(kind):
        lmdb_snapshot._copy(Failing(), None, tmp_path / "copy")  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("change", "says"),
    [
        (lambda content: content[:-1], "size mismatch"),
        (lambda content: content + b"x", "size mismatch"),
        (lambda content: content[:5000] + bytes([content[5000] ^ 1]) + content[5001:], "checksum mismatch"),
        (lambda content: content[4096:8192] + content[:4096] + content[8192:], "checksum mismatch"),
    ],
    ids=["cut", "longer", "altered", "swapped"],
)
def test_a_snapshot_that_differs_from_its_announcement_is_rejected(
    tmp_path: Path, sent: tuple[SnapshotInfo, bytes], change: Callable[[bytes], bytes], says: str
) -> None:
    info, content = sent
    with receiver(tmp_path) as opened:
        error = finish(opened, info, change(content))
        assert isinstance(error, SnapshotRefused)
        assert says in str(error)
        assert not (tmp_path / "receiver" / "store.ready").exists()
        assert not (tmp_path / "receiver" / "store.part").exists()
        assert opened.contents() == {b"old": b"value"}
        assert finish(opened, info, content) is None            # and the next one is welcome


def test_another_index_than_announced_is_refused(tmp_path: Path, sent: tuple[SnapshotInfo, bytes]) -> None:
    info, content = sent
    with receiver(tmp_path) as opened:
        error = finish(opened, dataclasses.replace(info, applied_index=701), content)
        assert isinstance(error, SnapshotRefused)
        assert "ends with entry 700 of term 3, but entry 701 of term 3 was announced" in str(error)


def test_a_snapshot_of_another_cluster_is_rejected(tmp_path: Path, sent: tuple[SnapshotInfo, bytes]) -> None:
    info, content = sent
    with OpenStore(tmp_path / "receiver" / "store", cluster="other") as opened:
        error = finish(opened, info, content)
        assert isinstance(error, SnapshotRefused)
        assert "is from cluster 'c', but this node is in 'other'" in str(error)


def test_older_snapshots_and_other_kinds_are_rejected_immediately(
    tmp_path: Path, sent: tuple[SnapshotInfo, bytes]
) -> None:
    info, _ = sent
    with receiver(tmp_path) as opened:
        with pytest.raises(SnapshotRefused, match="ends at entry 5, and the store at 5"):
            opened.store.receive(dataclasses.replace(info, applied_index=5))
        with pytest.raises(SnapshotRefused, match="kind 'lmdb-7'"):
            opened.store.receive(dataclasses.replace(info, kind="lmdb-7"))


def test_an_invalid_store_file_is_rejected(tmp_path: Path, sent: tuple[SnapshotInfo, bytes]) -> None:
    content = b"no store at all" * 1000
    info = dataclasses.replace(
        sent[0], nbytes=len(content), checksum=lmdb_snapshot.xxh3_64(content).intdigest()
    )
    with receiver(tmp_path) as opened:
        assert "is corrupt: at byte 0 there is no meta page" in str(finish(opened, info, content))


def test_receiving_resumes_after_an_interruption_and_a_restart(
    tmp_path: Path, sent: tuple[SnapshotInfo, bytes]
) -> None:
    info, content = sent
    for _ in range(3):
        with receiver(tmp_path) as opened:
            incoming = opened.store.receive(info)
            start = incoming.offset
            incoming.write(content[start : start + len(content) // 4])
            incoming.close()
            assert opened.store.receive(info).offset == start + len(content) // 4
    with receiver(tmp_path) as opened:
        assert opened.store.receive(info).offset == 3 * (len(content) // 4)
        assert finish(opened, info, content) is None
    with receiver(tmp_path) as opened:
        assert opened.contents() == numbered(400)


def test_a_different_snapshot_starts_from_scratch(tmp_path: Path, sent: tuple[SnapshotInfo, bytes]) -> None:
    info, content = sent
    with receiver(tmp_path) as opened:
        opened.store.receive(info).write(content[:5000])
        assert opened.store.receive(dataclasses.replace(info, applied_index=800)).offset == 0


class Crash(Exception):
    """The process ends here."""


LAST_STEP_BEFORE_THE_RENAME = 5


@pytest.mark.parametrize("step", range(1, 15))
def test_a_crash_at_any_step_of_an_installation(
    tmp_path: Path, sent: tuple[SnapshotInfo, bytes], monkeypatch: pytest.MonkeyPatch, step: int
) -> None:
    """Before the rename to `store.ready` the old state is there, and from then on the next start has the new one."""
    info, content = sent
    count, ended = 0, False

    def counted(real: Callable[..., object]) -> Callable[..., object]:
        def call(*arguments: object, **named: object) -> object:
            nonlocal count, ended
            count += 1
            if count == step:
                ended = True
            if ended:
                raise Crash
            return real(*arguments, **named)

        return call

    opened = receiver(tmp_path)
    incoming = opened.store.receive(info)
    incoming.write(content)
    opened.store._reader.release()
    opened.store._environment.close()
    with monkeypatch.context() as patched:
        for name in ("rename", "unlink"):
            patched.setattr(Path, name, counted(getattr(Path, name)))
        patched.setattr(lmdb_snapshot, "sync_directory", counted(lmdb_snapshot.sync_directory))
        patched.setattr(lmdb_snapshot, "_set_identity", counted(lmdb_snapshot._set_identity))
        patched.setattr(lmdb_snapshot.shutil, "rmtree", counted(shutil.rmtree))
        with contextlib.suppress(Crash):
            incoming._verify()
            lmdb_snapshot.complete_install(tmp_path / "receiver" / "store")
    renamed = pending_install(tmp_path / "receiver" / "store") is not None
    assert ended == (step <= count)
    with receiver(tmp_path) as after:
        new = after.contents() == numbered(400)
        assert new == (after.store.meta == META)
        assert new or after.contents() == {b"old": b"value"}
        assert new or not renamed
        seen = (count, new)
    assert seen[1] == (step > LAST_STEP_BEFORE_THE_RENAME), seen
    assert not (tmp_path / "receiver" / "store.ready").exists()
    assert not (tmp_path / "receiver" / "store.old").exists()


def test_without_room_for_a_copy_a_snapshot_is_read_from_the_store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    def full(*_: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr("fastkv.storage.lmdb.store.make_snapshot", full)
    with OpenStore(tmp_path / "sender" / "store", node_id="node-2") as sender, receiver(tmp_path) as opened:
        for index in range(1, 5):       # leaves free pages, which the later checkpoints overwrite
            sender.write(dict.fromkeys(numbered(400), b"%d" % index * 500), index)
        sender.write(numbered(400), 700)
        snapshot = snapshot_of(sender)
        for index in range(701, 704):
            sender.write({b"later": b"%d" % index * 5000}, index)
        content = b"".join(snapshot.read(offset, 5000) for offset in range(0, snapshot.info.nbytes, 5000))
        assert finish(opened, snapshot.info, content) is None
        assert opened.store.install().applied_index == 700
        assert opened.contents() == numbered(400)
        snapshot.close()
        with pytest.raises(SnapshotGone):
            snapshot.read(0, 1)


def test_lmdb_itself_agrees_that_a_snapshot_is_a_store(tmp_path: Path, sent: tuple[SnapshotInfo, bytes]) -> None:
    (tmp_path / "copy.mdb").write_bytes(sent[1])
    with lmdb.open(str(tmp_path / "copy.mdb"), subdir=False, readonly=True, lock=False, max_dbs=4) as environment:
        assert environment.stat()["entries"] == 4


def test_a_snapshot_that_the_log_has_overtaken_is_not_installed(
    tmp_path: Path, sent: tuple[SnapshotInfo, bytes]
) -> None:
    info, content = sent
    with receiver(tmp_path) as opened:
        assert finish(opened, info, content) is None
        opened.write({b"later": b"value"}, 900)                 # from here on the log may be cut behind it
    assert pending_install(tmp_path / "receiver" / "store") is None
    with receiver(tmp_path) as opened:
        assert opened.store.meta.applied_index == 900
    assert sorted(path.name for path in (tmp_path / "receiver").iterdir()) == ["store"]


def test_a_half_removed_snapshot_does_not_block_a_start(tmp_path: Path) -> None:
    """By versions that removed it under its own name."""
    with receiver(tmp_path):
        pass
    (tmp_path / "receiver" / "store.ready").mkdir()
    with receiver(tmp_path) as opened:
        assert opened.contents() == {b"old": b"value"}
    assert not (tmp_path / "receiver" / "store.ready").exists()


def test_an_installed_snapshot_takes_over_the_reserve(tmp_path: Path, sent: tuple[SnapshotInfo, bytes]) -> None:
    with receiver(tmp_path) as opened:
        with opened.store.file.open("r+b") as file:
            preallocation.allocate(file.fileno(), 64 << 20)
        assert finish(opened, *sent) is None
        opened.store.install()
        eventually(lambda: disk_bytes(opened.store.file.stat()) >= 64 << 20, within_s=30, what="the reserve")
