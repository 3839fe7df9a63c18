"""Clients and commands in another network, which reach the nodes only through mapped ports or a load balancer."""

import http.client
import json

import pytest

import fastkv
from fastkv.chaos.local.ports import free_ports
from tests.framework.clients import TIMEOUT_S, binary_options, cli_environment
from tests.framework.cluster import Cluster, eventually
from tests.shards.deployment import HIGH, LOW, Deployment
from tests.shards.outside import HAPROXY, Outside

pytestmark = [pytest.mark.e2e, pytest.mark.needs(HAPROXY, "ip")]


@pytest.fixture
def outside(tmp_path):
    with Outside(tmp_path) as made:
        yield made


def advertise(outside, *clusters):
    for node in (node for cluster in clusters for node in cluster):
        node.environment["KV_BINARY_ADVERTISE_ADDRESS"] = outside.map(node.raft_port)
        node.environment["KV_HTTP_ADVERTISE_ADDRESS"] = outside.map(node.http_port)


def advertised(node):
    return node.environment["KV_BINARY_ADVERTISE_ADDRESS"]


def start(*clusters):
    for node in (node for cluster in clusters for node in cluster):
        node.start()
    for cluster in clusters:
        cluster.wait_until_ready()


def client(node, endpoints):
    return fastkv.AsyncClient(endpoints, timeout=TIMEOUT_S, connect_timeout=10, **binary_options(node))


def test_the_client_uses_advertised_addresses_for_other_shards_and_after_a_failure(deployment, outside):
    a, b = deployment.add("a", 3), deployment.add("b")
    advertise(outside, a, b)
    outside.open()
    start(a, b)
    deployment.run("shard", "init", a.endpoints, b.endpoints)
    deployment.wait_until_serving(a, b)
    first, (other,) = a.leader(), b

    async def use():
        async with client(first, advertised(first)) as kv, kv.watch(prefix=HIGH) as changes:
            await kv.put(LOW, "low")
            await kv.put(HIGH, "high")
            assert (await anext(changes)).key == HIGH.encode()
            first.kill()
            assert await kv.incr(f"{LOW}count") == 1
            return [item.key.decode() async for item in kv.scan()]

    assert outside.wait(use()) == [HIGH, LOW, f"{LOW}count"]

    def find_location(address):
        connection = http.client.HTTPConnection(address)
        connection.request("GET", f"/kv/{HIGH}", headers={"X-Fastkv-Redirect": "true"})
        location = connection.getresponse().headers["Location"]
        connection.close()
        return location

    here, there = (node.environment["KV_HTTP_ADVERTISE_ADDRESS"] for node in (a.leader(), other))
    assert outside.call(find_location, here) == f"http://{there}/kv/%7Ba%7D"

    # On the nodes' own network, the advertised addresses lead nowhere.
    for endpoint in (other.endpoint, f"localhost:{other.raft_port}"):
        with fastkv.connect(endpoint, timeout=TIMEOUT_S) as kv:
            assert kv.get(LOW).text == "low"
        report = json.loads(deployment.run("inspect", "status", "--json", "--shard", "b", "--endpoints", endpoint))
        assert [node["id"] for node in report["nodes"]] == ["node-1"]


def test_without_advertised_addresses_the_client_keeps_its_endpoints(deployment, outside):
    (a,), (b,) = deployment.start(a=1, b=1)
    tunnel, balancer = outside.map(a.raft_port), outside.map(a.raft_port, b.raft_port)
    outside.open()

    async def use():
        async with client(a, tunnel) as kv:
            await kv.put(LOW, "low")
            with pytest.raises(fastkv.NotDone, match=b.endpoint):
                await kv.put(HIGH, "lost", timeout=2)
            await kv.put(LOW, "still low")
        async with client(a, balancer) as kv:
            await kv.put(HIGH, "high")
            return [item.text async for item in kv.scan()]

    assert outside.wait(use()) == ["high", "still low"]


@pytest.mark.long
def test_an_operator_works_from_outside(tmp_path, outside):
    with Deployment(tmp_path, secure=True) as deployment:
        a, b, d = deployment.add("a", 3), deployment.add("b"), deployment.add("d")
        advertise(outside, a, b, d)
        outside.open()
        start(a, b)
        seed, (b1,), (d1,) = a.leader(), b, d
        environment = cli_environment(seed) | {"FASTKV_ENDPOINTS": advertised(seed)}

        def run(*arguments):
            return outside.run(*arguments, "--timeout", 30, environment=environment)

        run("shard", "init", advertised(seed), advertised(b1))
        deployment.wait_until_serving(a, b)
        with deployment.redis() as redis:
            for number in range(100):
                redis.hset(f"hash:{number}", "field", number)

        nodes = json.loads(run("inspect", "status", "--json"))["nodes"]
        assert {node["address"] for node in nodes} == set(map(advertised, a))
        assert "node-1" in run("member", "list", "--shard", "b")
        assert all(not row["problems"] for row in json.loads(run("shard", "status", "--json"))["shards"])
        saved = json.loads(run("shard", "backup", tmp_path / "backup", "--json"))["shards"]
        assert sum(shard["backup"]["keys"] for shard in saved) == 100

        run("export", tmp_path / "keys.jsonl")
        run("export", "--format", "rdb", tmp_path / "dump.rdb")
        with deployment.redis() as redis:
            redis.flushall()
            run("import", tmp_path / "keys.jsonl")
            assert redis.dbsize(target_nodes="primaries") == 100

        run("shard", "split", "begin", "--yes")
        deployment.restore(deployment.save(a), d, "--standby").start()
        run("shard", "split", "finish", advertised(d1), "--wait", 120)
        deployment.wait_until_serving(a, b, d)
        assert len(run("scan", "--keys-only").splitlines()) == 100


@pytest.mark.long
def test_a_command_does_not_mistake_a_load_balancer_for_each_member(deployment, outside):
    a = deployment.add("a", 3)
    balancer = outside.map(*(node.raft_port for node in a))
    outside.open()
    for node in a:
        node.environment["KV_BINARY_ADVERTISE_ADDRESS"] = balancer
    start(a)
    eventually(lambda: all("advertised_address" in node for node in a.leader().status()["nodes"].values()))
    result = outside.attempt("defrag", "--endpoints", balancer, "--timeout", 3, environment={})
    assert result.returncode != 0
    assert sum(node.endpoint in result.stderr for node in a) == 2
    refusal = outside.attempt("shard", "init", balancer, environment={})
    assert refusal.returncode != 0
    assert "advertise an address for each node" in refusal.stderr


@pytest.mark.long
def test_a_command_covers_a_member_whose_advertised_address_leads_to_another(deployment):
    """In a container, `localhost:9001` is its own node, and on the host the first one."""
    first, second, third = a = deployment.add("a", 3)
    first.environment["KV_BINARY_ADVERTISE_ADDRESS"] = endpoint = f"localhost:{second.raft_port}"
    start(a)
    eventually(lambda: "advertised_address" in second.status()["nodes"][first.node_id])

    def states():
        report = json.loads(deployment.attempt("cluster", "status", "--json", "--endpoints", endpoint).stdout)
        return {node["id"]: node["state"] == "Unreachable" for node in report["nodes"]}

    assert states() == {"node-1": False, "node-2": False, "node-3": False}
    first.kill()
    third.kill()
    assert states() == {"node-1": True, "node-2": False, "node-3": True}


@pytest.mark.long
def test_a_shard_command_notices_a_namesake_at_the_peer_addresses(tmp_path, outside):
    """Two namespaces of Kubernetes can have releases with the same name."""
    (port, http_port), directories = free_ports(2), [tmp_path / "production", tmp_path / "staging"]
    with Cluster(directories[0], 1, settings={"cluster": {"name": "a"}}, ports=[port, http_port]) as production:
        mapped = outside.map(port)
        outside.open()
        production.start()
        with Cluster(directories[1], 1, settings={"cluster": {"name": "a"}}, ports=[port, http_port]) as staging:
            outside.call(staging.start)
            result = outside.attempt("shard", "init", mapped, environment={})
    assert result.returncode != 0
    assert "another cluster named 'a'" in result.stderr
