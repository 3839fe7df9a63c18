"""The commands of docs/backup.md, as they stand there and in their order, on a real cluster that archives its log."""

import shlex
from datetime import UTC, datetime
from functools import cache
from itertools import pairwise
from pathlib import Path

import pytest

from fastkv.storage.backup.archive import TIMES_FILE
from fastkv.storage.backup.archive_read import find_runs
from tests.cli.in_process import run
from tests.e2e.backup_helpers import SMALL_SEGMENTS, new_cluster
from tests.e2e.shell import console_commands
from tests.framework.clients import binary_client
from tests.framework.cluster import Cluster, eventually, running_cluster

pytestmark = pytest.mark.e2e

COMMANDS = [shlex.split(line) for line in console_commands("backup.md")]


def wait_until_archived(cluster: Cluster, archive: Path) -> None:
    """Wait until every node has archived all acknowledged writes, and has recorded when."""
    applied = max(node.health()["applied_index"] for node in cluster)

    def nodes_done() -> int:
        files = [each / TIMES_FILE for each in find_runs(archive)]
        commit_indexes = [file.read_text().split()[1::2] for file in files if file.exists()]
        return sum(any(int(index) >= applied for index in indexes) for indexes in commit_indexes)

    eventually(lambda: nodes_done() == len(cluster.nodes), what="the write to be archived")


def write_past_a_moment(cluster: Cluster, archive: Path) -> dict[str, str]:
    """Write before and after a moment, and return the options that restore to it."""
    with binary_client(cluster.leader()) as kv:
        revision = kv.put("moment", "wanted")
        wait_until_archived(cluster, archive)
        moment = datetime.now(UTC).isoformat()
        kv.put("moment", "too late")
        wait_until_archived(cluster, archive)
    return {"--to-revision": str(revision), "--to-time": moment}


def test_the_page_s_commands(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    @cache
    def cluster_of(config: str) -> Cluster:
        cluster = new_cluster(tmp_path / Path(config).stem, 3 if config == "new-cluster.yaml" else 1)
        (tmp_path / config).symlink_to(cluster.config)
        return old.cleanup.enter_context(cluster)

    assert len(COMMANDS) >= 15
    monkeypatch.chdir(tmp_path)
    (tmp_path / "backup").mkdir()
    settings = {"backup": {"archive_dir": str(archive := tmp_path / "archive"), "archive_interval_s": 1}}
    with running_cluster(tmp_path / "old", extra=SMALL_SEGMENTS, settings=settings) as old:
        old.leader().put("key-3", "v")
        values = {"--cluster": old.name}
        for command in COMMANDS:
            options = dict(pairwise(command))
            if "--archive" in options and "--to-time" not in values:
                values |= write_past_a_moment(old, archive)
            if "--config" in options:
                new = cluster_of(options["--config"])
            if command[1] == "serve":
                new.nodes[options.get("--node-id", "node-1")].start()
                continue
            words = [values.get(option, word.removeprefix("/")) for option, word in pairwise(command)]
            if words[0] == "inspect":
                new.leader()
            done = run(*words, env={"FASTKV_ENDPOINTS": (new if words[0] == "inspect" else old).endpoints})
            assert done.exit_code == 0, f"{words}: {done.output}{done.exception!r}"
            assert words[0] != "inspect" or "key-3" in done.stdout
        for name, expected in {"to-revision": "wanted", "to-time": "wanted", "to-the-end": "too late"}.items():
            assert cluster_of(f"{name}.yaml").start().get("moment")[1]["value"] == expected
