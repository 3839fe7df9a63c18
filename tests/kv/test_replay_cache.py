"""A replay with saved records gives the same state as the first run, and does not look those keys up in the store."""

import random
from pathlib import Path

import pytest

from fastkv._core.state.apply import Table
from fastkv._core.state.preload import preload
from fastkv.kv import replay_cache
from fastkv.kv.checkpointer import CheckpointPolicy
from fastkv.model.raft_log_types import Segment
from fastkv.storage.replay_files import PREFIX, ReplayFiles
from tests.kv.machine import NEVER, Driver, delete, put, segment
from tests.sim.memory_store import MemoryStore, StoredState
from tests.storage.nodes import RedisOnStore

pytestmark = pytest.mark.interpreted

KEYS = [b"%03d" % number for number in range(300)]


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replay_cache, "CHUNK_BYTES", 500)


class Run(Driver):
    """One run of a node. `lookups` has the keys that it has looked up in the store."""

    def __init__(self, path: Path, disk: StoredState, **policy: int) -> None:
        self.lookups: list[bytes] = []
        store = MemoryStore(disk, is_cold=lambda key: bool(self.lookups.append(key)))
        super().__init__(store, CheckpointPolicy(**policy), replay_files=ReplayFiles(path, 0))
        self.checkpointer.limit_disk(NEVER, 1, is_short=False)
        self.ticks(1)
        self.log: list[Segment] = []

    def change(self, keys: list[bytes]) -> None:
        for key in keys:
            entries = put(key, b"new"), put(key + b"+", b"created"), delete(key)
            self.log.append(segment(self.machine.applied_index + 1, *entries))
            self.apply(*entries)
            self.ticks(1)

    def replay(self, log: list[Segment]) -> None:
        for each in log:
            while self.machine.applied_index < each.last_index:
                self.machine.apply(each, self.machine.applied_index + 1, each.last_index, None)

    def checkpoint(self) -> None:
        self.checkpointer.start()
        self.store.complete()


@pytest.fixture
def disk() -> StoredState:
    driver = Driver(MemoryStore(disk := StoredState()))
    driver.fill(*KEYS)
    driver.checkpointer.start()
    driver.store.complete()
    return disk


def restarted(path: Path, disk: StoredState, before: Run) -> Run:
    after = Run(path, disk)
    after.replay(before.log)
    assert after.machine.state_hash == before.machine.state_hash
    after.machine.close()
    return after


def files_in(path: Path) -> list[Path]:
    return sorted(path.glob(f"{PREFIX}*"))


@pytest.mark.parametrize("checkpoint", ["none", "interrupted", "complete"])
def test_a_replay_looks_up_no_key(tmp_path: Path, disk: StoredState, checkpoint: str) -> None:
    run = Run(tmp_path, disk)
    run.change(KEYS[:200])
    if checkpoint != "none":
        run.checkpointer.start()
    run.change(KEYS[100:])
    if checkpoint == "complete":
        run.store.complete()
    run.machine.close()
    assert len(run.lookups) == 2 * len(KEYS)
    assert len(files_in(tmp_path)) == 1 + (checkpoint == "interrupted")
    for _ in range(2):
        assert restarted(tmp_path, disk, run).lookups == []


@pytest.mark.parametrize("fault", ["truncated", "flipped bit", "unreadable"])
def test_a_damaged_file_only_costs_lookups(tmp_path: Path, disk: StoredState, fault: str) -> None:
    run, rng = Run(tmp_path, disk), random.Random(1)
    run.change(KEYS)
    run.machine.close()
    (file,) = files_in(tmp_path)
    content = file.read_bytes()
    for offset in [*range(30), *rng.sample(range(len(content)), 20)] if fault != "unreadable" else [0]:
        for each in files_in(tmp_path):
            each.unlink()
        if fault == "unreadable":
            file.mkdir()
        else:
            rest = b"" if fault == "truncated" else bytes([content[offset] ^ 0x80]) + content[offset + 1 :]
            file.write_bytes(content[:offset] + rest)
        assert restarted(tmp_path, disk, run).lookups


def test_the_records_of_another_state_are_not_loaded(tmp_path: Path, disk: StoredState) -> None:
    run = Run(tmp_path, disk)
    run.change(KEYS)
    run.machine.close()
    other = Run(tmp_path, StoredState())
    other.apply(*(put(key, b"other") for key in KEYS))
    other.replay(run.log)
    other.machine.close()
    model = Driver(MemoryStore(StoredState()))
    model.apply(*(put(key, b"other") for key in KEYS))
    Run.replay(model, run.log)
    assert (other.contents(), other.machine.state_hash) == (model.contents(), model.machine.state_hash)


def test_no_checkpoint_starts_during_the_replay_unless_one_is_awaited(tmp_path: Path, disk: StoredState) -> None:
    run = Run(tmp_path, disk)
    run.change(KEYS)
    run.machine.close()
    run, log = Run(tmp_path, disk, log_bytes=1, retry_ticks=3), run.log
    run.replay(log[:100])
    run.ticks(2)
    assert not run.checkpointer.is_due
    run.ticks(1)
    assert run.checkpointer.is_due
    run.replay(log[:200])
    assert not run.checkpointer.is_due
    run.checkpointer.flush(lambda error: None)
    assert run.checkpointer.is_due
    run.checkpoint()
    run.replay(log)
    assert run.lookups == []
    run.checkpoint()
    run.machine.close()
    assert files_in(tmp_path) == []


@pytest.mark.parametrize(("store_bytes", "is_short"), [(0, False), (1, True)])
def test_a_small_store_or_a_short_disk_has_no_files(
    tmp_path: Path, disk: StoredState, store_bytes: int, is_short: bool
) -> None:
    run = Run(tmp_path, disk)
    run.change(KEYS[:100])
    run.checkpointer.limit_disk(NEVER, store_bytes, is_short=is_short)
    run.change(KEYS[100:])
    run.machine.close()
    assert files_in(tmp_path) == []


def test_a_failed_write_is_only_logged(tmp_path: Path, disk: StoredState, caplog: pytest.LogCaptureFixture) -> None:
    run = Run(tmp_path / "missing", disk)
    run.change(KEYS)
    run.machine.close()
    assert caplog.text.count("cannot update the replay cache") == 1


def test_invalid_records_are_refused() -> None:
    valid = b"\1\0\x20\0k" + bytes(32)
    for invalid in [*(valid[:nbytes] for nbytes in range(1, len(valid))), bytes(4), b"\1\0\1\0kv"]:
        with pytest.raises(ValueError, match="invalid saved record"):
            preload(Table({}.get), invalid)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.integration) for seed in (1, 2))])
def test_any_changes_are_replayed_to_the_same_state(tmp_path: Path, seed: int) -> None:
    rng, log, state = random.Random(seed), [], None
    for _ in range(5):
        with RedisOnStore(tmp_path, replay_files=ReplayFiles(tmp_path, 0)) as node:
            node.checkpointer.limit_disk(NEVER, 1, is_short=False)
            for entries in log:
                node.replay(entries)
                node.ticks(1)
                if rng.random() < 0.002:
                    node.checkpoint()
            assert state in (None, (node.contents(), node.machine.state_hash, node.table.usage.bytes_by_db))
            node.redis.now_ms = max(node.redis.now_ms, node.table.leases.time_ms)
            node.table.effects.outcomes = []        # their clients are gone
            for step in range(30):
                node.change_at_random(rng, 5)
                node.ticks(1)
                if step == 10:
                    node.checkpoint()
            log, state = node.log, (node.contents(), node.machine.state_hash, node.table.usage.bytes_by_db)
        assert files_in(tmp_path)
