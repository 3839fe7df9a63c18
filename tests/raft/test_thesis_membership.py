"""Ongaro's thesis, 4.2.1 (new servers catch up first) and 4.2.2 (removing the leader).

Each test is named for what the thesis says. Quorums during a change are in `test_thesis_joint_consensus`, and
disruptive servers are in `test_thesis_disruptions`.
"""

import itertools

import pytest

from fastkv.raft import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    LEARNER,
    AddMember,
    Member,
    Remove,
    Transferring,
)
from fastkv.raft.messages import APPEND, HEARTBEAT_REPLY, TIMEOUT_NOW, VOTE, VOTE_REPLY
from tests.raft.harness import batch, members
from tests.raft.single_node import SingleNode, of_kind
from tests.raft.thesis import all_acknowledge, config_entry, leader, voters

# -- 4.2.1: catching up new servers ------------------------------------------------------------------------------------


PERIODS = [(proposed, answered) for proposed in (0, 2) for answered in ("all", "one behind", "old")]


@pytest.mark.parametrize("first", PERIODS, ids=str)
def test_4_2_1_a_new_server_is_promoted_once_it_has_the_log_of_the_previous_round(first: tuple[int, str]) -> None:
    """Rounds last an election timeout. The new one keeps up where it has, at the end of a round, all that its beginning
    saw: what is left then takes less than another one.
    """
    promoted_after = {rounds_until_promoted((first, *rest)) for rest in itertools.product(PERIODS, repeat=2)}
    assert promoted_after == ({1} if first[1] == "all" or first == (2, "one behind") else {2, 3, None})


def rounds_until_promoted(periods: tuple[tuple[int, str], ...]) -> int | None:
    member = leader()
    raft = member.raft
    raft.change(AddMember(Member("d", promote=True)))
    member.act()
    member.tick(raft.parameters.election_ticks)
    ends, has = [raft.log.last_index], 0            # where a round began: the log's end; and what the new one has of it
    for number, (proposed, answered) in enumerate(periods, 1):
        if proposed:
            member.propose(*"xy"[:proposed])
        last = raft.log.last_index
        has = {"all": last, "one behind": max(has, last - 1), "old": has}[answered]
        for peer, index in (("b", last), ("c", last), ("d", has)):
            member.acknowledge(peer, index)
        member.tick(raft.parameters.election_ticks)
        kept_up = has >= ends[-1]
        assert raft.membership.voters == (("a", "b", "c", "d") if kept_up else ("a", "b", "c"))
        if kept_up:
            assert (raft.membership.outgoing, raft.log.last_index) == (("a", "b", "c"), last + 1)
            return number
        ends.append(last)
    return None


def test_4_2_1_a_server_that_never_answers_is_never_promoted() -> None:
    member = leader()
    member.raft.change(AddMember(Member("d", promote=True)))
    member.act()
    for _ in range(20):
        member.acknowledge("b", member.raft.log.last_index)
        member.acknowledge("c", member.raft.log.last_index)
        member.tick(member.raft.parameters.election_ticks)
    assert member.raft.membership.voters == ("a", "b", "c")
    assert (member.raft.role, member.raft.log.last_index, member.raft.commit_index) == (LEADER, 2, 2)


def test_4_2_1_a_server_with_a_broken_link_is_not_promoted_until_it_replies_again() -> None:
    member = leader()
    member.raft.change(AddMember(Member("d", promote=True)))
    all_acknowledge(member)
    member.tick(5)
    member.raft.unreachable("d")
    member.tick(15)
    assert member.raft.membership.voters == ("a", "b", "c")
    for peer in "bcd":
        member.acknowledge(peer, 2)
    member.tick(20)
    assert member.raft.membership.voters == ("a", "b", "c", "d")


def test_4_2_1_several_new_servers_are_promoted_one_after_another() -> None:
    member = leader()
    for name in "de":
        member.raft.change(AddMember(Member(name, promote=True)))
        all_acknowledge(member)
    seen = []
    for _ in range(4):
        for peer in member.raft.peers:
            member.receive(HEARTBEAT_REPLY, peer, 1)
        member.tick(member.raft.parameters.election_ticks)
        seen.append((member.raft.membership.voters, member.raft.membership.outgoing))
        all_acknowledge(member)
    assert seen == [(tuple("abcd"), tuple("abc")), (tuple("abcde"), tuple("abcd"))] + 2 * [(tuple("abcde"), ())]


def test_4_2_1_a_new_server_that_replaces_one_takes_its_place_in_the_same_step() -> None:
    member = leader()
    member.raft.change(AddMember(Member("d", promote=True, replaces="c")))
    all_acknowledge(member)
    member.tick(member.raft.parameters.election_ticks)
    assert (member.raft.membership.voters, member.raft.membership.outgoing) == (("a", "b", "d"), ("a", "b", "c"))
    all_acknowledge(member)
    assert member.raft.membership == members("a", "b", "d")
    assert member.raft.peers == ("b", "d")
    member.tick()       # no follower is deferred
    assert [m.to for m in member.propose("x")] == ["b", "d"], "who is gone is sent nothing more"
    assert member.acknowledge("c", 5) == []


def test_4_2_1_a_learner_never_campaigns() -> None:
    member = SingleNode(1)
    member.disk.membership = voters("bc", learners="a")
    member.start()
    member.receive_heartbeat("b", 1)
    assert member.tick(500) == []
    assert member.receive(TIMEOUT_NOW, "b", 1) == []
    assert (member.raft.role, member.raft.term) == (LEARNER, 1)


# -- 4.2.2: removing the current leader --------------------------------------------------------------------------------


def removed_leader(**parameters: int | bool) -> SingleNode:
    """Leader a of three, whose removal is appended (entry 3, behind the joint entry 2) and not committed."""
    member = leader(**parameters)
    member.raft.change(Remove("a"))
    member.act()
    member.acknowledge("b", 2)
    member.acknowledge("c", 2)
    assert (member.raft.membership, member.raft.log.last_index) == (members("b", "c"), 3)
    return member


def test_4_2_2_a_leader_that_is_removed_leads_until_the_change_is_committed_and_then_steps_down() -> None:
    member = removed_leader()
    assert (member.raft.role, member.raft.commit_index) == (LEADER, 2)
    sent = member.propose("x")
    assert [(m.kind, m.to) for m in sent] == [(APPEND, "b"), (APPEND, "c")], "it manages a cluster that it is not in"
    sent = member.acknowledge("b", 4) + member.acknowledge("c", 4)
    assert (member.raft.role, member.raft.commit_index) == (LEADER, 4)
    assert {m.to for m in of_kind(sent, TIMEOUT_NOW)} == {"c"}
    with pytest.raises(Transferring):
        member.raft.propose(batch("y"))
    member.receive(VOTE, "c", 2, index=4, log_term=1, context=1)
    assert (member.raft.role, member.raft.term) == (LEARNER, 2)
    assert member.tick(200) == [], "and never campaigns again"


def test_4_2_2_a_removed_leader_has_no_lease_once_it_starts_the_transfer() -> None:
    member = removed_leader(leader_lease_ns=500)
    [*_, beat] = member.tick(5)
    for peer in "bc":
        member.receive(HEARTBEAT_REPLY, peer, 1, context=beat.context)
    assert member.raft.has_leader_lease(1)
    member.acknowledge("b", 3)
    assert member.raft.has_leader_lease(1)
    assert of_kind(member.acknowledge("c", 3), TIMEOUT_NOW)
    assert (member.raft.role, member.raft.has_leader_lease(1)) == (LEADER, False)


def test_4_2_2_a_removed_leader_steps_down_even_without_a_successor() -> None:
    member = removed_leader()
    member.acknowledge("b", 3)
    member.acknowledge("c", 3)
    member.tick(member.raft.parameters.election_ticks - 1)
    assert member.raft.role == LEADER
    member.tick()
    assert (member.raft.role, member.raft.leader, member.raft.term) == (LEARNER, "", 1)


@pytest.mark.parametrize("have", [(), "b", "c", "bc"], ids=str)
def test_4_2_2_a_removed_leader_does_not_count_itself_in_majorities(have: str) -> None:
    member = removed_leader()
    assert member.raft.log.durable_index == 3
    for peer in have:
        member.acknowledge(peer, 3)
    assert member.raft.commit_index == (3 if len(have) == 2 else 2)


def test_4_2_2_a_removed_leader_keeps_its_current_transfer_target() -> None:
    member = leader()
    member.raft.change(Remove("a"))
    member.act()
    assert member.raft.transfer("b") == "b"
    sent = all_acknowledge(member)
    assert member.raft.membership == members("b", "c")
    assert {m.to for m in of_kind(sent, TIMEOUT_NOW)} == {"b"}, "not c, which is as good"


def test_4_2_2_a_server_that_alone_has_its_own_removal_campaigns_without_a_vote_of_its_own() -> None:
    member = removed_leader()
    member.start()
    assert member.raft.role == FOLLOWER
    sent = member.tick(40)
    assert [(m.kind, m.to) for m in sent] == [(VOTE, "b"), (VOTE, "c")]
    member.receive(VOTE_REPLY, "b", 2)
    assert member.raft.role == CANDIDATE, "one of two, and its own is none"
    member.receive(VOTE_REPLY, "c", 2)
    assert member.raft.role == LEADER
    sent = all_acknowledge(member)
    assert (member.raft.commit_index, member.terms) == (4, [1, 1, 1, 2])
    assert of_kind(sent, TIMEOUT_NOW)


def test_4_2_2_a_follower_that_is_removed_campaigns_until_it_knows_that_this_is_committed() -> None:
    member = SingleNode(1, pre_vote=False)
    removal = config_entry(2, 1, voters("bc", "abc")), config_entry(3, 1, voters("bc"))
    member.receive(APPEND, "b", 1, index=1, log_term=1, commit=2, segments=list(removal))
    assert (member.raft.role, member.raft.commit_index) == (FOLLOWER, 2)
    assert [m.kind for m in member.tick(40)] == [VOTE, VOTE]
    member.receive(APPEND, "b", 2, index=3, log_term=1, commit=3)
    assert member.raft.role == LEARNER
    assert member.tick(200) == []
