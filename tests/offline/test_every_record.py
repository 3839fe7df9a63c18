"""Backups, snapshots and the offline tools preserve every kind of record."""

import json
import shutil
from dataclasses import dataclass
from pathlib import Path

import pytest
from click.testing import CliRunner

from fastkv._core.buffer import WriteBuffer
from fastkv.cli import cli
from fastkv.model.raft_log_types import HardState
from fastkv.offline.backup_files import status
from fastkv.offline.check import check
from fastkv.offline.repair import REPLAY, plan_repair
from fastkv.offline.restore import RestorePlan, restore
from fastkv.raft import Membership
from fastkv.storage.directory import DataDirectory
from tests.kv.machine import segment
from tests.kv.restartable import RestartableState
from tests.offline.configs import config_in
from tests.offline.every_record import (
    AFTER_UPGRADE,
    BEFORE_UPGRADE,
    EXPIRING,
    LARGE_VALUE,
    NOW_MS,
    TTL_MS,
    USER_KEYS,
    at_time,
)
from tests.storage.archived import archived
from tests.storage.backups import save, save_portably
from tests.storage.logs import CLUSTER, NODE, write
from tests.storage.snapshots import finish, snapshot_of, whole
from tests.storage.stores import OpenStore
from tests.storage.streams import begin, take_all


@dataclass
class Origin:
    """The files that a stopped node left in `path`, and its final state."""

    path: Path
    contents: list[tuple[bytes, bytes]]
    state_hash: int


@pytest.fixture(scope="module")
def origin(tmp_path_factory: pytest.TempPathFactory) -> Origin:
    path = tmp_path_factory.mktemp("origin")
    with (
        DataDirectory.open(path / "node", cluster=CLUSTER, node_id=NODE) as directory,
        archived(directory.wal_path, path / "archive") as log,
    ):
        state = RestartableState(directory.store_path, cluster=CLUSTER)
        for name, entries in ("early", BEFORE_UPGRADE), ("late", AFTER_UPGRADE):
            for entry in entries:       # a configuration is always a batch of its own
                run = segment(state.machine.applied_index + 1, entry)
                write(log.wal, run)
                state.machine.apply(run, run.first_index, run.last_index, WriteBuffer())
            log.commit = run.last_index
            write(log.wal, hard_state=HardState(1, "", run.last_index))
            state.checkpoint()
            stream = begin(state.opened)
            content = take_all(state.opened, stream)
            save(path, stream.info, content, name)
            if name == "early":
                shutil.copytree(directory.store_path, path / "early store")
        save_portably(path, stream.info, content)
        log.until_closed_ones_are_there()
        result = Origin(path, state.contents(), state.machine.state_hash)
        state.stop()
    shutil.copytree(path / "node", path / "survivor", ignore=shutil.ignore_patterns("store"))
    (path / "early store").rename(path / "survivor" / "store")      # the other records are only in its log
    return result


def assert_complete(store: Path, cluster: str, origin: Origin) -> None:
    """Check that a node that starts on the store has the records, and expires those with a TTL or a lease."""
    state = RestartableState(store, cluster=cluster)
    try:
        assert (state.machine.state_hash, state.contents()) == (origin.state_hash, origin.contents)
        assert Membership.decode(state.opened.store.meta.membership).version == 7
        assert state.machine.table.user_key_count == USER_KEYS
        state.apply(at_time(NOW_MS + TTL_MS + 1))
        assert state.machine.table.user_key_count == USER_KEYS - len(EXPIRING)
    finally:
        state.stop()


@pytest.mark.parametrize("source", ["late", "portable", "early", "survivor"])
def test_a_restore_has_every_record(origin: Origin, tmp_path: Path, source: str) -> None:
    archive = origin.path / "archive" if source == "early" else None
    plan = RestorePlan(origin.path / source, config_in(tmp_path), archive)
    assert restore(plan)["keys"] == USER_KEYS
    assert not check(plan.config.data_dir).corruptions
    assert_complete(plan.config.data_dir / "store", "new", origin)


def test_a_snapshot_has_every_record(origin: Origin, tmp_path: Path) -> None:
    shutil.copytree(origin.path / "node" / "store", tmp_path / "sender" / "store")
    with OpenStore(tmp_path / "sender" / "store", cluster=CLUSTER) as sender:
        snapshot = snapshot_of(sender)
        content = whole(snapshot)
        snapshot.close()
    with OpenStore(tmp_path / "receiver" / "store", cluster=CLUSTER) as receiver:
        assert finish(receiver, snapshot.info, content) is None
        receiver.store.install()
        assert list(receiver.contents().items()) == origin.contents
    assert_complete(tmp_path / "receiver" / "store", CLUSTER, origin)


def test_key_counts_exclude_private_records(origin: Origin) -> None:
    assert [status(origin.path / name)["keys"] for name in ("late", "portable")] == [USER_KEYS, USER_KEYS]
    checked = CliRunner().invoke(cli, ["check", str(origin.path / "node"), "--json"])
    assert (checked.exit_code, json.loads(checked.stdout)["store"]["keys"]) == (0, USER_KEYS)


@pytest.mark.parametrize("content", [b"secret", LARGE_VALUE[-50:]], ids=["typed and private", "large"])
def test_a_corrupt_record_is_found(origin: Origin, tmp_path: Path, content: bytes) -> None:
    shutil.copytree(origin.path / "node", tmp_path / "node")
    file = tmp_path / "node" / "store" / "data.mdb"
    file.write_bytes(file.read_bytes().replace(content, bytes(len(content))))
    assert plan_repair(check(tmp_path / "node")).kind == REPLAY


def test_the_log_shows_databases_and_shortens_keys(origin: Origin) -> None:
    shown = CliRunner().invoke(cli, ["inspect", "raft", "--data-dir", str(origin.path / "node"), "--first", "1"])
    lines = shown.stdout.splitlines()
    assert any("leased" in line and "database 3" in line for line in lines), shown.output
    assert max(len(line) for line in lines[1:]) < 200
