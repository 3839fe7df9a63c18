"""Ongaro's thesis, 3.10: leadership is transferred to a server that has the whole log, and campaigns immediately.

Each test is named for what the thesis says.
"""

import itertools
from collections.abc import Callable

import pytest

from fastkv.raft import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    AddMember,
    ChangeRefused,
    Member,
    NotLeader,
    Promote,
    Transferring,
)
from fastkv.raft.messages import HEARTBEAT_REPLY, TIMEOUT_NOW, TRANSFERRED, VOTE, VOTE_REPLY
from tests.raft.harness import Cluster, batch
from tests.raft.single_node import SingleNode, of_kind
from tests.raft.thesis import all_acknowledge, config_batch, leader, state_of, voters


def refuses_proposals(member: SingleNode, target: str) -> None:
    before = state_of(member.raft)
    with pytest.raises(Transferring, match=f"^{target}$"):
        member.raft.propose(batch("x"))
    assert state_of(member.raft) == before


# -- the leader --------------------------------------------------------------------------------------------------------


def test_3_10_the_leader_accepts_no_proposals_during_a_transfer() -> None:
    member = leader()
    assert member.raft.transfer("b") == "b"
    member.act()
    for _ in range(19):
        refuses_proposals(member, "b")
        member.tick()


@pytest.mark.parametrize("outstanding", range(4))
def test_3_10_it_waits_until_the_target_has_the_whole_log(outstanding: int) -> None:
    member = leader()
    for _ in range(outstanding):
        member.propose("x")
    member.raft.transfer("b")
    sent = member.act()
    for index in range(2, outstanding + 2):
        assert of_kind(sent, TIMEOUT_NOW) == []
        member.acknowledge("c", index)
        sent = member.acknowledge("b", index)
    assert {(m.to, m.term) for m in of_kind(sent, TIMEOUT_NOW)} == {("b", 1)}


def test_3_10_it_also_waits_until_everything_is_committed_so_that_clients_get_replies() -> None:
    member = leader("bcde")
    member.propose("x")
    member.raft.transfer("b")
    assert of_kind(member.act(), TIMEOUT_NOW) == []
    assert of_kind(member.acknowledge("b", 2), TIMEOUT_NOW) == [], "the target has it, and no majority"
    assert {m.to for m in of_kind(member.acknowledge("c", 2), TIMEOUT_NOW)} == {"b"}
    assert member.applied[-1].last_index == 2


def test_3_10_timeout_now_is_repeated_with_every_heartbeat() -> None:
    member = leader()
    member.raft.transfer("b")
    assert [m.to for m in of_kind(member.act(), TIMEOUT_NOW)] == ["b"]
    assert [len(of_kind(member.tick(), TIMEOUT_NOW)) for _ in range(25)] == [*3 * [0, 0, 0, 0, 1], *10 * [0]]


def test_3_10_the_leader_aborts_a_transfer_after_an_election_timeout() -> None:
    member = leader()
    member.raft.transfer("b")
    member.tick(19)
    refuses_proposals(member, "b")
    member.tick()
    assert member.raft.propose(batch("x")) == (2, 1)
    assert member.raft.role == LEADER
    member.act()
    all_acknowledge(member)
    assert member.raft.transfer("c") == "c", "and may try again"


def test_3_10_a_late_target_may_still_depose_the_leader_after_an_abort() -> None:
    member = leader()
    member.raft.transfer("b")
    member.tick(20)
    [answer] = member.receive(VOTE, "b", 2, index=1, log_term=1, context=TRANSFERRED)
    assert (answer.reject, member.raft.role, member.raft.term) == (False, FOLLOWER, 2)


def test_3_10_a_reelected_leader_has_no_transfer_target() -> None:
    member = leader()
    member.raft.transfer("b")
    member.receive_heartbeat("b", 2)
    member.tick(20)
    member.lead()
    assert member.raft.propose(batch("x")) == (3, 3)


def test_3_10_reads_continue_during_a_transfer() -> None:
    member = leader()
    member.raft.transfer("b")
    member.act()
    member.raft.read(1)
    [*_, heartbeat] = member.act()
    member.receive(HEARTBEAT_REPLY, "c", 1, context=heartbeat.context)
    assert [(r.context, r.index) for r in member.reads] == [(1, 1)]


@pytest.mark.parametrize("end", ["given up", "lost"])
def test_3_10_the_lease_is_given_up_for_the_rest_of_the_term(end: str) -> None:
    """What leases rest on does not hold off the target's request for votes, also when it comes late."""
    member = leader(leader_lease_ns=1000)
    raft = member.raft
    sent = member.tick(5)
    member.receive(HEARTBEAT_REPLY, "b", 1, context=sent[-1].context)
    assert raft.has_leader_lease(999)
    raft.transfer("b")
    assert not raft.has_leader_lease(1)
    member.act()
    for _ in range(8):
        sent = member.tick(5)
        for peer in "bc":
            member.receive(HEARTBEAT_REPLY, peer, 1, context=sent[-1].context)
        assert not raft.has_leader_lease(1)
    assert raft.transferee == ""
    if end == "lost":
        member.receive_heartbeat("b", 2)
        member.tick(20)
        member.lead()
        all_acknowledge(member)
        sent = member.tick(5)
        member.receive(HEARTBEAT_REPLY, "b", 3, context=sent[-1].context)
        assert raft.has_leader_lease(999), "another term of office"


def test_3_10_a_target_that_is_still_a_voter_stays_the_target_while_members_change() -> None:
    member = leader()
    member.raft.change(AddMember(Member("d")))
    member.act()
    all_acknowledge(member)
    member.raft.change(Promote("d"))
    member.act()
    member.raft.transfer("b")
    sent = all_acknowledge(member)
    assert (member.raft.membership, member.raft.transferee) == (voters("abcd"), "b")
    assert {m.to for m in of_kind(sent, TIMEOUT_NOW)} == {"b"}


# -- whom --------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("has", [*itertools.permutations((2, 3, 4))], ids=str)
def test_3_10_the_default_target_is_the_voter_with_the_longest_log(has: tuple[int, ...]) -> None:
    member = leader("bcd")
    member.raft.propose(config_batch(voters("abcd", learners="e")))
    for _ in range(3):
        member.propose("x")
    for peer, index in zip("bcde", (*has, 5), strict=True):
        member.acknowledge(peer, index)
    assert member.raft.transfer() == "bcd"[has.index(4)], "never the learner"


def test_3_10_the_default_target_is_never_silent_or_unreachable() -> None:
    member = leader("bcd", check_quorum=False)
    member.propose("x")
    for peer, index in (("b", 2), ("c", 2), ("d", 1)):
        member.acknowledge(peer, index)
    member.tick(21)
    for peer in "cd":
        member.receive(HEARTBEAT_REPLY, peer, 1)
    member.raft.unreachable("c")
    assert member.raft.transfer() == "d", "b is silent"


def transferring() -> SingleNode:
    member = leader()
    member.raft.transfer("c")
    member.act()
    return member


def with_learner() -> SingleNode:
    member = leader()
    member.raft.change(AddMember(Member("d")))
    member.act()
    all_acknowledge(member)
    return member


def silent() -> SingleNode:
    member = leader(check_quorum=False)
    member.tick(21)
    member.receive(HEARTBEAT_REPLY, "c", 1)
    return member


def alone() -> SingleNode:
    member = leader(check_quorum=False)
    member.tick(21)
    return member


def lagging() -> SingleNode:
    """What b has is as old as two election timeouts, the link to c is broken."""
    member = leader("bcde")
    for _ in range(3):
        member.propose("x")
        for peer in "cde":
            member.acknowledge(peer, member.raft.log.last_index)
        member.acknowledge("b", 1)
        member.tick(20)
    member.raft.unreachable("c")
    member.act()
    return member


@pytest.mark.parametrize(
    ("state", "to", "error", "why"),
    [
        (lambda: SingleNode(1), "b", NotLeader, "^$"),
        (lambda: SingleNode(1), "", NotLeader, "^$"),
        (transferring, "b", ChangeRefused, "leadership is already being transferred to c"),
        (transferring, "c", ChangeRefused, "leadership is already being transferred to c"),
        (transferring, "", ChangeRefused, "leadership is already being transferred to c"),
        (leader, "a", ChangeRefused, "a is already the leader"),
        (leader, "x", ChangeRefused, "member 'x' not found"),
        (with_learner, "d", ChangeRefused, "d is not a voter"),
        (silent, "b", ChangeRefused, "b is unreachable"),
        (lagging, "b", ChangeRefused, "b is lagging: it has not caught up"),
        (lagging, "c", ChangeRefused, "c is lagging: it has not caught up"),
        (alone, "", ChangeRefused, "no other voter is reachable and caught up"),
        (lambda: leader(""), "", ChangeRefused, "no other voter"),
    ],
)
def test_3_10_a_transfer_that_is_refused_changes_nothing(
    state: Callable[[], SingleNode], to: str, error: type[Exception], why: str
) -> None:
    member = state()
    member.act()
    before = state_of(member.raft)
    with pytest.raises(error, match=why):
        member.raft.transfer(to)
    assert state_of(member.raft) == before
    assert not member.raft.has_ready()


# -- the target --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("pre_vote", [False, True])
def test_3_10_the_target_campaigns_immediately_without_pre_vote_and_may_disrupt(pre_vote: bool) -> None:
    member = SingleNode(1, 1, pre_vote=pre_vote)
    member.receive_heartbeat("b", 1)
    sent = of_kind(member.receive(TIMEOUT_NOW, "b", 1), VOTE)
    assert (member.raft.role, member.raft.term, member.raft.vote) == (CANDIDATE, 2, "a")
    assert [(m.to, m.term, m.index, m.log_term, m.context) for m in sent] == [
        ("b", 2, 2, 1, TRANSFERRED), ("c", 2, 2, 1, TRANSFERRED)
    ]
    assert member.disk.hard_state[:2] == (2, "a"), "its vote is on its disk as any other"


def test_3_10_if_that_campaign_fails_the_next_one_may_not_disrupt() -> None:
    member = SingleNode(1, pre_vote=False)
    member.receive_heartbeat("b", 1)
    member.receive(TIMEOUT_NOW, "b", 1)
    sent = member.tick(40)
    assert [(m.kind, m.term, m.context) for m in sent[:2]] == [(VOTE, 3, 0), (VOTE, 3, 0)]


def test_3_10_only_the_leader_can_trigger_the_campaign() -> None:
    member = SingleNode(1)
    before = state_of(member.raft)
    assert member.receive(TIMEOUT_NOW, "b", 1) == []
    assert state_of(member.raft) == before, "no leader is known"
    member.receive_heartbeat("b", 1)
    before = state_of(member.raft)
    assert member.receive(TIMEOUT_NOW, "c", 1) == []
    assert state_of(member.raft) == before


def test_3_10_a_target_whose_disk_is_not_fit_for_a_leader_does_not_campaign() -> None:
    member = SingleNode(1)
    member.receive_heartbeat("b", 1)
    member.raft.may_lead = False
    assert member.receive(TIMEOUT_NOW, "b", 1) == []
    assert (member.raft.role, member.raft.term) == (FOLLOWER, 1)


@pytest.mark.parametrize("target", "bcde")
def test_3_10_leadership_moves_to_the_target_within_one_election_and_with_the_whole_log(target: str) -> None:
    cluster = Cluster(*"abcde")
    raft = cluster.elect("a")
    raft.propose(batch("x", "y"))
    cluster.stabilize()
    raft.propose(batch("z"))
    raft.transfer(target)
    cluster.stabilize()
    successor = cluster.rafts[target]
    assert (successor.role, successor.term, raft.role, raft.leader) == (LEADER, 2, FOLLOWER, target)
    assert {member.term for member in cluster.rafts.values()} == {2}
    assert (successor.log.last_index, successor.commit_index) == (5, 5)
    cluster.ticks(target, 5)
    cluster.stabilize()
    assert cluster.applied == dict.fromkeys("abcde", 5)


# -- stepping down -----------------------------------------------------------------------------------------------------


def test_3_10_a_leader_that_shuts_down_transfers_to_the_best_target_without_waiting() -> None:
    member = leader("bcd", leader_lease_ns=1000)
    member.propose("x")
    member.acknowledge("c", 2)
    member.raft.read(1)
    member.raft.step_down()
    sent = member.act()
    assert [(m.kind, m.to, m.term) for m in sent] == [(TIMEOUT_NOW, "c", 1)]
    assert (member.raft.role, member.raft.term, member.raft.leader) == (FOLLOWER, 1, "")
    assert member.reads_failed == [1]
    assert not member.raft.has_leader_lease(1)
    with pytest.raises(NotLeader):
        member.raft.propose(batch("y"))


def test_3_10_without_a_target_the_leader_still_steps_down() -> None:
    member = alone()
    member.raft.step_down()
    assert member.act() == []
    assert member.raft.role == FOLLOWER


@pytest.mark.parametrize("role", [FOLLOWER, CANDIDATE])
def test_3_10_a_non_leader_has_nothing_to_transfer(role: int) -> None:
    member = SingleNode(1, pre_vote=False)
    if role == CANDIDATE:
        member.campaign()
    before = state_of(member.raft)
    member.raft.step_down()
    assert (member.raft.role, state_of(member.raft)) == (role, before)


def test_3_10_the_target_wins_despite_recent_heartbeats_of_the_old_leader() -> None:
    successor = SingleNode(1)
    successor.receive_heartbeat("b", 1)
    [vote, _] = of_kind(successor.receive(TIMEOUT_NOW, "b", 1), VOTE)
    other = SingleNode(1, name="c", others="ab")
    other.receive_heartbeat("b", 1)
    [answer] = other.receive(VOTE, "a", vote.term, index=vote.index, log_term=vote.log_term, context=vote.context)
    assert not answer.reject
    successor.receive(VOTE_REPLY, "c", answer.term)
    assert (successor.raft.role, successor.raft.term) == (LEADER, 2)
