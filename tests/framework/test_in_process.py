"""The controls of in-process nodes, on which other tests rely."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.framework.cluster import FAST_ELECTIONS, eventually, running_cluster
from tests.framework.in_process import running_node


def test_a_cluster_survives_a_killed_leader_which_then_catches_up(tmp_path: Path) -> None:
    with running_cluster(tmp_path, extra=FAST_ELECTIONS, in_process=True) as cluster:
        killed = cluster.leader()
        killed.kill()
        eventually(lambda: cluster.leader().put("a", "1")[0] < 300, within_s=60, what="a write")
        killed.start()
        eventually(lambda: killed.get("a")[0] == 200, within_s=60, what="a read")
        assert killed.stop() == 0


def test_a_held_write_is_invisible_until_released(tmp_path: Path) -> None:
    with running_node(tmp_path) as node, ThreadPoolExecutor() as pool:
        with node.commits_held():
            written = pool.submit(node.put, "a?ttl=100", "1")
            node.until(lambda: node.runtime.node.idle.busy)
            assert node.get("a")[0] == 404
        assert written.result()[0] < 300
        assert node.get("a")[0] == 200
        node.pass_time(101)
        assert node.get("a")[0] == 404


def test_a_fatal_error_fails_the_test(tmp_path: Path) -> None:
    with pytest.raises(ZeroDivisionError), running_node(tmp_path) as node:
        node.runtime._post(lambda: 1 / 0)
