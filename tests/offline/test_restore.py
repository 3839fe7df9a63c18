"""Restoring one node: the resulting directory, and replay of the archived log."""

import json
import shutil
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import Kind
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import BatchBuilder
from fastkv.errors import BadArchive, DataElsewhere, NewerVersion, RestoreRefused
from fastkv.kv.store import StoreMeta
from fastkv.model.raft_log_types import HardState, Segment
from fastkv.offline.check import check
from fastkv.offline.pipe import Pipe
from fastkv.offline.restore import RestorePlan, RestoreTarget, restore
from fastkv.raft import Member, Membership
from fastkv.storage.backup.archive import TIMES_FILE
from fastkv.storage.backup.archive_read import ArchivedLog, find_runs
from fastkv.storage.directory import DataDirectory
from fastkv.storage.wal.recovery import find_segments
from fastkv.storage.wal.wal import Wal
from tests.kv.restartable import RestartableState
from tests.offline.configs import config_in
from tests.storage.archived import Kept, archived, the_run
from tests.storage.backups import save
from tests.storage.logs import CLUSTER, NODE, fill, opened, write
from tests.storage.stores import OpenStore
from tests.storage.streams import begin, take_all

BACKUP_AT = 30
LAST = 96
BUMP = 1000


def entry(index: int) -> tuple[int, bytes]:
    """What the log has at an index: puts, some entries that change nothing, deletes, and a session's writes."""
    if index == 1:
        return Kind.ENTRY_SESSION, b"\x01\0\0\0\x00\x10\0\0"
    if index % 10 == 0:
        return Kind.NOOP, b""
    if index % 7 == 0:
        return Kind.ENTRY_DELETE, encode_command(Kind.ENTRY_DELETE, b"key %d" % (index - 1))
    session = (1, index) if index % 3 == 0 else None
    return Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"key %d" % index, b"%d " % index * 30, session=session)


@dataclass
class Old:
    """An old cluster's only node: what it has left behind, and what it had at each index."""

    backup: Path
    archive: Path
    states: dict[int, tuple[int, list[tuple[bytes, bytes]], int]]
    """Revision, content and state hash."""


class Writing:
    """A node without a network: what is written goes into the log, the archive and the state."""

    def __init__(
        self, kept: Kept, life: RestartableState, states: dict[int, tuple[int, list[tuple[bytes, bytes]], int]]
    ) -> None:
        self._kept, self._life, self._states = kept, life, states

    def write_until(self, last: int) -> None:
        for index in range(self._life.machine.applied_index + 1, last + 1):
            builder = BatchBuilder()
            builder.append(*entry(index))
            run = Segment(index, 1 + index // 50, builder.take())
            write(self._kept.wal, run)
            self._life.machine.apply(run, index, index, WriteBuffer())
            machine = self._life.machine
            self._states[index] = (machine.revision, self._life.contents(), machine.state_hash)
        self._kept.commit = last
        write(self._kept.wal, hard_state=HardState(3, "", last))


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Old:
    path = tmp_path_factory.mktemp("old")
    life = RestartableState(path / "store", cluster=CLUSTER)
    states: dict[int, tuple[int, list[tuple[bytes, bytes]], int]] = {}
    with archived(path / "wal", path / "archive") as kept:
        writing = Writing(kept, life, states)
        writing.write_until(BACKUP_AT)
        life.checkpoint()
        stream = begin(life.opened)
        backup, said = save(path, stream.info, take_all(life.opened, stream))
        writing.write_until(LAST)
        kept.until_closed_ones_are_there()
    life.machine.close()
    life.opened.store.close()
    assert (said.index, said.cluster) == (BACKUP_AT, CLUSTER)
    return Old(backup, path / "archive", states)


@pytest.fixture
def plan(old: Old, tmp_path: Path) -> RestorePlan:
    return RestorePlan(old.backup, config_in(tmp_path), bump=BUMP)


def meta_of(plan: RestorePlan) -> StoreMeta:
    with reopened(plan) as opened:
        return opened.store.meta


def reopened(plan: RestorePlan) -> OpenStore:
    config = plan.config
    return OpenStore(config.data_dir / "store", cluster=config.cluster.name, node_id=config.node_id)


def restored(plan: RestorePlan) -> tuple[int, list[tuple[bytes, bytes]], int]:
    """Restore, and look: revision before the bump, content and state hash; all else is checked here."""
    said = restore(plan)
    config = plan.config
    with DataDirectory.open(config.data_dir, cluster=config.cluster.name, node_id=config.node_id) as directory:
        assert f"{directory.disk:016x}" == said["disk"]
        assert directory.restored == said["restored"]
    assert not check(config.data_dir).corruptions
    with reopened(plan) as opened:
        meta, contents = opened.store.meta, sorted(opened.contents().items())
    assert Membership.decode(meta.membership).voters == (NODE, "node-2", "node-3")
    assert Membership.decode(meta.membership).members[1].raft == "10.0.0.1:9001"
    wal = Wal(config.data_dir / "wal", cluster=config.cluster.name, node_id=NODE, keep_above=meta.applied_index,
              segment_bytes=65536)  # fmt: skip
    with_log = (wal.recovered.base_index, wal.recovered.last_index, wal.recovered.base_term)
    wal.close()
    assert with_log == (meta.applied_index, meta.applied_index, meta.applied_term)
    assert meta.applied_index == said["index"] + BUMP == said["first_index"] - 1
    assert meta.revision == said["revision"] + BUMP == said["first_revision"] - 1
    assert sorted(path.name for path in config.data_dir.parent.iterdir()) == [config.node_id]
    return meta.revision - BUMP, contents, meta.state_hash


def test_a_backup_alone(old: Old, plan: RestorePlan) -> None:
    assert restored(plan) == old.states[BACKUP_AT]


def plan_at_version(directory: Path, version: int) -> RestorePlan:
    """Return a plan to restore the backup of a cluster that uses this protocol version."""
    life = RestartableState(directory / "store", cluster=CLUSTER)
    builder = BatchBuilder()
    builder.append(Kind.ENTRY_CONFIG, replace(Membership.of([Member(NODE)]), version=version).encode())
    life.machine.apply(Segment(1, 1, builder.take()), 1, 1, WriteBuffer())
    life.checkpoint()
    stream = begin(life.opened)
    backup, _ = save(directory, stream.info, take_all(life.opened, stream))
    life.machine.close()
    life.opened.store.close()
    return RestorePlan(backup, config_in(directory))


@pytest.mark.parametrize("version", [5, 11])
def test_the_protocol_version_is_kept(tmp_path: Path, version: int) -> None:
    plan = plan_at_version(tmp_path, version)
    restore(plan)
    assert Membership.decode(meta_of(plan).membership).version == version


@pytest.mark.parametrize(("version", "pinned"), [(12, 11), (99, 12)])
def test_an_unsupported_protocol_version_is_refused(tmp_path: Path, version: int, pinned: int) -> None:
    plan = plan_at_version(tmp_path, version)
    config = replace(plan.config, cluster=replace(plan.config.cluster, protocol_version=pinned))
    with pytest.raises(NewerVersion, match=f"uses protocol version {version}"):
        restore(replace(plan, config=config))
    assert not list(config.data_dir.parent.iterdir())


def test_replay_to_the_end_of_the_archive(old: Old, plan: RestorePlan) -> None:
    assert restored(replace(plan, archive=old.archive)) == old.states[LAST]
    assert meta_of(plan).applied_term == 1 + LAST // 50


@pytest.mark.parametrize("index", [BACKUP_AT, BACKUP_AT + 1, 49, 50, 77, LAST - 1, LAST])
def test_replay_to_an_entry(old: Old, plan: RestorePlan, index: int) -> None:
    assert restored(replace(plan, archive=old.archive, target=RestoreTarget(index=index))) == old.states[index]


def test_replay_to_a_revision(old: Old, plan: RestorePlan) -> None:
    first, last = old.states[BACKUP_AT][0], old.states[LAST][0]
    for number, revision in enumerate((first, first + 1, first + 20, last)):
        one = replace(plan, config=config_in(plan.config.data_dir / str(number)))
        found = restored(replace(one, archive=old.archive, target=RestoreTarget(revision=revision)))
        assert found in old.states.values()
        assert found[0] == revision


def test_replay_to_a_time(old: Old, plan: RestorePlan, tmp_path: Path) -> None:
    times = the_run(old.archive) / TIMES_FILE
    before = times.read_text()
    times.write_text("100.000 20\n200.000 40\n300.000 60\n")
    try:
        plan = replace(plan, archive=old.archive)
        for at, index in ((200.0, 40), (299.0, 40), (300.5, 60)):
            one = replace(plan, config=config_in(tmp_path / str(at)), target=RestoreTarget(time=at))
            assert restored(one) == old.states[index]
        with pytest.raises(RestoreRefused, match=r"the target time is before the end .*; use an older backup"):
            restore(replace(plan, target=RestoreTarget(time=150.0)))
    finally:
        times.write_text(before)


@pytest.mark.parametrize(
    ("target", "error", "says"),
    [
        (RestoreTarget(index=BACKUP_AT - 1), RestoreRefused, "use an older backup"),
        (RestoreTarget(index=LAST + 1), BadArchive, f"ends with entry {LAST}, before entry {LAST + 1}"),
        (RestoreTarget(revision=3), RestoreRefused, "use an older backup"),
        (RestoreTarget(revision=10_000), BadArchive, "ends with revision"),
    ],
)
def test_a_target_that_cannot_be_reached(
    old: Old, plan: RestorePlan, target: RestoreTarget, error: type[Exception], says: str
) -> None:
    with pytest.raises(error, match=says):
        restore(replace(plan, archive=old.archive, target=target))
    assert_nothing_left(plan)
    with pytest.raises(RestoreRefused, match="requires the log archive"):
        restore(replace(plan, target=target))


def test_archives_that_do_not_continue_where_the_backup_ends(old: Old, plan: RestorePlan, tmp_path: Path) -> None:
    with pytest.raises(BadArchive, match="is not a log archive"):
        restore(replace(plan, archive=tmp_path))
    with archived(tmp_path / "wal", tmp_path / "short") as kept:
        kept.fill(BACKUP_AT - 1)
    with pytest.raises(BadArchive, match=r"has entries \d+ to 29, but the backup ends at 30"):
        restore(replace(plan, archive=tmp_path / "short"))
    about = the_run(tmp_path / "short") / "archive.json"
    about.write_text(about.read_text().replace('"cluster"', '"was"').replace("{", '{"cluster": "till", ', 1))
    with pytest.raises(BadArchive, match="another node or cluster"):
        restore(replace(plan, archive=tmp_path / "short"))
    assert_nothing_left(plan)


def test_an_invalid_archive_run_does_not_block_another(old: Old, plan: RestorePlan, tmp_path: Path) -> None:
    both = tmp_path / "archive"
    with archived(tmp_path / "wal", both, disk=1) as kept:
        kept.fill(5)
    (run,) = find_runs(old.archive)
    (both / NODE / run.name).symlink_to(run)
    assert restored(replace(plan, archive=both)) == old.states[LAST]


def test_a_restore_does_not_silently_end_at_a_gap(old: Old, plan: RestorePlan, tmp_path: Path) -> None:
    with opened(tmp_path / "wal") as wal:       # as if the node had run without its archive for a while
        fill(wal, 2 * LAST)
        wal.compact(2 * LAST - 10)
        first = wal.first_index
    with archived(tmp_path / "wal", tmp_path / "archive", keep_above=first) as kept:
        kept.fill(1)
    run = tmp_path / "archive" / NODE / "earlier"
    shutil.copytree(the_run(old.archive), run)
    (run / TIMES_FILE).write_text(f"100.000 40\n200.000 {LAST}\n")
    plan = replace(plan, archive=tmp_path / "archive")
    for target in (RestoreTarget(), RestoreTarget(time=300.0)):
        with pytest.raises(BadArchive, match=f"has entries {first} to {2 * LAST + 1}: .* --to-index {LAST} "):
            restore(replace(plan, target=target))
        assert_nothing_left(plan)
    for target, index in ((RestoreTarget(index=LAST), LAST), (RestoreTarget(time=150.0), 40)):
        assert restored(replace(plan, config=config_in(tmp_path / str(index)), target=target)) == old.states[index]


def corrupt(run: Path, segment: int) -> None:
    """Flip a bit in the first entries of one of a run's segments."""
    path = find_segments(run)[segment][1]
    content = bytearray(path.read_bytes())
    content[content.index(b"key ")] ^= 1
    path.write_bytes(content)


def archive_until(last: int, directory: Path, disk: int) -> Path:
    """Add a run with the old cluster's first entries to `directory`/archive, and return it."""
    life = RestartableState(directory / f"store-{disk}", cluster=CLUSTER)
    with archived(directory / f"wal-{disk}", directory / "archive", disk=disk) as kept:
        Writing(kept, life, {}).write_until(last)
    life.machine.close()
    life.opened.store.close()
    return next((directory / "archive" / NODE).glob(f"{disk:016x}-*"))


@pytest.mark.parametrize("damage", ["earlier segment", "last segment", "metadata", "no segments"])
def test_a_restore_does_not_silently_skip_a_corrupt_run(
    old: Old, plan: RestorePlan, tmp_path: Path, damage: str
) -> None:
    (archive_until(50, tmp_path, disk=1) / TIMES_FILE).write_text("100.000 40\n200.000 50\n")
    longer = archive_until(LAST, tmp_path, disk=2)
    if damage == "metadata":
        (longer / "archive.json").write_text("{")
    elif damage == "no segments":
        for _, path in find_segments(longer):
            path.unlink()
    else:
        corrupt(longer, -1 if damage == "last segment" else -2)
    plan = replace(plan, archive=tmp_path / "archive")
    for target in (RestoreTarget(), RestoreTarget(time=300.0)):
        with pytest.raises(BadArchive, match=f"{longer.name}.* --to-index 50 "):
            restore(replace(plan, target=target))
        assert_nothing_left(plan)
    for target, index in ((RestoreTarget(index=50), 50), (RestoreTarget(time=150.0), 40)):
        assert restored(replace(plan, config=config_in(tmp_path / str(index)), target=target)) == old.states[index]


@pytest.mark.parametrize("reason", ["intact end", "followed", "another cluster", "never written"])
def test_a_corrupt_run_without_later_entries_is_skipped(
    old: Old, plan: RestorePlan, tmp_path: Path, reason: str
) -> None:
    intact, run = archive_until(LAST, tmp_path, disk=1), archive_until(LAST, tmp_path, disk=2)
    corrupt(run, -2 if reason == "intact end" else -1)
    if reason == "followed":
        intact.rename(run.with_name(f"{2:016x}-{99:016x}"))
    elif reason == "another cluster":
        (run / "archive.json").write_text(json.dumps({"cluster": "till", "node_id": NODE, "disk": 2}))
    elif reason == "never written":
        for path in [*run.glob("*.wal"), run / TIMES_FILE]:
            path.unlink()
    with pytest.raises(BadArchive):
        ArchivedLog(run, BACKUP_AT)
    assert restored(replace(plan, archive=tmp_path / "archive")) == old.states[LAST]


def test_session_results_survive_a_restore(old: Old, plan: RestorePlan) -> None:
    restore(replace(plan, archive=old.archive))
    with reopened(plan) as opened:
        (key, _), = opened.store.system_records()
    assert int.from_bytes(key, "big") == 1


def test_nodes_share_a_marker_only_if_they_come_from_the_same_restore(old: Old, plan: RestorePlan) -> None:
    def said(node_id: str, where: str, **changed: Any) -> dict[str, Any]:
        config = config_in(plan.config.data_dir / where, node_id=node_id)
        return restore(replace(plan, config=config, **changed))

    first, second = said(NODE, "a"), said("node-2", "b")
    assert first["restored"] == second["restored"]
    assert first["disk"] != second["disk"]
    assert said(NODE, "c", bump=BUMP + 1)["restored"] != first["restored"]
    assert said(NODE, "d", archive=old.archive)["restored"] != first["restored"]


def test_a_non_empty_directory_is_left_unchanged(plan: RestorePlan) -> None:
    plan.config.data_dir.mkdir(parents=True)
    (plan.config.data_dir / "mine").write_text("mine")
    with pytest.raises(RestoreRefused, match="is not empty"):
        restore(plan)
    assert [path.read_text() for path in plan.config.data_dir.iterdir()] == ["mine"]


def files_of(plan: RestorePlan) -> dict[Path, bytes]:
    paths = plan.config.data_dir.parent.rglob("*")
    return {path: path.read_bytes() for path in paths if path.is_file() and path.name != "LOCK"}


def test_only_the_same_restore_can_be_repeated_and_it_changes_nothing(old: Old, plan: RestorePlan) -> None:
    first, files, cluster = restore(plan), files_of(plan), plan.config.cluster
    assert (first["repeated"], restore(plan)) == (False, first | {"repeated": True})
    with old.backup.open("rb") as stream:
        assert restore(replace(plan, file=Pipe(stream, "standard input")))["disk"] == first["disk"]
    swapped = {**cluster.nodes, "node-2": cluster.nodes["node-3"], "node-3": cluster.nodes["node-2"]}
    moved = replace(plan.config, cluster=replace(cluster, nodes=swapped))
    for other in replace(plan, archive=old.archive), replace(plan, bump=BUMP + 1), replace(plan, config=moved):
        with pytest.raises(RestoreRefused, match="restored with other data, options or nodes"):
            restore(other)
    assert files_of(plan) == files


def test_a_restore_is_not_repeated_on_a_node_that_has_run(plan: RestorePlan) -> None:
    index, path = restore(plan)["first_index"] - 1, plan.config.data_dir
    with DataDirectory.open(path, cluster="new", node_id=NODE), pytest.raises(RestoreRefused, match="is running"):
        restore(plan)
    wal = Wal(path / "wal", cluster="new", node_id=NODE, keep_above=index, segment_bytes=65536)
    builder = BatchBuilder()
    builder.append(*entry(2))
    write(wal, Segment(index + 1, 4, builder.take()), hard_state=HardState(4, NODE, index))
    wal.close()
    files = files_of(plan)
    with pytest.raises(RestoreRefused, match="has run since"):
        restore(plan)
    assert files_of(plan) == files


def test_a_restore_into_a_node_directory_is_rejected(plan: RestorePlan) -> None:
    restore(plan)
    there = plan.config.data_dir
    with pytest.raises(DataElsewhere, match=f"already contains the data of {NODE}"):
        restore(replace(plan, config=replace(plan.config, cluster=replace(plan.config.cluster, data_dir=there))))
    assert not (there / NODE).exists()


def test_leftovers_of_a_killed_restore_are_removed(old: Old, plan: RestorePlan) -> None:
    left = plan.config.data_dir.with_name(f".{NODE}.restoring")
    with DataDirectory.open(left, cluster="new", node_id=NODE):
        with pytest.raises(RestoreRefused, match="another restore is in progress"):
            restore(plan)
        assert left.exists()
    assert restored(plan) == old.states[BACKUP_AT]


def assert_nothing_left(plan: RestorePlan) -> None:
    parent = plan.config.data_dir.parent
    assert not parent.exists() or list(parent.iterdir()) == []
