"""`member`, `leader`, `import` and `snapshot restore`, given an address or a file that is not the intended one."""

import asyncio
import json

import pytest

import fastkv
from fastkv.chaos.local.cluster import addresses_of
from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.cli.import_export import import_command
from tests.api.redis.real_redis import both_installed
from tests.cli.import_export.following import Import, is_paused, running_redis
from tests.e2e.redis_collections import raw_redis
from tests.framework.clients import redis_client
from tests.framework.cluster import Cluster, eventually, running_cluster
from tests.shards.deployment import HIGH, LOW, Deployment

pytestmark = pytest.mark.e2e

LIBRARY = "#!lua name=library\nredis.register_function('answer', function() return 42 end)"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """The shards a and b with a key each, the ordinary cluster o, and an unrelated cluster of the same name."""
    directory = tmp_path_factory.mktemp("site")
    with Deployment(directory) as site:
        site.a, site.b = site.start(a=1, b=1)
        site.o = site.add("o")
        site.twin = site.enter_context(Cluster(directory / "twin", 1, settings={"cluster": {"name": "o"}}))
        twin = site.twin.nodes.pop("node-1")
        twin.node_id, site.twin.nodes["node-2"] = "node-2", twin
        site.twin.configure(cluster={"bootstrap_id": "node-2", "nodes": {"node-2": addresses_of(twin)}})
        site.o.start()
        site.twin.start()
        with site.client() as kv:
            kv.put_many({LOW: "low", HIGH: "high"})
        yield site


def members(cluster):
    return {name: node["address"] for name, node in cluster.leader().status()["nodes"].items()}


@pytest.mark.parametrize("command", [("add", "node-2"), ("update", "node-1")])
def test_a_member_is_not_recorded_where_something_else_answers(site, command):
    node, before = site.o.leader(), members(site.o)
    causes = {site.b.endpoints: "another cluster", f"{HOST}:{node.http_port}": "not the binary protocol port"}
    if command[0] == "add":
        causes |= {f"localhost:{node.raft_port}": "is node-1, not node-2", site.twin.endpoints: "separate cluster"}
    for address, cause in causes.items():
        assert cause in site.refusal("member", *command, address, "--endpoints", node.endpoint)
    assert members(site.o) == before
    assert site.twin.leader().running


def test_a_member_that_does_not_run_yet_is_added_with_a_warning(site):
    address, target = f"{HOST}:{free_ports(1)[0]}", ("--endpoints", site.o.endpoints)
    (warning,) = json.loads(site.run("member", "add", "node-3", address, *target, "--json"))["warnings"]
    assert f"node-3 was not found at {address}" in warning
    assert "already exists" in site.refusal("member", "add", "node-3", site.b.endpoints, *target)
    site.run("member", "remove", "node-3", *target)


@pytest.mark.long
def test_a_new_node_without_users_is_added_to_a_secured_cluster(tmp_path):
    with Deployment(tmp_path, secure=True) as deployment:
        cluster = deployment.add("a")
        cluster.start()
        (new := cluster.new_node("node-2")).start()
        eventually(new.listens)
        result = deployment.attempt("member", "add", "node-2", new.endpoint)
        assert (result.exit_code, result.stderr) == (0, "")


def test_a_transfer_from_a_node_that_is_no_member_fails(site):
    assert "not found" in site.refusal("leader", "transfer", "--from", "node1", "--endpoints", site.o.endpoints)


def test_a_change_refuses_the_endpoints_of_separate_clusters(site, tmp_path):
    (file := tmp_path / "keys.json").write_text('{"colour": "blue"}')
    commands = [("import", file), ("member", "add", "node-9", f"{HOST}:{free_ports(1)[0]}")]
    for other in site.twin, site.b:
        for command in commands:
            refusal = site.refusal(*command, "--endpoints", f"{site.o.endpoints},{other.endpoints}")
            assert "separate clusters" in refusal or "several shards" in refusal
    site.run("import", file, "--dry-run", "--endpoints", f"{site.a.endpoints},{site.b.endpoints}")


def test_one_shard_is_not_taken_for_all_keys(site, tmp_path):
    site.run("export", "--format", "rdb", tmp_path / "dump.rdb")
    assert "only the keys of shard 'a'" in site.refusal("import", tmp_path / "dump-a.rdb", "--delete")
    assert "one fastkv shard only" in site.refusal("import", f"redis://{site.a.endpoints}", "--delete")
    result = site.attempt("import", tmp_path / "dump-a.rdb")
    assert (result.exit_code, "every shard" in result.stderr, "--delete" in result.stderr) == (0, True, False)
    with site.client() as kv:
        assert kv.get(HIGH).value == b"high"


def test_a_restore_explains_the_wrong_input_and_a_forgotten_standby_flag(site, tmp_path):
    restore = ("snapshot", "restore", "--config", site.add("copy").config, "--node-id", "node-1")
    site.run("shard", "split", "begin", "--yes", "--endpoints", site.a.endpoints)
    file = site.save(site.a)
    site.run("shard", "split", "cancel", "--endpoints", site.a.endpoints)
    assert "fastkv shard restore" in site.refusal(*restore, file.parent)
    result = site.attempt(*restore, file)
    assert (result.exit_code, "slots 0-8191" in result.stdout, "with --standby" in result.stderr) == (0, True, True)


@pytest.mark.long
def test_an_import_during_a_split_gives_the_new_shard_the_functions(site, deployment, tmp_path, monkeypatch):
    with redis_client(site.o.leader()) as source:
        source.function_load(LIBRARY)
        source.rpush(f"{HIGH}list", "x")
        site.run("export", "--format", "rdb", tmp_path / "dump.rdb", "--endpoints", site.o.endpoints)
        source.flushall()
    (shard,) = deployment.start(a=1)
    standby = deployment.begin(shard, deployment.add("d"))
    standby.start()
    assert "is the standby" in deployment.refusal("import", tmp_path / "dump.rdb", "--endpoints", standby.endpoints)

    async def store_and_split(*arguments, store=import_command.store):
        await store(*arguments)
        await asyncio.to_thread(deployment.finish, standby)

    monkeypatch.setattr(import_command, "store", store_and_split)
    deployment.run("import", tmp_path / "dump.rdb")
    for cluster in shard, standby:
        with raw_redis(cluster.leader()) as call:
            assert [library[1] for library in call("FUNCTION", "LIST")] == [b"library"]


@pytest.fixture
def reused_address(tmp_path):
    """A cluster of one voter, and another cluster at the address of its learner."""
    with running_cluster(tmp_path / "ours", 1) as ours, running_cluster(tmp_path / "theirs", 1) as theirs:
        learner = {"id": "node-0", "raft": theirs.endpoints, "vote": False}
        assert ours.leader().request("POST", "/cluster/members", learner)[0] == 200
        yield ours.leader(), theirs.leader()


def test_a_client_does_not_fail_over_to_another_cluster(reused_address):
    ours, theirs = reused_address
    with fastkv.connect(ours.endpoint, exactly_once=False, timeout=60) as kv:
        kv.put("key", "first")
        kv.status()
        ours.stop()
        with pytest.raises(fastkv.Unavailable, match="belongs to cluster 'test-theirs'"):
            kv.get("key", timeout=2)
    assert theirs.health()["keys"] == 0


@both_installed
@pytest.mark.long
def test_a_follower_does_not_fail_over_to_another_cluster(reused_address):
    ours, theirs = reused_address
    with running_redis() as source, Import(ours.endpoint, source.url, "--follow") as follower:
        follower.catch_up(source, ours)
        ours.stop()
        source.call("SET", "key", "value")
        follower.wait_for_output("belongs to cluster 'test-theirs'")
        ours.start()
        eventually(ours.health)
        eventually(lambda: ours.get("key")[0] == 200)
    assert theirs.health()["keys"] == 0


@both_installed
def test_a_cutover_refuses_another_redis_than_the_one_that_is_followed(site):
    node = site.o.leader()
    with running_redis() as followed, running_redis() as other, redis_client(node) as copy:
        followed.call("SET", "key", "value")
        with Import(node.endpoint, followed.url, "--follow") as follower:
            follower.catch_up(followed, node)
            assert "another Redis" in site.refusal("import", other.url, "--cutover", "--endpoints", node.endpoint)
            assert (is_paused(other), copy.get("key")) == (False, b"value")
            site.run("import", followed.socket_url, "--cutover", "--endpoints", node.endpoint)
            assert follower.wait()[0] == 0
        copy.flushall()


@both_installed
@pytest.mark.long
def test_a_follower_that_waited_for_its_snapshot_does_not_report_the_cutover_of_another_redis(site):
    node = site.o.leader()
    with (
        running_redis("--repl-diskless-sync-delay", "3600") as followed,
        running_redis() as other,
        Import(node.endpoint, followed.url, "--follow") as follower,
    ):
        follower.wait_until(lambda: followed.info("connected_slaves") == "1", "the link")
        site.run("import", other.url, "--cutover", "--endpoints", node.endpoint)
        followed.call("CONFIG", "SET", "repl-diskless-sync-delay", 0)
        status, output = follower.wait()
    with redis_client(node) as copy:
        copy.flushall()
    assert (status, "another Redis" in output) == (1, True)
