"""A member's address is updated automatically if the member reports it and all peers reach the member there."""

import pytest

from fastkv.raft import Member
from tests.node.conftest import Bench
from tests.node.peers import acknowledge, receive_status, set_membership

OLD, NEW, MAPPED = "old:9001", "new:9001", "gate:31001"


@pytest.fixture
def leader() -> Bench:
    bench = Bench(("node-1", "node-2", "node-3"))
    raft = bench.node.raft
    for disk, node_id in enumerate(("node-1", "node-2", "node-3"), 1):
        set_membership(raft, raft.membership.with_member(Member(node_id, f"{node_id}:9001", f"{node_id}:8081", disk)))
    set_membership(raft, raft.membership.with_member(Member("node-2", OLD, "old:8081", 2)))
    bench.lead()
    return bench


def address_of(bench: Bench, node_id: str = "node-2") -> tuple[str, str]:
    bench.ticks(1)
    acknowledge(bench)
    member = bench.node.raft.membership.get(node_id)
    assert member is not None
    return member.raft, member.http


def test_an_address_is_updated_if_all_members_reach_it_there(leader: Bench) -> None:
    leader.wire.reached = {"node-2": NEW}
    assert address_of(leader) == (OLD, "old:8081"), "it has said nothing yet"
    receive_status(leader, "node-2", raft=NEW, http="new:8081")
    assert address_of(leader) == (NEW, "new:8081")


def test_an_address_is_kept_if_the_member_reports_another(leader: Bench) -> None:
    leader.wire.reached = {"node-2": MAPPED}
    receive_status(leader, "node-2", raft="localhost:9001", http="localhost:8081")
    assert address_of(leader) == (OLD, "old:8081")


def test_an_address_is_kept_if_others_reach_the_member_elsewhere(leader: Bench) -> None:
    leader.wire.reached = {"node-2": NEW}
    receive_status(leader, "node-2", raft=NEW)
    receive_status(leader, "node-3", reached={"node-2": MAPPED}, applied=1)
    assert address_of(leader) == (OLD, "old:8081")
    receive_status(leader, "node-3", reached={"node-2": NEW}, applied=1)
    assert address_of(leader)[0] == NEW


def test_two_members_swap_addresses(leader: Bench) -> None:
    leader.wire.reached = {"node-2": "node-3:9001", "node-3": OLD}
    receive_status(leader, "node-2", raft="node-3:9001", http="node-3:8081")
    receive_status(leader, "node-3", raft=OLD, http="old:8081")
    leader.ticks(1)
    acknowledge(leader)
    assert address_of(leader, "node-3") == (OLD, "old:8081")
    assert address_of(leader, "node-2") == ("node-3:9001", "node-3:8081")
