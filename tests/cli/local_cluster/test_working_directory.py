"""The nodes that fastkv starts import nothing from the current directory."""

import subprocess
import sys
from pathlib import Path

import pytest

from fastkv.testing import TemporaryCluster
from tests.cli.conftest import Fastkv

pytestmark = pytest.mark.e2e


def add_application(directory: Path) -> None:
    (directory / "queue.py").write_text("raise SystemExit('imported the queue.py of the application')")


def test_cluster_up_beside_an_application(fastkv_cli: Fastkv) -> None:
    add_application(fastkv_cli.directory)
    command = [Path(sys.executable).with_name("fastkv"), "cluster", "up", "--nodes", "1", "--detach"]
    command += [*fastkv_cli.ports, "--data-dir", fastkv_cli.data]
    try:
        done = subprocess.run(command, cwd=fastkv_cli.directory, capture_output=True, text=True, timeout=120)
    finally:
        (fastkv_cli.directory / "queue.py").unlink()        # the fixture stops the nodes with `python -m fastkv`
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_temporary_cluster_beside_an_application(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    add_application(tmp_path)
    monkeypatch.chdir(tmp_path)
    with TemporaryCluster() as cluster, cluster.connect() as kv:
        kv.put("a", "1")
        assert kv.get("a").text == "1"
