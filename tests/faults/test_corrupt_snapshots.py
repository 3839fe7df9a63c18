"""A corrupt or altered store is neither sent nor accepted as a snapshot."""

import dataclasses
from pathlib import Path

import lmdb
import pytest
from xxhash import xxh3_64_intdigest

from fastkv._core.codes import Status
from fastkv._core.frontend.frames import FrameReader
from fastkv._core.state.state_hash import hash_of
from fastkv.errors import DamagedStore
from fastkv.kv.store import Snapshot, SnapshotInfo, SnapshotRefused, StoreMeta
from fastkv.node.replication.snapshots import SnapshotServer
from fastkv.storage.lmdb.format import NAMED_DATABASES, UNCHECKED_FORMAT, decode_meta, encode_meta
from fastkv.storage.lmdb.snapshot import KIND, pending_install
from fastkv.storage.lmdb.verify import NO_LIMIT, check_store
from fastkv.wire.peer import SnapshotRequest, encode_snapshot_request
from tests.node.transfers import parameters
from tests.storage.stores import OpenStore

PAGE = 4096
RECORDS = {b"key %05d" % n: b"value %d " % n * (1000 if n % 50 == 0 else 20) for n in range(600)}
KEYS: dict[bytes, bytes | None] = {**RECORDS}
META = StoreMeta(70, 3, 600, len(RECORDS), hash_of(RECORDS.items()))


def damage(path: Path) -> None:
    """Another byte in each page but for the first two, as a disk may give them back."""
    data = bytearray(path.read_bytes())
    for at in range(2 * PAGE + 3000, len(data), PAGE):
        data[at] ^= 4
    with path.open("r+b") as file:      # in place: others have it mapped
        file.write(data)


def alter(path: Path, *, subdir: bool = True) -> None:
    """Another value, written by LMDB itself: every page is whole, and the content is not what was written."""
    with lmdb.open(str(path), subdir=subdir, max_dbs=NAMED_DATABASES, map_size=1 << 26, lock=False) as environment:
        data = environment.open_db(b"data", create=False)
        with environment.begin(write=True, db=data) as transaction:
            transaction.put(b"key 00007", transaction.get(b"key 00007")[:-1] + b"?")


def snapshot_of(opened: OpenStore) -> tuple[Snapshot | None, BaseException | None]:
    answers: list[tuple[Snapshot | None, BaseException | None]] = []
    opened.store.snapshot(lambda snapshot, error: answers.append((snapshot, error)))
    if not answers:
        opened.run_one()
    return answers[0]


@pytest.fixture
def full(tmp_path: Path) -> OpenStore:
    opened = OpenStore(tmp_path / "one" / "store")
    assert opened.checkpoint(KEYS, META) is None
    return opened


def test_a_store_corrupted_while_open_is_not_sent(full: OpenStore, tmp_path: Path) -> None:
    with full:
        damage(tmp_path / "one" / "store" / "data.mdb")
        snapshot, error = snapshot_of(full)
        assert snapshot is None
        assert isinstance(error, DamagedStore)
        assert not list((tmp_path / "one").glob("snapshots/*.image"))


def test_a_request_for_a_snapshot_reports_a_corrupt_store(full: OpenStore, tmp_path: Path) -> None:
    sent: list[bytes] = []
    with full:

        def send(to: str, frame: bytes) -> bool:
            sent.append(frame)
            return True

        server = SnapshotServer(full.store, send, parameters())
        damage(tmp_path / "one" / "store" / "data.mdb")
        ((*_, body),) = FrameReader(1 << 20).feed(encode_snapshot_request(SnapshotRequest(1, 0, 0, 0, 1000)))
        server.handle_request("node-2", body)
        full.run_one()
        full.run_one()
        assert "data.mdb is corrupt" in str(full.corruptions[0][0])
        ((_, _, code, _, _),) = FrameReader(1 << 20).feed(sent[0])
        assert code == Status.KEY_NOT_FOUND, "it has none to give"
        server.close()


def test_an_altered_store_is_not_trusted(full: OpenStore, tmp_path: Path) -> None:
    full.store.close()
    alter(tmp_path / "one" / "store")
    with pytest.raises(DamagedStore, match="state hash mismatch"):
        OpenStore(tmp_path / "one" / "store")


def test_an_altered_meta_record_is_not_trusted(full: OpenStore, tmp_path: Path) -> None:
    """One that says another applied index would have entries applied twice, or never."""
    full.store.close()
    file = tmp_path / "one" / "store" / "data.mdb"
    data = file.read_bytes()
    wanted = (70).to_bytes(8, "little") + (3).to_bytes(8, "little") + (600).to_bytes(8, "little")
    assert wanted in data
    file.write_bytes(data.replace(wanted, (69).to_bytes(8, "little") + wanted[8:]))
    with pytest.raises(DamagedStore, match="wrong checksum"):
        OpenStore(tmp_path / "one" / "store")


def received(opened: OpenStore, info: SnapshotInfo, content: bytes) -> BaseException | None:
    incoming = opened.store.receive(info)
    incoming.write(content)
    outcome: list[BaseException | None] = []
    incoming.finish(outcome.append)
    opened.run_one()
    return outcome[0]


@pytest.mark.parametrize("how", ["damaged", "altered"])
def test_a_snapshot_of_a_corrupt_store_is_not_accepted(full: OpenStore, tmp_path: Path, how: str) -> None:
    """Its checksum is right: it was made of a damaged store, by a node that has not noticed."""
    with full:
        snapshot, _ = snapshot_of(full)
        assert snapshot is not None
        file = tmp_path / "snapshot"
        file.write_bytes(snapshot.read(0, snapshot.info.nbytes))
        snapshot.close()
    damage(file) if how == "damaged" else alter(file, subdir=False)
    content = file.read_bytes()
    info = SnapshotInfo(70, 3, len(content), xxh3_64_intdigest(content), KIND)
    with OpenStore(tmp_path / "two" / "store") as opened:
        error = received(opened, info, content)
        assert isinstance(error, SnapshotRefused)
        assert "is corrupt" in str(error)
        assert sorted(path.name for path in (tmp_path / "two").iterdir()) == ["store"]


def test_a_snapshot_corrupted_after_verification_is_not_installed(full: OpenStore, tmp_path: Path) -> None:
    with full:
        snapshot, _ = snapshot_of(full)
        assert snapshot is not None
        content = snapshot.read(0, snapshot.info.nbytes)
        with OpenStore(tmp_path / "two" / "store") as opened:
            assert received(opened, snapshot.info, content) is None
        snapshot.close()
    assert pending_install(tmp_path / "two" / "store") == (70, 3)
    damage(tmp_path / "two" / "store.ready" / "data.mdb")
    with pytest.raises(DamagedStore):
        pending_install(tmp_path / "two" / "store", NO_LIMIT)


def test_a_store_above_the_verification_limit_is_still_checked(full: OpenStore, tmp_path: Path) -> None:
    """Its content is not, but its pages are: LMDB must never follow one that leads nowhere."""
    full.store.close()
    file = tmp_path / "one" / "store" / "data.mdb"
    assert not check_store(file, content_limit_bytes=0).content_checked
    assert check_store(file, content_limit_bytes=NO_LIMIT).content_checked
    data = bytearray(file.read_bytes())
    for leaf in (at for at in range(2 * PAGE, len(data), PAGE) if data[at + 10] == 2):
        data[leaf + 17] ^= 0x40         # where the leaf's first node is
    file.write_bytes(data)
    assert check_store(file, content_limit_bytes=0).corruptions


def test_a_store_of_the_previous_format_is_read(tmp_path: Path) -> None:
    stored = encode_meta(dataclasses.replace(META, membership=b"members"))
    old = UNCHECKED_FORMAT.to_bytes(4, "little") + stored[4:-8]
    assert decode_meta(old, tmp_path) == dataclasses.replace(META, membership=b"members")
