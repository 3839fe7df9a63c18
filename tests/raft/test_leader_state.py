"""Leader state is discarded whenever leadership ends."""

from typing import Any

import pytest

from fastkv.raft import LEADER, Remove
from fastkv.raft.messages import HEARTBEAT_REPLY
from tests.raft.harness import batch
from tests.raft.single_node import SingleNode
from tests.raft.thesis import all_acknowledge, leader, state_of


def busy_leader() -> SingleNode:
    """It has a leader lease, a follower that lags, reads and writes that wait, and is handing over."""
    member = leader(leader_lease_ns=500)
    [_, beat] = member.tick(5)
    member.receive(HEARTBEAT_REPLY, "b", 1, context=beat.context)
    member.raft.transfer("b")
    member.raft.step_down()         # what it was handing over has come to nothing, and it is elected again
    member.lead_safely()
    member.raft.propose(batch("x", "y"))
    member.raft.read(1)
    member.act()
    member.raft.transfer("c")
    return member


def step_down(member: SingleNode, how: str) -> None:
    if how == "by itself":
        member.raft.step_down()
    elif how == "without a majority":
        member.tick(2 * member.raft.parameters.election_ticks)
    else:
        member.receive_heartbeat("b", member.raft.term + 1)


@pytest.mark.parametrize("how", ["by itself", "without a majority", "for a later leader"])
def test_the_next_term_starts_with_fresh_leader_state(how: str) -> None:
    member = busy_leader()
    assert (member.raft.role, member.raft.transferee, set(member.raft.progress)) == (LEADER, "c", {"b", "c"})
    step_down(member, how)
    assert (member.raft.leader_state, member.raft.transferee, member.raft.progress) == (None, "", {})

    other = SingleNode(*member.terms, term=member.raft.term, pre_vote=False, leader_lease_ns=500)
    other.raft.ticks = member.raft.ticks
    member.lead()
    other.lead()
    assert leader_state_of(member) == leader_state_of(other)


def leader_state_of(member: SingleNode) -> Any:
    """All of it but the number that rounds of heartbeats go on from."""
    state = state_of(member.raft)["leader_state"]  # type: ignore[index]
    del state["reads"]["_confirmed"]
    return state


def test_a_removed_leader_has_no_leader_state_once_another_leads() -> None:
    member = leader()
    member.raft.change(Remove("a"))
    member.act()
    all_acknowledge(member)
    assert member.raft.leader_state is not None, "it leads until its successor is elected"
    member.receive_heartbeat("b", 2)
    assert member.raft.leader_state is None
