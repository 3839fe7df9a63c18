"""The manual's procedures for members, in the active site and in the passive one. Each keeps the site and the role."""

import re
import shutil

import pytest

from fastkv.chaos.local.cluster import addresses_of
from fastkv.chaos.local.ports import free_ports
from fastkv.storage.identity import IDENTITY_FILE
from tests.framework.cluster import eventually
from tests.sites.two_sites import replicate, start, two_sites

pytestmark = [pytest.mark.e2e, pytest.mark.long]


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with two_sites(tmp_path_factory.mktemp("members"), proxied=False) as started:
        started.cluster.leader().put("k", "v")
        yield started


@pytest.fixture(params="ab")
def node(request, shared):
    """A follower in each site. Afterwards, all members must be as they were."""
    before = places(shared)
    yield next(each for each in shared.cluster.followers() if each.site == request.param)
    eventually(lambda: places(shared) == before, what="all members to have their sites and roles")
    eventually(lambda: shared.attempt(list(shared.cluster), "inspect", "status").exit_code == 0, what="health")
    assert shared.cluster.wait_until_equal()["keys"] >= 1


def places(sites):
    members = sites.run([sites.cluster.leader(among=[each for each in sites.a if is_ready(each)])], "member", "list")
    return {each["id"]: (each["site"], each["role"], each["promote"]) for each in members["members"]}


def is_ready(node):
    return node.health().get("status") == "ok"


def others(sites, node):
    """The other nodes of its site, which its operator knows."""
    return [each for each in sites.cluster.site(node.site) if each is not node]


def wait_for_rejection(node):
    eventually(lambda: "membership" in node.health().get("failed", ()), what="the peers to reject the node")


def empty(node):
    node.kill()
    shutil.rmtree(node.data_path)


@pytest.mark.sample("b")
def test_a_lost_disk(shared, node):
    assert "is running" in shared.refusal(others(shared, node), "member", "replace", node.node_id)
    empty(node)
    node.start()
    wait_for_rejection(node)
    shared.run(others(shared, node), "member", "replace", node.node_id)


def test_a_member_that_is_added_again_while_it_is_down_needs_its_site(shared, node):
    empty(node)
    nodes, add = others(shared, node), ("member", "add", node.node_id, node.endpoint, addresses_of(node)["http"])
    shared.run(nodes, "member", "remove", node.node_id)
    assert f"the site of {node.node_id} is required" in shared.refusal(nodes, *add)
    node.start(environment={"KV_JOIN": "true"})
    eventually(node.health, what="the node to start")
    shared.run(nodes, *add)     # its configuration names the site


@pytest.mark.sample("a")
def test_a_reverted_disk(shared, node, tmp_path):
    with node.paused():
        shutil.copytree(node.data_path, tmp_path / "snapshot")
    shared.cluster.leader().put("forgotten", node.site)
    replicate(node)
    shared.cluster.wait_until_equal()
    eventually(lambda: is_counted(shared, node), what="the leader to count the node")
    empty(node)
    shutil.copytree(tmp_path / "snapshot", node.data_path)
    node.start()
    wait_for_rejection(node)

    assert "InvariantViolation" not in node.log_text()
    kept, command = re.findall(r"moved the reverted data to (\S+)\. .*`fastkv (.*)`", node.log_text())[-1]
    assert shared.run([node], "check", kept)["whole"]
    shared.run(others(shared, node), *command.split())
    eventually(lambda: is_ready(node), what="the node to return")
    assert node.get("forgotten")[1]["value"] == node.site


def is_counted(sites, node):
    members = sites.run([sites.cluster.leader()], "member", "list")["members"]
    return len({each["match"] for each in members if each["is_leader"] or each["id"] == node.node_id}) == 1


@pytest.mark.sample("b")
def test_a_corrupt_identity(shared, node):
    node.kill()
    (node.data_path / IDENTITY_FILE).write_text("{")
    endpoints = ",".join(each.endpoint for each in others(shared, node))
    shared.run([node], "repair", node.data_path, "--yes", "--endpoints", endpoints)
    node.start()


def test_a_corrupt_store(shared, node):
    node.stop()
    (node.data_path / "store" / "data.mdb").write_bytes(b"corrupt" * 4096)
    node.start()


def test_a_new_address(shared, node):
    node.stop()
    node.raft_port, node.http_port = free_ports(2)
    listed = shared.cluster.settings["cluster"]["nodes"] | {node.node_id: addresses_of(node)}
    shared.cluster.configure(cluster={"nodes": listed})
    node.start()

    def addresses():
        return {each["raft"] for each in shared.run(others(shared, node), "member", "list")["members"]}

    eventually(lambda: node.endpoint in addresses(), what="the new address to be recorded")


def test_a_restart(shared, node):
    assert node.stop() == 0
    assert shared.attempt(others(shared, node), "inspect", "status").exit_code != 0
    node.start()


def test_a_learner_is_added_promoted_replaced_and_removed(shared, node):
    nodes, active = others(shared, node), node.site == "a"
    first, second = (shared.cluster.new_node(f"{node.site}-{number}") for number in (4, 5))
    voting = (node.site, "voter", False) if active else (node.site, "learner", True)
    start([first, second])
    shared.run(nodes, "member", "add", first.node_id, first.endpoint, "--site", node.site, "--learner")
    eventually(lambda: is_ready(first), what="the learner to catch up")
    assert places(shared)[first.node_id] == (node.site, "learner", False)
    eventually(lambda: shared.attempt(nodes, "member", "promote", first.node_id).exit_code == 0, what="the promotion")
    assert places(shared)[first.node_id] == voting

    first.kill()
    shared.run(nodes, "member", "add", second.node_id, second.endpoint, "--replaces", first.node_id)
    eventually(lambda: first.node_id not in places(shared) and is_ready(second), what="the replacement")
    assert places(shared)[second.node_id] == voting
    shared.run(nodes, "member", "remove", second.node_id)
    assert second.exit_status() == 0


def test_after_a_quorum_loss_the_survivor_of_either_site_gets_new_voters(tmp_path):
    with two_sites(tmp_path, 1, proxied=False) as sites:
        sites.a[0].put("k", "v")
        replicate(*sites.b)
        (survivor,), joiner = sites.b, sites.cluster.new_node("new")
        sites.cluster.close()
        old, nodes = survivor.data_path, {survivor.node_id: addresses_of(survivor)}
        settings = {"name": "restored", "data_dir": str(tmp_path / "new"), "bootstrap_id": survivor.node_id}
        survivor.configure(cluster=settings | {"nodes": nodes})
        joiner.configure(cluster=settings | {"nodes": nodes | {"new": addresses_of(joiner)}})
        sites.run(sites.b, "snapshot", "restore", old, "--config", survivor.config, "--yes")
        start([survivor, joiner])
        eventually(lambda: is_ready(survivor), what="the survivor to lead")
        sites.run(sites.b, "member", "add", "new", joiner.endpoint)

        def roles():
            return [(each["site"], each["role"]) for each in sites.run(sites.b, "member", "list")["members"]]

        eventually(lambda: roles() == [("b", "voter")] * 2, what="the new node to vote")
        assert joiner.get("k")[1]["value"] == "v"


def test_a_site_that_a_restore_omits_copies_the_data_and_stays_the_passive_site(tmp_path):
    with two_sites(tmp_path, 1, proxied=False) as sites:
        (active,), (passive,) = sites.a, sites.b
        active.put("k", "v")
        replicate(passive)
        sites.run(sites.b, "snapshot", "save", tmp_path / "backup")
        sites.cluster.close()
        sites.cluster.configure(cluster={"name": "restored", "data_dir": str(tmp_path / "new")})
        sites.run(sites.a, "snapshot", "restore", tmp_path / "backup", "--config", active.config, "--node-id", "node-1")
        start([passive, active])
        eventually(lambda: is_ready(passive), what="the passive site to catch up")
        assert passive.get("k")[1]["value"] == "v"
        assert places(sites) == {"node-1": ("a", "voter", False), "node-2": ("b", "learner", True)}
