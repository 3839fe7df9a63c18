"""Backup streams send the store as of one checkpoint to a socket, and abort with an error if they block the store."""

import os
import random
import shutil
import threading
from pathlib import Path
from types import SimpleNamespace

import lmdb
import pytest

from fastkv.errors import DamagedStore
from fastkv.kv.store import StoreFull, StoreMeta
from fastkv.storage.lmdb import backup_stream
from fastkv.storage.lmdb import store as lmdb_store
from fastkv.storage.lmdb.backup_stream import LmdbStream, StreamAborted
from tests.storage.logs import patch
from tests.storage.snapshots import numbered, snapshot_of, whole
from tests.storage.stores import Items, OpenStore
from tests.storage.streams import StreamClient, begin, take_all

LARGE: Items = {b"%06d" % number: random.Random(number).randbytes(1000) for number in range(4000)}
"""More than a socket holds."""


def wait_for_end(opened: OpenStore, client: StreamClient) -> BaseException | None:
    while not client.ends:
        opened.run_one()
    (error,) = client.ends
    return error


def test_a_stream_equals_the_snapshot(tmp_path: Path) -> None:
    with OpenStore(tmp_path / "store") as opened:
        opened.write(LARGE, 7)
        snapshot = snapshot_of(opened)
        stream = begin(opened)
        assert take_all(opened, stream) == whole(snapshot)
        assert (stream.info.applied_index, stream.info.applied_term) == (7, 1)
        assert stream.info.state_hash == opened.store.meta.state_hash
        assert stream.info.kind == snapshot.info.kind
        snapshot.close()


@pytest.mark.parametrize("seed", range(6))
def test_a_stream_matches_its_announcement(tmp_path: Path, seed: int) -> None:
    """Whatever the store has been through: free pages, large values, empty trees."""
    rng = random.Random(seed)
    with OpenStore(tmp_path / "store") as opened:
        for index in range(1, rng.randrange(2, 8)):
            changes: Items = {}
            for _ in range(rng.randrange(1, 300)):
                key = b"%04d" % rng.randrange(1000)
                changes[key] = None if rng.random() < 0.4 else rng.randbytes(rng.choice([0, 90, 600, 5000, 20_000]))
            opened.write(changes, index)
            stream = begin(opened)
            assert len(take_all(opened, stream)) == stream.info.nbytes


def test_a_stream_is_of_one_checkpoint_and_does_not_stop_the_next(tmp_path: Path) -> None:
    with OpenStore(tmp_path / "store") as opened:
        opened.write(LARGE, 1)
        snapshot = snapshot_of(opened)
        client = StreamClient(begin(opened))
        first = client.take(5000)
        for index in (2, 3):
            opened.write(dict.fromkeys(LARGE, b"%d" % index), index)
        assert first + client.take(snapshot.info.nbytes - 5000) == whole(snapshot)
        assert wait_for_end(opened, client) is None
        snapshot.close()
        client.socket.close()


@pytest.mark.parametrize("first_disk_bytes", [1 << 30, 6 << 20])
def test_the_map_covers_the_disk_before_a_reader_needs_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, first_disk_bytes: int
) -> None:
    disk = SimpleNamespace(total=first_disk_bytes)
    monkeypatch.setattr(shutil, "disk_usage", lambda path: disk)
    with OpenStore(tmp_path / "store", map_bytes=6 << 20, early_map_bytes=1 << 40) as opened:
        view = opened.store.view()
        disk.total = 1 << 30
        for index in 1, 2:      # an enlarged disk neither waits for a reader nor ends it
            opened.write({}, index)
        view.close()
        opened.write(LARGE, 3)
        monkeypatch.setattr(opened.store, "_copy_snapshot", lambda _: None)     # as on a disk without room for one
        snapshot, view, stream = snapshot_of(opened), opened.store.view(), begin(opened)
        content = whole(snapshot)
        opened.write({b"more %06d" % number: bytes(1000) for number in range(4000)}, 4)
        assert len(take_all(opened, stream)) == stream.info.nbytes
        assert (dict(view.range(b"", b"", False)), whole(snapshot)) == (LARGE, content)
        view.close()


def test_the_store_aborts_a_stream_if_its_map_has_to_grow(tmp_path: Path) -> None:
    with OpenStore(tmp_path / "store", map_bytes=6 << 20) as opened:
        opened.write(LARGE, 1)
        client = StreamClient(begin(opened))
        client.take(100)                         # and then no more
        more: Items = {b"more %06d" % number: bytes(1000) for number in range(4000)}
        outcomes = []
        while (error := opened.checkpoint(more, StoreMeta(2))) is not None:
            assert isinstance(error, StoreFull)
            outcomes.append(str(error))
        assert "map is full" in outcomes[0]
        assert isinstance(wait_for_end(opened, client), StreamAborted)
        assert len(client.take(1 << 30)) < len(LARGE) * 1000         # what the socket held, and the end
        client.socket.close()
        assert opened.contents() == {**LARGE, **more}


def test_the_store_aborts_a_stream_if_the_disk_is_full(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It keeps old pages from being written again, and the failed transaction from its end."""
    with OpenStore(tmp_path / "store") as opened:
        opened.write(LARGE, 1)
        client = StreamClient(begin(opened))

        def no_room(*_: object) -> None:
            raise OSError(28, os.strerror(28))

        with monkeypatch.context() as patched:
            patched.setattr(lmdb_store.PartWriter, "write", no_room)
            assert isinstance(opened.checkpoint({b"k": b"v"}, StoreMeta(2)), StoreFull)
        assert isinstance(wait_for_end(opened, client), StreamAborted)
        client.socket.close()
        opened.write({b"k": b"v"}, 2)


def test_a_stream_started_while_the_map_has_to_grow_is_aborted_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    resume, describe = threading.Event(), LmdbStream._describe
    # Otherwise the aborted thread could exit before the store checks whether it still reads.
    monkeypatch.setattr(LmdbStream, "_describe", lambda *arguments: resume.wait(60) and describe(*arguments))
    with OpenStore(tmp_path / "store", map_bytes=6 << 20) as opened:
        opened.write(LARGE, 1)
        more: Items = {b"more %06d" % number: bytes(1000) for number in range(4000)}
        assert "map is full" in str(opened.checkpoint(more, StoreMeta(2)))
        answers: list[BaseException | None] = []
        opened.store.stream(lambda stream, error: answers.append(error))
        assert "a snapshot or backup is in progress" in str(opened.checkpoint(more, StoreMeta(2)))
        resume.set()
        while not answers:
            opened.run_one()
        (error,) = answers
        assert error is None or isinstance(error, StreamAborted)      # it may have come so far already
        while (refused := opened.checkpoint(more, StoreMeta(2))) is not None:
            assert isinstance(refused, StoreFull)


@pytest.mark.parametrize("taken", [None, 0, 1000, 2_000_000])
def test_closing_a_stream_stops_its_thread_and_leaks_nothing(tmp_path: Path, taken: int | None) -> None:
    """Whether it was sent to nobody, or not all of it was taken."""
    with OpenStore(tmp_path / "store") as opened:
        opened.write(LARGE, 1)
        before = len(os.listdir("/proc/self/fd"))
        stream = begin(opened)
        ends: list[BaseException | None] = []
        stream.on_end = ends.append
        client = None if taken is None else StreamClient(stream)
        if client is not None:
            ends = client.ends
            assert len(client.take(taken or 0)) == taken
        stream.close("enough")
        stream.close("really")
        stream.join()
        assert not stream.is_reading
        opened.run_one()
        assert isinstance(ends[0], StreamAborted)
        assert str(ends[0]) == "enough"
        if client is not None:
            client.socket.close()
        assert len(os.listdir("/proc/self/fd")) == before
        assert len(take_all(opened, begin(opened))) > 2_000_000        # another one begins anew


def test_a_disconnecting_client_aborts_the_stream(tmp_path: Path) -> None:
    with OpenStore(tmp_path / "store") as opened:
        opened.write(LARGE, 1)
        stream = begin(opened)
        client = StreamClient(stream)
        client.take(1000)
        client.socket.close()
        error = wait_for_end(opened, client)
        assert isinstance(error, lmdb.Error)
        stream.join()


def test_an_unclaimed_stream_is_released(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backup_stream, "IDLE_TIMEOUT_S", 0.05)
    with OpenStore(tmp_path / "store") as opened:
        opened.write(LARGE, 1)
        stream = begin(opened)
        ends: list[BaseException | None] = []
        stream.on_end = ends.append
        stream.join()
        opened.run_one()
        assert "waiting for the download to start" in str(ends[0])
        late = StreamClient(stream)                    # whoever comes now finds the end, and no bytes
        stream.close("too late")
        assert late.take(1) == b""
        late.socket.close()


def test_closing_the_store_aborts_the_stream(tmp_path: Path) -> None:
    with OpenStore(tmp_path / "store") as opened:
        opened.write(LARGE, 1)
        stream = begin(opened)
        client = StreamClient(stream)
        opened.store.stream(lambda stream, error: None)         # and one of which nobody heard yet
    assert not stream.is_reading
    while not client.ends:
        opened.run_one()
    assert str(client.ends[0]) == "the store is closed"
    client.socket.close()


def test_a_stream_stays_incomplete_if_the_store_is_corrupted_during_the_transfer(tmp_path: Path) -> None:
    with OpenStore(tmp_path / "store") as opened:
        opened.write(LARGE, 1)
        stream = begin(opened)
        data = tmp_path / "store" / "data.mdb"
        patch(data, data.read_bytes().rindex(LARGE[b"003999"]), b"corrupt")
        client = StreamClient(stream)
        with client.socket:
            received = client.take(stream.info.nbytes - 1)
            assert b"corrupt" in received
            assert isinstance(wait_for_end(opened, client), DamagedStore)
            assert client.take(1) == b""


def test_a_corrupt_store_is_not_sent(tmp_path: Path) -> None:
    with OpenStore(tmp_path / "store") as opened:
        opened.write(numbered(400), 1)
        data = tmp_path / "store" / "data.mdb"
        value = numbered(400)[b"key 000200"]
        assert value is not None
        patch(data, data.read_bytes().rindex(value), b"!")
        answers: list[BaseException | None] = []
        opened.store.stream(lambda stream, error: answers.append(error))
        opened.run_one()
        assert isinstance(answers[0], DamagedStore)
