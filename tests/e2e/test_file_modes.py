"""Under the usual umask, only its owner can read a file with users' data. Users' own commands keep that umask."""

import os
import subprocess
import sys

import pytest

from tests.framework.cluster import eventually, running_cluster

pytestmark = pytest.mark.e2e


@pytest.fixture(autouse=True)
def usual_umask():
    before = os.umask(0o022)
    yield
    os.umask(before)


def fastkv(*arguments, node=None):
    environment = os.environ | ({"FASTKV_ENDPOINTS": node.endpoint} if node else {})
    command = [sys.executable, "-m", "fastkv", *map(str, arguments)]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def modes(*roots):
    paths = [path for root in roots for path in (root, *root.rglob("*"))]
    return {(path.is_dir(), path.stat().st_mode & 0o777) for path in paths}


def test_every_copy_of_the_data_is_private(tmp_path):
    out, archive = tmp_path / "out", tmp_path / "archive"
    out.mkdir(mode=0o700)
    settings = {"backup": {"archive_dir": str(archive), "archive_interval_s": 1}}
    with running_cluster(tmp_path, 1, etcd=True, settings=settings) as cluster:
        node = cluster.leader()
        node.put("salary", "1000")
        fastkv("export", out / "keys.jsonl", node=node)
        fastkv("export", out / "keys.rdb", node=node)
        fastkv("snapshot", "save", out / "kv.fkvbackup", node=node)
        eventually(lambda: any(path.is_file() for path in archive.rglob("*")), what="the archive")
        assert node.stop() == 0
    fastkv("snapshot", "restore", out / "kv.fkvbackup", "--data-dir", out / "restored")
    assert all(any((node.data_path / name).iterdir()) for name in ("wal", "store", "history"))
    assert modes(node.data_path, archive, out) == {(True, 0o700), (False, 0o600)}


def test_a_users_command_keeps_the_umask(tmp_path):
    os.umask(0o002)
    with running_cluster(tmp_path, 1, in_process=True) as cluster:
        node = cluster.leader()
        node.put("k", "v")
        assert fastkv("lock", "job", "--", "sh", "-c", "umask", node=node) == "0002\n"
        once = "umask && kill $PPID && exec sleep 60"
        assert fastkv("watch", "k", "--from", 1, "--", "sh", "-c", once, node=node) == "0002\n"


def test_other_users_can_read_a_certificate_but_not_its_key(tmp_path):
    fastkv("cert", "ca", "--dir", tmp_path)
    assert {path.name: path.stat().st_mode & 0o777 for path in tmp_path.iterdir()} == {"ca.crt": 0o644, "ca.key": 0o600}
