"""The script cache acts as one across the nodes."""

import hashlib

import pytest

from fastkv.chaos.injection.proxy import BLOCKED, PASS, Rule
from tests.framework.clients import redis_client
from tests.framework.cluster import eventually, running_cluster


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("scripts"), in_process=True, proxied=True) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared):
    yield shared
    shared.network.set_between(list(shared), list(shared), PASS)


@pytest.fixture
def nodes(cluster):
    """Provide the leader and the followers, once all are linked."""
    eventually(lambda: all(len(node.runtime.service.peers.reachable) == 2 for node in cluster))
    return [cluster.leader(), *cluster.followers()]


def call(node, *command):
    with redis_client(node) as client:
        return client.execute_command(*command)


def load(nodes, source):
    sha = call(nodes[0], "SCRIPT LOAD", source)
    eventually(lambda: all(is_cached(node, sha) for node in nodes))
    return sha


def is_cached(node, sha):
    """Look without fetching."""
    return node.runtime.service.scripts.source(sha.encode()) is not None


@pytest.mark.integration
def test_no_node_fetches_a_flushed_script_from_a_distant_one(cluster, nodes):
    first, _, far = nodes
    sha = load(nodes, "return 1")
    cluster.network.set_between([first], [far], Rule(delay_s=0.2))
    call(first, "SCRIPT FLUSH")
    assert [call(node, "SCRIPT EXISTS", sha) for node in nodes] == [[False]] * 3


@pytest.mark.integration
def test_a_script_on_its_way_does_not_outlive_a_flush(cluster, nodes):
    first, second, far = nodes
    cluster.network.set_between([second], [far], Rule(delay_s=0.3))
    sha = call(second, "SCRIPT LOAD", "return 2")
    call(first, "SCRIPT FLUSH")
    load([second, far], "return 'follows on the same link'")
    assert [is_cached(node, sha) for node in nodes] == [False] * 3


@pytest.mark.long
def test_a_flush_reaches_a_node_to_which_its_own_has_no_link(cluster, nodes):
    _, first, second = nodes
    sha = load(nodes, "return 3")
    cluster.network.set_between([first], [second], BLOCKED)
    eventually(lambda: second.node_id not in first.runtime.service.peers.reachable)
    call(first, "SCRIPT FLUSH")
    assert [is_cached(node, sha) for node in nodes] == [False] * 3


@pytest.mark.long
@pytest.mark.parametrize("keeps_links", [True, False])
def test_a_node_that_was_cut_off_flushes_when_it_returns(cluster, nodes, keeps_links):
    *majority, lost = nodes
    sha = load(nodes, "return 4")
    with cluster.network.cut_off(lost, majority):
        call(majority[0], "SCRIPT FLUSH")
        kept = load(majority, "return 'after the flush'")
        if not keeps_links:
            for node in majority:
                cluster.network.lose_in_flight(lost, node)
            cluster.network.break_lossy()
    eventually(lambda: not is_cached(lost, sha), within_s=60)
    eventually(lambda: call(lost, "SCRIPT EXISTS", kept) == [True])
    assert [call(node, "SCRIPT EXISTS", sha) for node in nodes] == [[False]] * 3


@pytest.mark.integration
def test_a_node_fetches_any_number_of_scripts(nodes):
    sources = [b"return %d" % number for number in range(100, 300)]
    nodes[0].call(lambda: [nodes[0].runtime.service.scripts.add(source) for source in sources])
    assert all(call(nodes[1], "SCRIPT EXISTS", *(hashlib.sha1(source).hexdigest() for source in sources)))


@pytest.mark.long
def test_a_restarted_node_flushes_although_it_knows_no_earlier_flush(tmp_path):
    with running_cluster(tmp_path) as cluster:
        restarted, other = cluster.followers()
        for _ in range(2):
            sha = call(other, "SCRIPT LOAD", "return 5")
            restarted.kill()
            restarted.start()
            cluster.leader()
            eventually(lambda name=sha: call(restarted, "SCRIPT EXISTS", name) == [True])
            call(restarted, "SCRIPT FLUSH")
            assert [call(node, "SCRIPT EXISTS", sha) for node in cluster] == [[False]] * 3
