"""Members come, go and move while clients write."""

import json

import pytest

from fastkv.chaos.local.cluster import addresses_of
from fastkv.chaos.local.ports import free_ports
from tests.cli.in_process import run
from tests.e2e.load import Writers
from tests.e2e.members import add, until_voters, voters
from tests.framework.cluster import TOLERANT_ELECTION_MS, Node, eventually

pytestmark = pytest.mark.e2e


@pytest.mark.long
def test_nodes_that_know_only_their_own_ports_grow_to_five_and_shrink_to_three(tmp_path, request):
    nodes = [Node(f"node-{number}", None, *free_ports(2), tmp_path) for number in range(1, 6)]
    first, last = nodes[0], nodes[-1]
    for node in nodes:
        node.configure(cluster={"data_dir": f"{tmp_path}/data"}, raft={"election_timeout_ms": TOLERANT_ELECTION_MS})
        node.start(environment={} if node is first else {"KV_JOIN": "true"})
        request.addfinalizer(node.kill)
        eventually(first.status, what="the first node")     # it would refuse to bootstrap beside the others' data
    eventually(lambda: first.status().get("is_leader") and all(node.status() for node in nodes), what="the nodes")
    with Writers(",".join(node.endpoint for node in nodes), exactly_once=False) as writers:
        for count, node in enumerate(nodes[1:], 2):
            add(first, node)
            until_voters(first, {each.node_id for each in nodes[:count]})
            writers.until(50)
        for node in nodes[:2]:      # the first is the leader
            assert last.request("DELETE", f"/cluster/members/{node.node_id}")[0] == 200
            assert node.exit_status() == 0
            assert f"{node.node_id} was removed from the cluster" in node.log_text()
            writers.until(50)
        assert voters(last) == {"node-3", "node-4", "node-5"}
        first.start()
        assert first.exit_status() == 0, "it learns again that it was removed"


def test_a_dead_node_is_replaced_in_one_step_and_invalid_changes_are_refused(cluster):
    def command(*words):
        return run(*words, "--endpoints", cluster.endpoints, "--json")

    def shows_the_new_leader(group):
        nodes = json.loads(command(group, "status").stdout)["nodes"]
        states = {node["id"]: node["state"] for node in nodes if node["address"] != dead.endpoint}
        return states == {leader.node_id: "Follower", survivor.node_id: "Follower", "node-4": "Leader"}

    leader, (survivor, dead), new = cluster.leader(), cluster.followers(), cluster.new_node("node-4")
    with Writers(cluster.endpoints, 2) as writers:
        dead.kill()
        new.start()
        eventually(new.status, what="node-4 to respond")
        for field, value, named in ("id", "node-1", "node-1"), ("raft", "", "raft"), ("replaces", "nobody", "nobody"):
            request = {"id": "node-4", "raft": new.endpoint, field: value}
            status, answer = leader.request("POST", "/cluster/members", request)
            assert (status in (400, 409), named in answer["error"]) == (True, True), answer
        status, answer = leader.request("DELETE", f"/cluster/members/{survivor.node_id}")
        assert (status, answer["code"], "quorum" in answer["error"]) == (409, "CHANGE_REFUSED", True)

        replacement = "node-4", *addresses_of(new).values(), "--replaces", dead.node_id
        assert command("member", "add", *replacement, "--timeout", "60").exit_code == 0
        until_voters(leader, {leader.node_id, survivor.node_id, "node-4"})
        assert command("leader", "transfer", "node-4", "--timeout", "60").exit_code == 0
        writers.until(50)
    eventually(lambda: all(map(shows_the_new_leader, ("cluster", "inspect"))), what="node-4 to be shown")
    assert new.endpoint in command("inspect", "raft").stdout


@pytest.mark.long
def test_a_node_moves_to_another_address(cluster):
    moved = cluster.followers()[0]
    with Writers(cluster.endpoints) as writers:
        assert moved.stop() == 0
        moved.http_port, moved.raft_port = free_ports(2)
        moved.start()
        eventually(moved.status, what="the node to respond")
        answer = cluster.leader().request("PUT", f"/cluster/members/{moved.node_id}", addresses_of(moved))[1]
        assert {one["id"]: one["raft"] for one in answer["members"]}[moved.node_id] == moved.endpoint
        writers.until(50)
    cluster.close()
    assert cluster.start().status()["nodes"][moved.node_id]["address"] == moved.endpoint, "despite the old file"
    assert moved.put("k", "v")[0] == 201
