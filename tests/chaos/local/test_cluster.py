"""The launcher's polling, and the final comparison of a run's nodes. See also tests/testing."""

import pytest

from fastkv.chaos.checks import convergence
from fastkv.chaos.local.polling import WaitTimeoutError, eventually, until
from fastkv.client import AsyncClient
from tests.chaos.clusters import run_cluster
from tests.framework.cluster import running_cluster


async def test_a_key_that_expires_while_the_nodes_are_scanned_is_no_difference(tmp_path, monkeypatch):
    async with run_cluster(tmp_path, in_process=True) as cluster, AsyncClient(cluster.endpoints, timeout=60) as kv:
        await kv.put("expires", "w:1:10".ljust(10))
        scan = convergence._content

        async def scan_and_delete(*arguments):
            if "expires" in (content := await scan(*arguments)):
                await kv.delete("expires")
                await convergence._equal_indexes(cluster)
            return content

        monkeypatch.setattr(convergence, "_content", scan_and_delete)
        found = await convergence.check_convergence(cluster, {})
    assert (found.divergence, found.keys) == ([], 0)


async def test_a_wait_that_times_out_names_its_condition_and_the_last_error():
    with pytest.raises(WaitTimeoutError, match="timed out after 0 s waiting for a leader"):
        await until(list, within_s=0, what="a leader")
    with pytest.raises(WaitTimeoutError, match="waiting for an item") as raised:
        eventually([].pop, within_s=0, what="an item", ignoring=IndexError)
    assert isinstance(raised.value.__cause__, IndexError)


def test_a_node_is_ready_even_if_only_its_health_can_be_read(tmp_path, monkeypatch):
    with running_cluster(tmp_path, 1, in_process=True) as cluster:
        (node,) = cluster
        monkeypatch.setattr(node, "status", dict)       # as when it starts to listen between the two requests
        assert cluster.wait_until_ready() is node
