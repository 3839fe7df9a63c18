"""A second site follows the first, and stays out of its way."""

import asyncio

import pytest
import redis

import fastkv
from fastkv.chaos.injection.proxy import Rule
from fastkv.chaos.local.ports import free_ports
from tests.api.etcd.client import etcd_client
from tests.cli.in_process import run
from tests.framework.clients import binary_client, cli_environment, redis_client
from tests.framework.cluster import Cluster, eventually, running_cluster
from tests.framework.network import Network
from tests.sites.two_sites import ELECTIONS, TwoSites, replicate, sites_of, two_sites

pytestmark = pytest.mark.e2e
MIB = 1 << 20


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    settings = {"raft": {"election_timeout_ms": 2000, "snapshot_log_bytes": MIB}, "storage": {"checkpoint_age_s": 1}}
    settings["storage"]["segment_bytes"] = MIB
    directory = tmp_path_factory.mktemp("sites")
    with Cluster(directory, 6, sites="ab", etcd=True, proxied=True, settings=settings) as cluster:
        for node in cluster:
            sentinel, slots = map(str, free_ports(2))
            node.environment |= {"KV_SENTINEL_PORT": sentinel, "KV_REDIS_CLUSTER_PORT": slots}
        cluster.start()
        yield TwoSites(cluster)


def test_only_the_first_site_votes(sites):
    members = sites.run(sites.b, "member", "list")["members"]
    assert [(each["site"], each["role"]) for each in members] == [("a", "voter")] * 3 + [("b", "learner")] * 3

    def table():
        return [line.split()[1:6] for line in sites.attempt(sites.a, "site", "status").stdout.splitlines()[1:]]

    eventually(lambda: table() == [["a", "active", "3", "of", "3"], ["b", "standby", "3", "of", "3"]])
    assert "is not active" in sites.refusal(sites.a, "member", "promote", "node-4")


def test_the_second_site_serves_all_requests_and_without_the_link_stale_reads(sites):
    with binary_client(sites.b[0]) as kv, redis_client(sites.b[1]) as client, etcd_client(sites.b[2]) as etcd:
        kv.put("through b", "1")
        assert client.incr("through b") == 2
        assert etcd.call("KV/Range", key=b"through b").kvs[0].value == b"2"
        replicate(sites.b[0])
        with sites.cut():
            assert kv.get("through b", consistency="stale").value == b"2"
            with pytest.raises(fastkv.NotDone):
                kv.get("through b", timeout=1)


@pytest.mark.parametrize("site", "ab")
def test_clients_learn_only_of_their_own_site(sites, site):
    nodes = sites.cluster.site(site)
    ports = {api: {int(node.environment[f"KV_{api}_PORT"]) for node in nodes} for api in ("SENTINEL", "REDIS_CLUSTER")}
    own = {int(each.rpartition(":")[2]) for each in sites.cluster.endpoints_in(site).split(",")}
    own |= {node.raft_port for node in nodes}
    with redis.Redis(port=min(ports["SENTINEL"])) as sentinel, redis.Redis(port=min(ports["REDIS_CLUSTER"])) as slots:
        name = sites.cluster.name
        eventually(lambda: len(sentinel.sentinel_slaves(name)) == 2, what="the replicas", ignoring=redis.ResponseError)
        assert {each["port"] for each in (sentinel.sentinel_master(name), *sentinel.sentinel_slaves(name))} <= own
        assert {each["port"] for each in sentinel.sentinel_sentinels(name)} <= ports["SENTINEL"]
        announced = {int(address.rpartition(":")[2]) for address in slots.execute_command("CLUSTER NODES")}
        assert announced == ports["REDIS_CLUSTER"]
    with etcd_client(nodes[0]) as etcd:
        members = [each for each in etcd.call("Cluster/MemberList").members if each.clientURLs and not each.isLearner]
        assert {each.name for each in members} == {node.node_id for node in nodes}

    async def use():
        async with fastkv.AsyncClient(nodes[0].endpoint) as kv:
            await kv.put("key", "value")
            return {node.node_id for node in await kv._cluster.nodes()}

    assert asyncio.run(use()) == {node.node_id for node in nodes}


def test_entries_cross_the_link_once(sites, monkeypatch):
    crossed, receive = [], Network.receive
    first, second = ({node.node_id for node in each} for each in (sites.a, sites.b))

    def count(network, pipe, data):
        crossed.append(len(data) * (pipe.source in first and pipe.target in second))
        receive(network, pipe, data)

    with binary_client(sites.cluster.leader()) as kv:
        kv.put("warm", "up")
        replicate(*sites.b)
        monkeypatch.setattr(Network, "receive", count)
        for number in range(40):
            kv.put(f"large/{number}", bytes(100_000))
        replicate(*sites.b)
    assert 4_000_000 < sum(crossed) < 8_000_000


def test_a_dead_link_causes_no_election_keeps_no_log_and_shows_as_lag(sites):
    leader = sites.cluster.leader()
    term = leader.health()["term"]
    sites.set_link(Rule(delay_s=0.05, loss=0.1))
    with binary_client(leader) as kv:
        for number in range(50):
            kv.put(f"lossy/{number}", "")
        with sites.cut():
            for node in sites.a:
                for other in sites.b:
                    sites.cluster.network.lose_in_flight(node, other)
            for number in range(60):
                kv.put(f"large/{number % 4}", bytes(MIB // 2))
            eventually(lambda: sites_of(leader)["b"]["lag_s"] > 3, what="the lag")
            assert leader.metric('site_lag_seconds{site="b"}') > 3
            # The leader's figure can be ahead: the loss delayed the reports from which it counts.
            eventually(lambda: sites_of(sites.b[0])["b"]["lag_s"] > 3, what="the site's own view of the lag")
            assert "unreachable" in sites.refusal(sites.a, "site", "switch", "b", "--timeout", 3)
            eventually(lambda: kv.put("k", "v") and leader.health()["log_bytes"] < 15 * MIB, what="a shorter log")
    sites.cluster.network.break_lossy()
    sites.cluster.wait_until_equal()
    eventually(lambda: sites_of(leader)["b"]["lag_s"] < 1, what="the site to catch up")
    assert leader.health()["term"] == term


def test_a_site_is_added_to_a_running_cluster_and_takes_over(tmp_path):
    with running_cluster(tmp_path, 1, settings={"raft": ELECTIONS}) as cluster:
        (first,), west = cluster, cluster.new_node("west-1", site="west")
        first.put("old", "value")
        assert "sites" not in first.status()
        west.start()
        eventually(west.health)
        add = "member", "add", "west-1", west.endpoint, f"127.0.0.1:{west.http_port}"
        assert "pass --site west" in run(*add, "--site", "wets", env=cli_environment(first)).stderr
        assert run(*add, "--site", "west", env=cli_environment(first)).exit_code == 0
        eventually(lambda: west.health()["status"] == "ok", what="the learner to be ready")
        assert [sites_of(west)[name]["state"] for name in ("default", "west")] == ["active", "standby"]
        eventually(lambda: run("site", "switch", "west", env=cli_environment(first)).exit_code == 0)
        first.kill()
        assert west.put("new", "value")[0] in (200, 201)
        assert west.get("old")[1]["value"] == "value"


def test_a_backup_from_the_second_site_is_restored(tmp_path):
    with two_sites(tmp_path / "old", 1, secure=True) as sites, Cluster(tmp_path / "new", 1) as new:
        sites.a[0].put("key", "value")
        sites.run(sites.b, "snapshot", "save", tmp_path / "file")
        assert run("snapshot", "restore", str(tmp_path / "file"), "--config", str(new.config)).exit_code == 0
        (node,) = new
        node.headers = sites.a[0].headers       # the backup records that authentication was on
        new.start()
        assert node.get("key")[1]["value"] == "value"
        assert "sites" not in node.status()
