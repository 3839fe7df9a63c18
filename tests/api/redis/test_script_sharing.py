"""The script cache acts as one across the nodes."""

import pytest
import redis

from fastkv.chaos.proxy import Rule
from tests.framework.cluster import eventually, running_cluster


@pytest.mark.integration
def test_no_node_fetches_a_flushed_script_from_a_distant_one(tmp_path):
    with running_cluster(tmp_path, in_process=True, proxied=True) as cluster:
        first, _, far = cluster
        eventually(lambda: all(len(node.runtime.service.peers.reachable) == 2 for node in cluster))
        clients = [redis.Redis(port=node.raft_port) for node in cluster]
        sha = clients[0].script_load("return 1")
        eventually(lambda: all(client.script_exists(sha) == [True] for client in clients))
        cluster.network.set_between([first], [far], Rule(delay_s=0.2))
        clients[0].script_flush()
        assert [client.script_exists(sha) for client in clients[1:]] == [[False]] * 2
