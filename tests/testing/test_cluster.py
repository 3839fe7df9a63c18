"""`fastkv.testing`, and the examples of its page."""

import inspect
import re
import subprocess
import sys
from pathlib import Path

import pytest
import redis

from fastkv.cli.local_cluster.processes import running_nodes
from fastkv.errors import ConfigError, FastKVError, Unavailable, ValueTooLarge
from fastkv.testing import TemporaryCluster, plugin
from fastkv.version import PROTOCOL_VERSION
from tests.framework.cluster import eventually

pytestmark = pytest.mark.e2e

PAGE = Path(__file__).parents[2] / "docs" / "testing-your-application.md"
BLOCK, CONFTEST, TESTS = re.findall(r"```python\n(.*?)```", PAGE.read_text(), flags=re.DOTALL)


@pytest.mark.long
def test_the_example_with_the_context_manager() -> None:
    exec(BLOCK, {})


@pytest.mark.long
def test_the_example_with_pytest(tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_example.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-q", "-W", "error", "-p", "no:benchmark", "--rootdir", tmp_path]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=240)
    assert "4 passed" in done.stdout, done.stdout + done.stderr


def test_a_node_is_small_isolated_and_leaves_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KV_DATA_DIR", str(tmp_path / "real"))
    monkeypatch.setenv("KV_JOIN", "true")
    with TemporaryCluster(settings={"limits": {"value_bytes": 1024}}) as cluster, cluster.connect() as kv:
        (node,) = cluster.nodes
        directory = node.log_path.parent
        kv.put("a", "1", ttl=600)
        with redis.Redis.from_url(node.redis_url) as other:
            assert other.get("a") == b"1"
        with pytest.raises(ValueTooLarge):
            kv.put("b", bytes(1025))
        assert sum(path.stat().st_blocks * 512 for path in directory.rglob("*")) < 5 << 20
        process = running_nodes(directory)[node.name]
    assert not Path(f"/proc/{process.pid}").exists()
    assert not directory.exists()
    assert not (tmp_path / "real").exists()
    with pytest.raises(RuntimeError, match="not running"):
        cluster.connect()


@pytest.mark.long
def test_three_nodes_have_all_features_at_once_and_report_a_lost_majority() -> None:
    with TemporaryCluster(nodes=3) as cluster, cluster.connect(timeout=60) as kv:
        assert kv.status()["protocol_version"] == PROTOCOL_VERSION
        kv.put("a", "1", ttl=600)
        first = cluster.kill_leader()
        cluster.kill(next(node for node in cluster.nodes if node != first))
        with pytest.raises(Unavailable, match="fewer than 2 of 3 nodes"):
            cluster.leader()
        cluster.restart(first)
        assert kv.get("a").text == "1"


def test_nodes_end_with_a_killed_test_process() -> None:
    script = (
        "from fastkv.testing import TemporaryCluster\n"
        "with TemporaryCluster() as cluster:\n"
        "    input(f'{cluster.nodes[0].log_path.parent}\\n')"
    )
    with subprocess.Popen([sys.executable, "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as test:
        assert test.stdout is not None
        directory = Path(test.stdout.readline().decode().strip())
        (node,) = running_nodes(directory).values()
        test.kill()
    eventually(lambda: not node.running and not directory.exists(), within_s=60, what="the cleanup")


def test_a_failed_start_is_explained_and_cleaned_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    with pytest.raises(ConfigError, match="value_byte"), TemporaryCluster(settings={"limits": {"value_byte": 1}}):
        pass
    monkeypatch.setenv("PYTHONHASHSEED", "invalid")     # every Python process exits at once
    with pytest.raises(FastKVError) as raised, TemporaryCluster():
        pass
    assert "PYTHONHASHSEED" in raised.value.__notes__[0]
    assert not list(tmp_path.iterdir())


def test_the_shared_node_is_emptied_in_every_database() -> None:
    with TemporaryCluster() as cluster, cluster.connect(db=3) as other:
        other.put("left over", "1")
        for kv in inspect.unwrap(plugin.fastkv_client)(cluster):
            assert kv.status()["health"]["keys"] == 0
        assert not other.get("left over")
