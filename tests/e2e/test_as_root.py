"""Root runs the offline commands on a new file system, and an unprivileged user then runs the service."""

import json
import os
import pwd
import shlex
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

import pytest

from fastkv.storage.lmdb.format import DATA_FILE
from tests.cli.in_process import run
from tests.e2e.capacity import mounted
from tests.framework.cluster import Cluster, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

USER = 10001
# The links to the interpreter may lead through root's home. The shell ignores the one that follows, as its own name.
AS_USER = (
    "setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups",
    "env", f"PYTHONPATH={Path(__file__).parents[2]}:{sysconfig.get_path('platlib')}",
    "sh", "-c", f'exec {shlex.quote(os.path.realpath(sys.executable))} "$@"',
)  # fmt: skip


def fastkv(*arguments, wrap=()):
    command = [*wrap, sys.executable, "-P", "-m", "fastkv", *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def succeed(*arguments, wrap=()):
    done = fastkv(*arguments, wrap=wrap)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def backup(tmp_path_factory):
    directory = tmp_path_factory.mktemp("old")
    with running_cluster(directory, 1, in_process=True) as old:
        old.leader().put("k", "v")
        assert run("snapshot", "save", str(directory / "old.fkvbackup"), "--endpoints", old.endpoints).exit_code == 0
    return directory / "old.fkvbackup"


@pytest.fixture
def node():
    """A node of the user, whose `data_path` is on a new volume. The user cannot enter pytest's directories."""
    if fastkv("version", wrap=AS_USER).returncode:
        pytest.skip("other users cannot read the checkout")
    with tempfile.TemporaryDirectory() as name:
        os.chmod(name, 0o755)
        with Cluster(Path(name), 1, wrap=AS_USER) as cluster:
            (node,) = cluster
            with mounted(node.data_path.parent, 512 << 20, "ext4", is_empty=False):
                yield node
                node.kill()


def serve(node):
    node.start()
    eventually(lambda: not node.running or node.health().get("status") == "ok", what="the node to start")
    assert node.running, node.log_text()
    assert node.get("k")[1]["value"] == "v"


def test_the_owner_of_the_volume_can_use_what_root_has_restored_checked_and_repaired(node, backup):
    volume = node.data_path.parent
    os.chown(volume, USER, USER)
    succeed("inspect", "disk", volume, "--seconds", 0.1)
    assert "belongs to root" not in succeed("snapshot", "restore", backup, "--config", node.config)
    (node.data_path / "LOCK").unlink()
    succeed("check", node.data_path)
    serve(node)

    backups = volume / "backups"
    backups.mkdir()
    os.chown(backups, USER, USER)
    (backups / ".killed.fkvpart").touch(mode=0o600)
    save = "shard", "backup", "--directory", backups, "--keep", 1, "--endpoints", node.endpoint
    succeed(*save)
    node.put("later", "v")
    succeed(*save, wrap=AS_USER)
    assert len(list(backups.glob("*.fkvbackup"))) == 1, "the timer has expired root's backup"
    assert node.stop() == 0

    (node.data_path / "store.ready").mkdir()
    (node.data_path / "store.ready" / DATA_FILE).write_bytes(b"corrupt" * 4096)
    succeed("repair", node.data_path, "--yes")
    node.configure(cluster={"name": "third", "data_dir": str(volume / "new" / "deeper")})
    succeed("snapshot", "restore", node.data_path, "--config", node.config, "--yes")
    serve(node)
    node.configure(cluster={"name": json.loads((node.data_path / "identity.json").read_text())["cluster"]})
    node.configure(cluster={"data_dir": str(volume)})
    assert node.stop() == 0
    serve(node)


def test_on_a_volume_of_root_the_data_belongs_to_the_user_of_the_unit_and_the_image(node, backup, monkeypatch):
    users = {"fastkv": pwd.struct_passwd(("fastkv", "x", USER, USER, "", "/", ""))}
    monkeypatch.setattr(pwd, "getpwnam", users.__getitem__)
    assert run("snapshot", "restore", str(backup), "--config", str(node.config)).exit_code == 0
    serve(node)
    assert node.data_path.parent.stat().st_uid == 0


def test_without_such_a_user_both_commands_name_the_remedy(node, backup, monkeypatch):
    monkeypatch.setattr(pwd, "getpwnam", {}.__getitem__)
    restored = run("snapshot", "restore", str(backup), "--config", str(node.config))
    assert f"run `chown -R USER {node.data_path}`" in restored.stdout
    node.data_path.chmod(0o700)
    node.start()
    assert node.exit_status() == 1
    assert "give the data directory to its user with `chown -R`" in node.log_text()
    subprocess.run(["chown", "-R", str(USER), node.data_path], check=True)
    serve(node)


def test_a_volume_in_place_of_the_node_s_directory_is_refused_by_name(node, backup):
    with mounted(node.data_path, 1 << 20):
        refused = run("snapshot", "restore", str(backup), "--config", str(node.config))
    assert f"mount the volume at {node.data_path.parent}" in refused.stderr
