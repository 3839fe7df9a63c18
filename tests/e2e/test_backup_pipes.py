"""`fastkv snapshot` with `-`: backups through real pipes."""

import gzip
import json
import os
import pty
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import fastkv
from fastkv.storage.backup.backup_format import TRAILER_BYTES
from tests.client.client_only import MISSING, ClientOnly
from tests.e2e.backup_helpers import new_cluster
from tests.e2e.redis_collections import contents, fill, raw_redis
from tests.framework.cluster import Cluster, running_cluster
from tests.offline.etcd_files import UNUSUAL

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SNAPSHOT = (sys.executable, "-m", "fastkv", "snapshot")


def run(*arguments: str, **options: Any) -> subprocess.CompletedProcess[bytes]:
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, **options}
    return subprocess.run([*SNAPSHOT, *arguments], timeout=300, check=False, **options)


def write_values(endpoints: str, count: int) -> None:
    with fastkv.connect(endpoints, timeout=60) as kv:
        for number in range(count):
            kv.put(f"value/{number}", os.urandom(1 << 20))


def into(cluster: Cluster) -> tuple[str, ...]:
    return "--config", str(cluster.config), "--node-id", "node-1"


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("old"), 1) as cluster, raw_redis(cluster.leader()) as call:
        fill(call)
        write_values(cluster.endpoints, 4)
        yield cluster


@pytest.fixture(scope="module")
def backup(old: Cluster) -> bytes:
    done = run("save", "-", "--endpoints", old.endpoints, "--json")
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stderr)["bytes"] == len(done.stdout)
    return done.stdout


@pytest.mark.sample
def test_a_backup_is_piped_into_a_restore(old: Cluster, tmp_path: Path) -> None:
    (tmp_path / "-").write_text("an older file")
    with new_cluster(tmp_path / "new", 1) as new:
        save = shlex.join([*SNAPSHOT, "save", "-", "--endpoints", old.endpoints])
        restore = shlex.join([*SNAPSHOT, "restore", "-", *into(new)])
        script = f"set -o pipefail; {save} | gzip -1 | zcat | {restore}"
        done = subprocess.run(["bash", "-c", script], cwd=tmp_path, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        assert "saved standard output: " in done.stderr
        assert "from standard input, " in done.stdout
        assert (tmp_path / "-").read_text() == "an older file"
        assert not (new.nodes["node-1"].data_path / "received").exists()
        new.start()
        with raw_redis(new.leader()) as restored, raw_redis(old.leader()) as original:
            assert contents(restored) == contents(original)


def test_a_pipe_and_a_file_give_the_same_result(backup: bytes, tmp_path: Path) -> None:
    (tmp_path / "-").write_bytes(backup)
    from_file = json.loads(run("status", "./-", "--json", cwd=tmp_path, stdin=subprocess.DEVNULL).stdout)
    assert json.loads(run("status", "-", "--json", input=backup).stdout) == from_file | {"file": "standard input"}
    assert json.loads(run("status", "/dev/stdin", "--json", input=backup).stdout) == from_file | {"file": "/dev/stdin"}
    results = [
        json.loads(run("restore", name, *into(new_cluster(tmp_path / place / "new", 1)), "--json", **options).stdout)
        for place, name, options in (("a", "./-", {"cwd": tmp_path}), ("b", "-", {"input": backup}))
    ]
    assert results[0]["restored"] == results[1]["restored"]


def test_an_etcd_snapshot_is_read_from_a_pipe(tmp_path: Path) -> None:
    assert json.loads(run("status", "-", "--json", input=UNUSUAL).stdout)["keys"] == 2
    new = new_cluster(tmp_path / "new", 1)
    assert b"from etcd snapshot standard input" in run("restore", "-", *into(new), input=UNUSUAL).stdout
    assert not (new.nodes["node-1"].data_path / "received").exists()


def test_an_invalid_stream_is_refused(backup: bytes, tmp_path: Path) -> None:
    new, middle = new_cluster(tmp_path / "new", 1), len(backup) // 2
    for stream, message in (
        (b"", "is empty"),
        (backup[:middle], "is not a fastkv backup, or is truncated"),
        (backup[:-TRAILER_BYTES], "is not a fastkv backup, or is truncated"),
        (backup[:-1], "is not a fastkv backup, or is truncated"),
        (backup * 2, "is corrupt: it has"),
        (backup[:middle] + bytes([backup[middle] ^ 1]) + backup[middle + 1 :], "is corrupt: checksum mismatch"),
        (gzip.compress(backup[:999]), "`zcat FILE | fastkv snapshot restore -`"),
        (UNUSUAL[:-512], "is truncated"),
    ):
        for command in (("status", "-"), ("restore", "-", *into(new))):
            done = run(*command, "--json", input=stream)
            refusal = json.loads(done.stdout)
            assert (done.returncode, refusal["code"]) == (1, "BAD_BACKUP")
            assert refusal["error"].startswith("standard input ")
            assert message in refusal["error"]
        assert not list((new.directory / "data").iterdir())


def test_a_terminal_is_refused(old: Cluster, tmp_path: Path) -> None:
    ours, terminal = pty.openpty()
    try:
        for done in (
            run("save", "-", "--endpoints", old.endpoints, stdout=terminal),
            run("status", "-", stdin=terminal),
            run("restore", "-", *into(new_cluster(tmp_path / "new", 1)), stdin=terminal),
        ):
            assert (done.returncode, b"is a terminal" in done.stderr) == (2, True)
    finally:
        os.close(ours)
        os.close(terminal)


def test_a_refused_save_writes_nothing(old: Cluster) -> None:
    done = run("save", "-", "--endpoints", old.endpoints, "--cluster", "another", "--json")
    assert (done.returncode, done.stdout, json.loads(done.stderr)["code"]) == (1, b"", "WRONG_CLUSTER")


def test_a_save_fails_if_its_output_does(old: Cluster) -> None:
    reader, closed_pipe = os.pipe()
    os.close(reader)
    for descriptor, cause in ((closed_pipe, "Broken pipe"), (os.open("/dev/full", os.O_WRONLY), "No space left")):
        done = run("save", "-", "--endpoints", old.endpoints, stdout=descriptor)
        os.close(descriptor)
        assert done.returncode == 1
        assert done.stderr.decode().startswith(f"error: cannot write the backup to standard output: {cause}")
        assert b"Traceback" not in done.stderr


def test_no_second_backup_follows_one_that_broke_off(tmp_path: Path) -> None:
    with running_cluster(tmp_path, extra="backup: {max_bytes_per_s: 2000000}") as cluster:
        write_values(cluster.endpoints, 30)
        source = cluster.followers()[0]
        command = [*SNAPSHOT, "save", "-", "--endpoints", f"{source.endpoint},{cluster.leader().endpoint}"]
        with subprocess.Popen(command, bufsize=0, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as save:
            assert save.stdout is not None
            first = save.stdout.read(1)
            source.kill()
            rest, errors = save.communicate(timeout=300)
    assert (save.returncode, b"is incomplete" in errors) == (1, True), errors
    assert b"truncated" in run("status", "-", input=first + rest).stderr


@pytest.mark.parametrize("platform", MISSING)
def test_a_client_only_installation_saves_to_a_pipe(old: Cluster, tmp_path: Path, platform: str) -> None:
    with ClientOnly(tmp_path, platform).start("snapshot", "save", "-", "--endpoints", old.endpoints) as save:
        done = run("status", "-", stdin=save.stdout)
        assert (save.wait(), done.returncode) == (0, 0), (save.communicate()[1], done.stderr)
