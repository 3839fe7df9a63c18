"""What a node or a command has stored while its wall clock was wrong does no harm once the clock is corrected."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from fastkv.net.certificates import CertificateFiles, Certificates
from fastkv.storage.backup.archive import TIMES_FILE
from tests.e2e.backup_helpers import new_cluster
from tests.faults.clocks import COMPILER, Clocks, compile_shim
from tests.framework.clients import binary_client, redis_client
from tests.framework.cluster import Cluster, Node, eventually
from tests.framework.security import secure_cluster

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.long,
    pytest.mark.skipif(COMPILER is None, reason="there is no C compiler (cc): wrong clocks are NOT tested"),
]

HOUR_S = 3600
ERRORS_S = {"hours": 9 * HOUR_S, "years": 30_000 * HOUR_S, "1970": 2 * HOUR_S - time.time()}
each_error = pytest.mark.parametrize("error_s", ERRORS_S.values(), ids=ERRORS_S.keys())


@pytest.fixture(scope="module")
def shim(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return compile_shim(tmp_path_factory.mktemp("shim"))


@pytest.fixture
def clocks(shim: Path, tmp_path: Path) -> Iterator[Clocks]:
    with closing(Clocks(shim, tmp_path / "clocks")) as opened:
        yield opened


def command(*arguments: object, clocks: Clocks | None = None) -> Any:
    """Run a command, and return what it prints as JSON, even if it fails."""
    environment = os.environ | (clocks.environment if clocks else {})
    words = [sys.executable, "-m", "fastkv", *map(str, arguments), "--json"]
    done = subprocess.run(words, env=environment, capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def restart(cluster: Cluster) -> None:
    for node in cluster:
        assert node.stop() == 0
    cluster.start()


def write_and_archive(node: Node, archive: Path) -> tuple[str, int]:
    """Return a moment at which a new write was the last one and was archived, and the write's revision."""
    revision = node.put("k", "v")[1]["revision"]
    applied = node.health()["applied_index"]

    def is_marked() -> bool:
        lines = [line for file in archive.rglob(TIMES_FILE) for line in file.read_text().splitlines()]
        return bool(lines) and int(lines[-1].split()[1]) >= applied

    eventually(is_marked, what="the write to be archived")
    return datetime.now(UTC).isoformat(), revision


@each_error
def test_a_restore_to_a_time_is_right_or_refused(tmp_path: Path, clocks: Clocks, error_s: float) -> None:
    archive, backup = tmp_path / "archive", tmp_path / "backup"
    settings = {"backup": {"archive_dir": str(archive), "archive_interval_s": 1}}
    with Cluster(tmp_path / "old", 1, settings=settings, environment=clocks.environment) as old:
        node = old.start()
        command("snapshot", "save", backup, "--endpoints", old.endpoints)
        before = write_and_archive(node, archive)
        assert node.stop() == 0
        clocks.set_wall(error_s)
        old.start()
        during = write_and_archive(node, archive)
        write_and_archive(node, archive)
        clocks.set_wall(0)
        after = write_and_archive(node, archive)
        write_and_archive(node, archive)

    def restore(name: str, moment: str) -> Any:
        config = new_cluster(tmp_path / name, 1).config
        return command("snapshot", "restore", backup, "--config", config, "--archive", archive, "--to-time", moment)

    assert restore("before", before[0])["revision"] == before[1]
    assert restore("after", after[0])["revision"] == after[1]
    refusal = restore("during", during[0])
    assert refusal.get("code") == "RESTORE_REFUSED", refusal
    assert "the clock of the node" in refusal["error"]


@each_error
def test_retention_keeps_the_latest_backups(tmp_path: Path, clocks: Clocks, error_s: float) -> None:
    (backups := tmp_path / "backups").mkdir()
    with Cluster(tmp_path, 1) as cluster:
        node = cluster.start()
        (backups / f"{cluster.name}-20991231T000000Z-1.fkvbackup.partial").touch()
        saved = []
        for shift_s in 0, error_s, 0, 0:
            clocks.set_wall(shift_s)
            node.put("k", "v")
            options = "--directory", backups, "--keep", 2, "--endpoints", cluster.endpoints
            saved.append(Path(command("shard", "backup", *options, clocks=clocks)["file"]))
            assert set(backups.iterdir()) == set(saved[-2:])


@pytest.mark.parametrize(
    "error_s", [pytest.param(ERRORS_S["years"], marks=pytest.mark.sample), ERRORS_S["1970"]], ids=["years", "1970"]
)
def test_reported_times_follow_the_correction(tmp_path: Path, clocks: Clocks, error_s: float) -> None:
    clocks.set_wall(error_s)
    with Cluster(tmp_path, 1, environment=clocks.environment) as cluster:
        node = cluster.start()
        with binary_client(node) as kv, redis_client(node) as client:
            kv.admin({"do": "backup_saved"})
            client.config_set("slowlog-log-slower-than", 0)
            client.set("before", "v")
            clocks.set_wall(0)
            client.set("after", "v")
            logged = [entry for entry in client.slowlog_get(100) if entry["command"].upper().startswith(b"SET")]
        now = pytest.approx(time.time(), abs=HOUR_S)
        assert [(entry["command"].split()[1], entry["start_time"]) for entry in logged] == [
            (b"after", now), (b"before", now),
        ]  # fmt: skip
        assert node.metric("last_backup_timestamp_seconds") == now
        restart(cluster)
        assert node.metric("last_backup_timestamp_seconds") == now


@each_error
def test_the_start_of_a_trial_follows_the_correction(tmp_path: Path, clocks: Clocks, error_s: float) -> None:
    clocks.set_wall(error_s)
    with Cluster(tmp_path, 1, environment=clocks.environment) as cluster:
        node = cluster.start()
        command("shard", "init", cluster.endpoints)
        clocks.set_wall(0)
        restart(cluster)
        with binary_client(node) as kv:
            assert kv.admin({"do": "trial"})["since"] == {node.node_id: pytest.approx(time.time(), abs=HOUR_S)}


@each_error
def test_the_history_on_disk_outlasts_a_wrong_clock(tmp_path: Path, clocks: Clocks, error_s: float) -> None:
    settings = {"history": {"disk_bytes": "64MiB", "disk_age_s": HOUR_S, "bytes": "1MiB"}}
    settings["storage"] = {"memtable_bytes": 65536}     # otherwise the log repeats all changes at a restart
    with Cluster(tmp_path, 1, settings=settings, environment=clocks.environment) as cluster:
        node = cluster.start()
        first = node.put("k", "first")[1]["revision"]
        for shift_s in 0, error_s, 0:
            clocks.set_wall(shift_s)
            for _ in range(3):
                node.put("k", "v" * 500_000)
            restart(cluster)
        with binary_client(node) as kv:
            assert kv.get("k", revision=first).value == b"first"


def test_the_history_on_disk_expires_after_a_wrong_clock(tmp_path: Path, clocks: Clocks) -> None:
    clocks.set_wall(ERRORS_S["years"])
    settings = {"history": {"disk_bytes": "8MiB", "disk_age_s": 5, "bytes": "1MiB"}}
    with Cluster(tmp_path, 1, settings=settings, environment=clocks.environment) as cluster:
        node = cluster.start()
        for _ in range(4):
            node.put("k", "v" * 500_000)
        oldest = eventually(lambda: min(node.data_path.glob("history/*.changes"), default=None), what="a segment")
        clocks.set_wall(0)
        eventually(lambda: not oldest.exists(), within_s=60, what="the segment to expire")


@each_error
def test_certificates_from_a_wrong_clock_work_after_a_renewal(tmp_path: Path, clocks: Clocks, error_s: float) -> None:
    """A container creates them at its first start, and renews them if needed at each later one."""
    clocks.set_wall(error_s)
    command("cert", "ca", "--dir", tmp_path, clocks=clocks)
    command("cert", "node", "node-1", "--cluster", "c", "--dir", tmp_path, clocks=clocks)
    renew = "cert", "renew", "node-1", "--if-needed", "--dir", tmp_path
    assert command(*renew)["renewed"]
    files = CertificateFiles(*(str(tmp_path / name) for name in ("node-1.crt", "node-1.key", "ca.crt")))
    assert Certificates(files).verification_error == ""
    clocks.set_wall(ERRORS_S["1970"])
    assert not command(*renew, clocks=clocks)["renewed"]


@pytest.mark.parametrize("error", ["years", "1970"])
def test_nodes_accept_their_certificates_without_a_restart(tmp_path: Path, clocks: Clocks, error: str) -> None:
    clocks.set_wall(ERRORS_S[error])
    with secure_cluster(tmp_path, environment=clocks.environment) as cluster:
        for node in cluster:
            node.start()
        for node in cluster:
            eventually(lambda node=node: "cannot be verified" in node.log_text(), what="the certificate to be rejected")
        clocks.set_wall(0)
        cluster.wait_until_ready()
        eventually(lambda: not any("certificate" in node.problems() for node in cluster), what="no problem with TLS")
