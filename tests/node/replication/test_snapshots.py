"""Snapshot transfer: chunks, resumption, fallback to another source, and rejection of altered data."""

from collections import deque
from collections.abc import Callable
from dataclasses import replace

import pytest

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.frames import FrameReader
from fastkv.kv.store import Changes, SnapshotInfo, StoreMeta
from fastkv.node.replication.catch_up import SILENT_TIMEOUTS
from fastkv.node.replication.snapshots import FIRST_CHUNK_TIMEOUTS, MIN_STALL_TIMEOUTS, SnapshotFetcher, SnapshotServer
from fastkv.wire.peer import decode_snapshot_chunk, decode_snapshot_request
from tests.node.transfers import CHUNK_BYTES, TIMEOUT_TICKS, parameters
from tests.sim.memory_store import MemoryIncoming, MemoryStore, StoredState


def store_at(index: int, *, keys: int = 100) -> MemoryStore:
    """A store with a checkpoint at that entry."""
    store = MemoryStore(StoredState())
    if index:
        records: list[tuple[bytes, bytes | None]] = [(b"key-%d" % n, b"%d at %d" % (n, index)) for n in range(keys)]
        store.checkpoint(Changes(lambda: records), StoreMeta(index, 1), lambda error: None)
        store.complete()
    return store


class Links:
    """One node that fetches, `a`, and others that serve; frames wait in `frames` until the test lets them arrive."""

    def __init__(self, **indexes: int) -> None:
        self.frames: deque[tuple[str, str, bytes]] = deque()
        self.down: set[str] = set()
        self.stores = {name: store_at(index) for name, index in indexes.items()}
        self.servers = {
            name: SnapshotServer(store, self._sender(name), parameters()) for name, store in self.stores.items()
        }
        self.disk = StoredState()
        self.ready: list[SnapshotInfo] = []
        self.restart()

    def restart(self) -> None:
        """The fetching node begins anew, on what its disk has."""
        self.store = MemoryStore(self.disk)
        self.fetch = SnapshotFetcher(self.store, self._sender("a"), parameters(), self.ready.append)

    def _sender(self, frm: str) -> Callable[[str, bytes], bool]:
        def send(to: str, frame: bytes) -> bool:
            if self.down & {frm, to}:
                return False
            self.frames.append((frm, to, frame))
            return True

        return send

    def arrive(self, count: int = 1) -> None:
        """The next frames arrive; snapshots are made and verified at once."""
        for _ in range(count):
            frm, to, frame = self.frames.popleft()
            if not self.down & {frm, to}:
                for opcode, _, code, _, body in FrameReader(1 << 20).feed(frame):
                    if opcode == Opcode.SNAPSHOT_ASK:
                        self.servers[to].handle_request(frm, body)
                    else:
                        self.fetch.handle_chunk(frm, code, body)
            for store in (*self.stores.values(), self.store):
                while store.jobs:
                    store.step()

    def run(self) -> None:
        """Let everything arrive, and time pass, until the snapshot is here."""
        for _ in range(100 * TIMEOUT_TICKS):
            while self.frames:
                self.arrive()
            if not self.fetch.active:
                return
            self.fetch.tick()
        raise AssertionError(f"it never came: {self.fetch.problem}")

    def asked(self) -> list[tuple[str, int]]:
        """Who is asked for which offset, in the frames under way."""
        found = []
        for _, to, frame in self.frames:
            for opcode, _, _, _, body in FrameReader(1 << 20).feed(frame):
                if opcode == Opcode.SNAPSHOT_ASK:
                    found.append((to, decode_snapshot_request(body).offset))
        return found

    def installed(self) -> int:
        """The entry at which the store is once what came is installed."""
        self.disk.exchange()
        return self.disk.meta.applied_index


def test_a_snapshot_arrives_intact_in_chunks() -> None:
    links = Links(b=7, c=7)
    links.fetch.start(5, "c", ["b"])
    links.run()
    (info,) = links.ready
    assert (info.applied_index, links.installed()) == (7, 7)
    assert links.disk.records == dict(links.stores["b"].view().range(b"", b"", False))
    assert links.servers["b"].sent_bytes == info.nbytes == links.fetch.received_bytes
    assert links.servers["c"].sent_bytes == 0, "the leader comes last"


@pytest.mark.parametrize("served_bytes", [CHUNK_BYTES // 3, 3 * CHUNK_BYTES])
def test_a_source_with_another_chunk_size_causes_no_timeout(served_bytes: int) -> None:
    links = Links(b=7)
    other = replace(parameters(), snapshot_chunk_bytes=served_bytes)
    links.servers["b"] = SnapshotServer(links.stores["b"], links._sender("b"), other)
    links.fetch.start(5, "b", [])
    while links.frames:
        links.arrive()
    assert links.ready
    assert links.installed() == 7


def test_requests_stay_within_the_window() -> None:
    links = Links(b=7)
    links.fetch.start(5, "b", [])
    links.arrive(2)                      # the question, and the first chunk
    assert links.asked() == [("b", CHUNK_BYTES * n) for n in (1, 2, 3)]
    links.arrive(4)                      # the three questions, and one answer
    assert links.asked() == [("b", CHUNK_BYTES * 4)]


def test_chunks_may_arrive_twice_and_in_any_order() -> None:
    links = Links(b=7)
    links.fetch.start(5, "b", [])
    links.arrive(2)
    while links.fetch.active:
        links.arrive(len(links.asked()))
        links.frames = deque([frame for frame in reversed(links.frames) for _ in range(2)])
        links.arrive(len(links.frames) - len(links.asked()))
    assert links.installed() == 7
    assert links.ready[0].nbytes == links.fetch.received_bytes


def test_a_fetch_resumes_after_an_interruption_or_a_restart() -> None:
    links = Links(b=7)
    links.fetch.start(5, "b", [])
    links.arrive(5)
    here, total = links.fetch.progress
    assert 0 < here < total
    links.frames.clear()
    links.fetch.peer_lost("b")                # the link broke, and comes up again
    assert links.asked() == [("b", here + CHUNK_BYTES * n) for n in range(3)]
    links.frames.clear()
    links.restart()                      # a stop, with what was written on the disk
    links.fetch.start(5, "b", [])
    links.run()
    assert links.installed() == 7
    assert links.fetch.received_bytes == total - here


def test_a_lost_frame_is_requested_again_from_the_same_node() -> None:
    links = Links(b=7, c=7)
    links.fetch.start(5, "c", ["b"])
    links.arrive(2)
    for _ in range(MIN_STALL_TIMEOUTS - 1):
        links.frames.clear()
        links.fetch.tick(TIMEOUT_TICKS)
        assert [to for to, _ in links.asked()] == ["b"], "another's would be another copy"
    links.frames.clear()
    for _ in range(TIMEOUT_TICKS):
        links.fetch.tick()
    assert {to for to, _ in links.asked()} == {"c"}
    links.run()
    assert links.installed() == 7


def test_a_long_transfer_waits_longer_for_its_source() -> None:
    links = Links(b=7, c=9)
    links.fetch.start(5, "c", ["b"])
    links.arrive(2)
    for _ in range(3):
        links.frames.clear()
        links.fetch.tick(MIN_STALL_TIMEOUTS // 2 * TIMEOUT_TICKS)
        links.arrive(len(links.frames) + 1)
    links.frames.clear()
    links.fetch.peer_lost("b")
    links.fetch.tick((MIN_STALL_TIMEOUTS + 1) * TIMEOUT_TICKS)
    links.run()
    assert (links.installed(), links.fetch.attempts.count) == (7, 1)


@pytest.mark.parametrize(("source_restarts", "installed"), [(False, 7), (True, 9)])
def test_a_restarted_node_looks_for_the_source_of_its_partial_snapshot(source_restarts: bool, installed: int) -> None:
    links = Links(b=9, c=7)
    links.fetch.start(5, "c", [])
    links.arrive(5)
    links.frames.clear()
    links.restart()
    if source_restarts:
        links.servers["c"].close()
    links.fetch.start(5, "c", ["b"])
    links.run()
    assert links.installed() == installed


def test_a_second_snapshot_is_a_problem_until_the_node_has_caught_up() -> None:
    links = Links(b=7, c=9)
    links.fetch.start(5, "c", ["b"])
    links.run()
    assert (links.fetch.attempts.count, links.fetch.attempts.problem) == (1, "")
    links.fetch.start(8, "c", ["b"])
    links.run()
    assert "2 snapshots without catching up: the leader had deleted the log" in links.fetch.attempts.problem
    links.fetch.attempts.caught_up()
    assert (links.fetch.attempts.count, links.fetch.attempts.problem) == (0, "")


def test_a_lost_first_request_is_retried_at_the_same_node_and_is_idempotent() -> None:
    links = Links(b=7, c=7)
    links.fetch.start(5, "c", ["b"])
    (first,) = links.frames
    links.frames.clear()
    for _ in range(TIMEOUT_TICKS):
        links.fetch.tick()
    assert links.asked() == [("b", 0)]
    links.frames.appendleft(first)       # it was only late: both are answered
    links.run()
    (info,) = links.ready
    assert links.installed() == 7
    assert links.fetch.received_bytes == info.nbytes
    assert links.servers["c"].sent_bytes == 0


def test_an_unresponsive_source_is_skipped() -> None:
    links = Links(b=7, c=7)
    links.fetch.start(5, "c", ["b"])
    links.frames.clear()
    for _ in range(FIRST_CHUNK_TIMEOUTS * TIMEOUT_TICKS):
        assert links.asked() in ([], [("b", 0)]), "it may have to make a snapshot first, and the question may be lost"
        links.frames.clear()
        links.fetch.tick()
    assert links.asked() == [("c", 0)]
    links.down.add("b")
    links.run()
    assert links.installed() == 7


def test_an_unreachable_source_is_skipped_immediately() -> None:
    links = Links(b=7, c=7)
    links.down.add("b")
    links.fetch.start(5, "c", ["b"])
    links.fetch.tick()
    assert links.asked() == [("c", 0)]


def test_a_source_without_a_recent_enough_snapshot_is_skipped() -> None:
    links = Links(b=4, c=7)
    links.fetch.start(5, "c", ["b"])
    links.arrive(2)
    assert "b has no snapshot of entry 5 or later" in links.fetch.problem
    links.run()
    assert links.installed() == 7
    assert links.fetch.problem == ""


def test_a_snapshot_gone_at_its_source_is_fetched_from_the_next() -> None:
    links = Links(b=7)
    links.fetch.start(5, "b", [])
    links.arrive(4)
    links.stores["b"] = store_at(9)      # it has made another, and let go of the first
    links.servers["b"] = SnapshotServer(links.stores["b"], links._sender("b"), parameters())
    links.run()
    assert links.installed() == 9
    assert "had stopped sending it" in links.fetch.attempts.problem


def test_a_fetch_is_replaced_if_a_newer_snapshot_is_needed() -> None:
    links = Links(b=7)
    links.fetch.start(5, "b", [])
    links.arrive(3)
    links.stores["b"] = store_at(12)
    links.servers["b"] = SnapshotServer(links.stores["b"], links._sender("b"), parameters())
    links.fetch.start(10, "b", [])
    links.run()
    assert (links.installed(), len(links.ready)) == (12, 1)


def test_a_repeated_request_changes_nothing_and_neither_does_a_new_leader() -> None:
    links = Links(b=7, c=7)
    links.fetch.start(5, "b", ["c"])
    links.arrive(2)
    before = links.asked()
    links.fetch.start(5, "b", ["c"])
    links.fetch.start(5, "c", ["b"])
    assert links.asked() == before
    links.frames.clear()
    links.fetch.start(6, "b", [])         # a new member knows only the leader
    links.fetch.tick(TIMEOUT_TICKS)
    assert links.asked() == [("c", 4 * CHUNK_BYTES - 1)]


def test_overdue_chunks_are_requested_again_only_if_they_were_lost_and_only_once() -> None:
    for is_lost in (False, True):
        links = Links(b=7)
        links.fetch.start(5, "b", [])
        links.arrive(2)
        if is_lost:
            links.frames.clear()
        links.fetch.tick(3 * TIMEOUT_TICKS)
        links.run()
        assert links.servers["b"].sent_bytes == links.ready[0].nbytes + 3


def test_a_fetch_ends_once_the_log_has_the_entries() -> None:
    links = Links(b=7)
    links.fetch.start(5, "b", [])
    links.arrive(2)
    links.fetch.note_commit(4)
    assert (links.fetch.active, links.store.partial_snapshot() is not None) == (True, True)
    links.fetch.note_commit(5)
    assert (links.fetch.active, links.store.partial_snapshot()) == (False, None)


def test_bytes_corrupted_in_transit_close_the_link() -> None:
    links = Links(b=7)
    links.fetch.start(5, "b", [])
    links.arrive()
    _, _, frame = links.frames[0]
    ((_, _, code, _, body),) = FrameReader(1 << 20).feed(frame)
    data_bytes = len(decode_snapshot_chunk(body).data)
    # What names the snapshot is checked when all of it is here; the rest in every frame.
    for at in (*range(40, 56), *range(len(body) - data_bytes, len(body))):
        with pytest.raises(ValueError, match="SNAPSHOT_CHUNK"):
            links.fetch.handle_chunk("b", code, body[:at] + bytes([body[at] ^ 1]) + body[at + 1 :])
    with pytest.raises(ValueError, match="SNAPSHOT_CHUNK"):
        links.fetch.handle_chunk("b", code, body[:-1])
    assert links.fetch.progress == (0, 0)


class Altering(MemoryStore):
    """A store whose copies have another byte than they were announced with: a disk that lies."""

    def _make_snapshot(self):  # type: ignore[no-untyped-def]
        snapshot = super()._make_snapshot()
        snapshot._content = snapshot._content[:-1] + bytes([snapshot._content[-1] ^ 1])
        return snapshot


def test_a_snapshot_that_fails_verification_is_discarded_and_fetched_elsewhere() -> None:
    links = Links(b=7, c=7)
    links.stores["b"].__class__ = Altering
    links.fetch.start(5, "c", ["b"])
    links.run()
    assert links.installed() == 7
    assert links.servers["b"].sent_bytes == links.ready[0].nbytes, "all of it came, and was of no use"
    assert links.servers["c"].sent_bytes == links.ready[0].nbytes


def test_a_full_disk_is_reported_and_recoverable(monkeypatch: pytest.MonkeyPatch) -> None:
    links = Links(b=7)
    links.fetch.start(5, "b", [])
    links.arrive(2)

    def refuse(incoming: MemoryIncoming, data: bytes) -> None:
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patched:
        patched.setattr(MemoryIncoming, "write", refuse)
        links.arrive(6)
        assert "cannot write the snapshot" in links.fetch.problem
    links.run()
    assert links.installed() == 7
    assert links.fetch.problem == ""


@pytest.mark.parametrize("newest", [7, 9])
def test_a_snapshot_that_never_fits_gives_way_to_any_newer_one(monkeypatch: pytest.MonkeyPatch, newest: int) -> None:
    links = Links(b=7)
    links.fetch.start(5, "b", [])
    links.arrive(2)
    if newest > 7:
        links.stores["b"].checkpoint(Changes(list), StoreMeta(newest, 1), lambda error: None)
        links.stores["b"].complete()

    def refuse(incoming: MemoryIncoming, data: bytes) -> None:
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patched:
        patched.setattr(MemoryIncoming, "write", refuse)
        with pytest.raises(AssertionError, match="cannot write the snapshot"):
            links.run()
    links.run()
    assert links.installed() == newest


@pytest.mark.parametrize("status", [Status.KEY_NOT_FOUND, Status.NO_SPACE])
def test_late_responses_and_those_of_other_nodes_are_ignored(status: Status) -> None:
    links = Links(b=7, c=7)
    links.fetch.handle_chunk("b", status, b"")
    links.fetch.start(5, "c", ["b"])
    links.fetch.handle_chunk("c", status, b"")
    assert links.asked() == [("b", 0)]
    links.run()
    links.fetch.handle_chunk("b", status, b"")
    assert not links.fetch.active


def test_a_cancelled_fetch_keeps_its_data_for_later() -> None:
    links = Links(b=7)
    links.fetch.start(5, "b", [])
    links.arrive(5)
    here, _ = links.fetch.progress
    links.fetch.cancel()
    links.frames.clear()
    links.fetch.start(6, "b", [])
    links.arrive(2)
    assert links.fetch.progress[0] == here


# -- the side that serves ----------------------------------------------------------------------------------------------


def test_a_snapshot_begins_with_a_checkpoint() -> None:
    links = Links(b=7)
    store = links.stores["b"]

    def flush(done: Callable[[BaseException | None], None]) -> None:
        store.checkpoint(Changes(list), StoreMeta(9, 1), done)
        store.complete()

    links.servers["b"] = SnapshotServer(store, links._sender("b"), parameters(), flush=flush)
    links.fetch.start(5, "b", [])
    links.run()
    assert links.installed() == 9


def test_a_snapshot_is_created_once_for_all_receivers_and_released_when_unused() -> None:
    made: list[str] = []
    store = store_at(7)
    server = SnapshotServer(store, lambda to, frame: bool(made.append(to)) or True, parameters())
    links = Links(b=7)
    links.fetch.start(5, "b", [])
    ((_, _, frame),) = links.frames
    ((_, _, _, _, body),) = FrameReader(1 << 20).feed(frame)
    for node in ("x", "y", "x"):
        server.handle_request(node, body)
    assert len(store.jobs) == 1
    store.step()
    assert sorted(made) == ["x", "y"]
    server.tick(SILENT_TIMEOUTS * TIMEOUT_TICKS + 1)
    server.handle_request("x", body)
    assert len(store.jobs) == 1, "another one"
