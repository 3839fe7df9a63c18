"""CLIENT PAUSE stops the writes of Redis clients on all nodes, and leaves the other APIs alone."""

from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest
import redis

from tests.framework.cluster import Cluster, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("redis clients")]

PATIENCE_S = 60


def test_no_write_is_applied_between_pause_and_unpause(cluster: Cluster, nodes: list[redis.Redis]) -> None:
    stop = Event()

    def count(port: int) -> int:
        acknowledged = 0
        with redis.Redis(port=port, socket_timeout=PATIENCE_S) as client:
            while not stop.is_set():
                acknowledged += len(client.pipeline(transaction=False).incr("count").incr("count").execute())
        return acknowledged

    def total() -> int:
        return int(nodes[2].get("count") or 0)

    def wait_for_writes() -> None:
        before = total()
        eventually(lambda: total() > before + 20, within_s=PATIENCE_S, what="writes")

    with ThreadPoolExecutor() as pool:
        counts = [pool.submit(count, node.raft_port) for node in cluster]
        try:
            for round_number in range(5):
                wait_for_writes()
                assert nodes[round_number % 3].client_pause(10 * PATIENCE_S * 1000, all=False)
                frozen = total()
                assert [node.info("clients")["paused_actions"] for node in nodes] == ["write"] * 3
                assert {node.put("http", "written")[0] for node in cluster} <= {200, 201}
                assert total() == frozen
                assert nodes[(round_number + 1) % 3].client_unpause()
        finally:
            stop.set()
            nodes[0].client_unpause()
        assert sum(each.result() for each in counts) == total()


def test_a_member_that_cannot_be_asked_is_named(tmp_path) -> None:
    with running_cluster(tmp_path, 3, in_process=True, proxied=True) as cluster:
        leader, (asked, apart) = cluster.leader(), cluster.followers()
        admin = redis.Redis(port=asked.raft_port, socket_timeout=PATIENCE_S)
        writer = redis.Redis(port=apart.raft_port, socket_timeout=PATIENCE_S)
        peers = asked.runtime.service.peers
        with admin, writer, redis.Redis(port=leader.raft_port) as observer:
            with cluster.network.cut_off(asked, [apart]):
                asked.until(lambda: apart.node_id not in peers.reachable)
                with pytest.raises(redis.ResponseError, match=f"UNCERTAIN cannot reach {apart.node_id},"):
                    admin.client_pause(10 * PATIENCE_S * 1000, all=False)
                assert [each.info("clients")["paused_actions"] for each in (admin, observer)] == ["write"] * 2
                assert writer.incr("count") == 1

                assert observer.client_pause(10 * PATIENCE_S * 1000, all=False)
                with pytest.raises(redis.ResponseError, match=f"UNCERTAIN cannot reach {apart.node_id},"):
                    admin.client_unpause()
                assert [each.info("clients")["paused_actions"] for each in (observer, writer)] == ["none", "write"]
            asked.until(lambda: apart.node_id in peers.reachable)
            assert admin.client_unpause()
            assert writer.incr("count") == 2
