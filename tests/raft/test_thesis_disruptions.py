"""Ongaro's thesis, 4.2.3 (a server with a current leader ignores candidates) and 9.6 (pre-vote: a server that cannot
win does not raise the term). Each test is named for what the thesis says.
"""

import itertools

import pytest

from fastkv.raft import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, Message, Remove
from fastkv.raft.messages import (
    APPEND,
    HEARTBEAT,
    KIND_NAMES,
    PRE_VOTE,
    PRE_VOTE_REPLY,
    SNAPSHOT,
    TIMEOUT_NOW,
    TRANSFERRED,
    VOTE,
    VOTE_REPLY,
)
from tests.raft.harness import Cluster
from tests.raft.single_node import SingleNode, of_kind, same
from tests.raft.thesis import leader, state_of, voters

REQUESTS = pytest.mark.parametrize("kind", [PRE_VOTE, VOTE], ids=KIND_NAMES.get)

# -- 4.2.3: disruptive servers -----------------------------------------------------------------------------------------


@REQUESTS
@pytest.mark.parametrize("silent", range(14))
def test_4_2_3_a_server_with_a_recent_leader_neither_votes_nor_changes_its_term(
    kind: int, silent: int
) -> None:
    member = SingleNode(1, election_ticks=7, heartbeat_ticks=2)
    member.receive_heartbeat("b", 1)
    member.raft.election_timeout = 99
    member.tick(silent)
    before = state_of(member.raft)
    sent = member.receive(kind, "c", 5, index=9, log_term=4)
    if silent < 7:
        assert (sent, state_of(member.raft)) == ([], before)
    else:
        assert [m.kind for m in sent] == [VOTE_REPLY if kind == VOTE else PRE_VOTE_REPLY]
        assert same(sent[0]), "granted"
        assert member.raft.term == (5 if kind == VOTE else 1)


@pytest.mark.parametrize("heard", [APPEND, HEARTBEAT, SNAPSHOT], ids=KIND_NAMES.get)
def test_4_2_3_every_message_of_a_leader_counts(heard: int) -> None:
    member = SingleNode(1)
    member.tick(19)
    member.receive(heard, "b", 1, index=1, log_term=1)
    member.tick(19)
    assert member.receive(VOTE, "c", 5, index=9, log_term=4) == []
    assert member.raft.term == 1


def test_4_2_3_only_messages_of_a_leader_count() -> None:
    member = SingleNode(1)
    for kind in (PRE_VOTE, PRE_VOTE_REPLY, VOTE, VOTE_REPLY):
        member.receive(kind, "b", 1, index=1, log_term=1, reject=True)
    [answer] = member.receive(VOTE, "c", 5, index=9, log_term=4)
    assert (answer.reject, member.raft.term) == (False, 5)


@REQUESTS
def test_4_2_3_a_leader_with_a_quorum_is_not_disrupted(kind: int) -> None:
    member = leader()
    before = state_of(member.raft)
    assert member.receive(kind, "c", 5, index=9, log_term=4) == []
    assert state_of(member.raft) == before


def test_4_2_3_a_leader_that_has_stepped_down_votes_immediately() -> None:
    """Also where it has been in office for less than an election timeout: nobody waits for its silence."""
    member = SingleNode(1)
    member.receive_heartbeat("b", 1)
    member.receive(TIMEOUT_NOW, "b", 1)
    member.receive(VOTE_REPLY, "c", 2)
    assert member.raft.role == LEADER
    member.raft.step_down()
    [*_, answer] = member.receive(VOTE, "c", 3, index=9, log_term=2)
    assert (answer.kind, answer.reject, member.raft.term) == (VOTE_REPLY, False, 3)


@pytest.mark.parametrize("role", [FOLLOWER, LEADER])
def test_4_2_3_a_transfer_target_may_disrupt(role: int) -> None:
    member = leader() if role == LEADER else SingleNode(1)
    if role == FOLLOWER:
        member.receive_heartbeat("b", 1)
    assert member.receive(PRE_VOTE, "c", 2, index=1, log_term=1, context=TRANSFERRED) == [], "votes only, not pre-votes"
    [answer] = member.receive(VOTE, "c", 2, index=1, log_term=1, context=TRANSFERRED)
    assert (answer.kind, answer.to, answer.reject) == (VOTE_REPLY, "c", False)
    assert (member.raft.role, member.raft.term, member.raft.vote) == (FOLLOWER, 2, "c")


def test_4_2_3_a_transfer_target_still_needs_an_up_to_date_log() -> None:
    member = SingleNode(1, 1)
    member.receive_heartbeat("b", 1)
    [answer] = member.receive(VOTE, "c", 2, index=1, log_term=1, context=TRANSFERRED)
    assert (answer.reject, member.raft.vote, member.raft.term) == (True, "", 2)


@REQUESTS
def test_4_2_3_a_server_that_has_just_started_waits_an_election_timeout_too(kind: int) -> None:
    cluster = Cluster("a", "b", "c")
    assert cluster.rafts["a"].since_leader == 20, "not so one that has never been in any term"
    cluster.elect("b")
    cluster.start("a")
    raft = cluster.rafts["a"]
    raft.election_timeout = 99
    for _ in range(20):
        raft.step(Message(kind, "c", "a", 2, index=1, log_term=1))
        assert not raft.has_ready()
        raft.tick()
    raft.step(Message(kind, "c", "a", 2, index=1, log_term=1))
    ready = raft.take_ready()
    assert [(m.to, m.reject) for m in ready.send_now + ready.send_after_persist] == [("c", False)]


def test_4_2_3_without_check_quorum_there_is_no_such_rule() -> None:
    """It rests on leaders that step down: else a leader that cannot be reached would be in office for ever."""
    member = SingleNode(1, check_quorum=False)
    member.receive_heartbeat("b", 1)
    [answer] = member.receive(VOTE, "c", 5, index=9, log_term=4)
    assert (answer.reject, member.raft.term) == (False, 5)


@pytest.mark.parametrize("pre_vote", [False, True])
def test_4_2_3_a_server_unaware_of_its_removal_cannot_depose_a_leader(pre_vote: bool) -> None:
    cluster = Cluster("a", "b", "c", pre_vote=pre_vote)
    raft = cluster.elect("a")
    raft.change(Remove("c"))
    cluster.stabilize(without="c")
    assert raft.membership.voters == ("a", "b")
    removed = cluster.rafts["c"]
    for _ in range(60):
        for name in cluster.names:
            cluster.ticks(name, 5)
        cluster.stabilize()
    assert (raft.role, raft.term, cluster.rafts["b"].term) == (LEADER, 1, 1)
    assert removed.role == (PRE_CANDIDATE if pre_vote else CANDIDATE), "it asks on and on"
    assert removed.term == 1 if pre_vote else removed.term > 5


# -- 9.6: preventing disruptions when a server rejoins the cluster -----------------------------------------------------


def test_9_6_a_pre_candidate_asks_for_the_next_term_without_entering_it() -> None:
    member = SingleNode(1, 2)
    hard_state = member.disk.hard_state
    member.raft.campaign()
    now, later = member.decide()
    assert [(m.kind, m.to, m.term, m.index, m.log_term) for m in now] == [
        (PRE_VOTE, "b", 3, 2, 2), (PRE_VOTE, "c", 3, 2, 2)
    ]
    assert later == [], "it promises nothing, and waits for no disk"
    assert (member.raft.role, member.raft.term, member.raft.vote) == (PRE_CANDIDATE, 2, "")
    assert member.disk.in_flight[0].hard_state is None
    assert member.disk.hard_state == hard_state


@pytest.mark.parametrize("own", [log for n in range(4) for log in itertools.combinations_with_replacement((1, 2), n)])
def test_9_6_pre_votes_go_to_up_to_date_logs_and_later_terms(
    own: tuple[int, ...],
) -> None:
    """For all candidates' logs, and terms before, at and behind its own: no answer changes anything."""
    for length, last_term, term in itertools.product(range(4), range(3), range(1, 5)):
        member = SingleNode(*own, term=2, vote="c")
        before = state_of(member.raft)
        [answer] = member.receive(PRE_VOTE, "b", term, index=length, log_term=last_term)
        grant = term > 2 and (last_term, length) >= (own[-1] if own else 0, len(own))
        assert (answer.kind, answer.to, answer.reject) == (PRE_VOTE_REPLY, "b", not grant)
        assert answer.term == (term if grant else 2), "granted for that term; refused with the own, to be heard of"
        assert state_of(member.raft) == before


@pytest.mark.parametrize("count", range(1, 6))
def test_9_6_a_pre_candidate_campaigns_only_with_a_majority_and_else_changes_no_term(count: int) -> None:
    others = "bcde"[: count - 1]
    for answers in itertools.product((True, False, None), repeat=count - 1):
        member = SingleNode(1, others=others)
        member.raft.campaign()
        member.act()
        for other, answer in zip(others, answers, strict=True):
            if answer is not None:
                member.receive(PRE_VOTE_REPLY, other, 2 if answer else 1, reject=not answer)
        granted, refused = 1 + answers.count(True), answers.count(False)
        if 2 * granted > count:
            assert (member.raft.role, member.raft.term, member.raft.vote) == (CANDIDATE if others else LEADER, 2, "a")
        else:
            lost = 2 * (count - refused) <= count
            assert (member.raft.role, member.raft.term) == (FOLLOWER if lost else PRE_CANDIDATE, 1)


def test_9_6_pre_votes_and_votes_are_not_interchangeable() -> None:
    member = SingleNode(1, others="bcde")
    member.raft.campaign()
    member.act()
    for other in "bc":
        member.receive(VOTE_REPLY, other, 1)
    assert member.raft.role == PRE_CANDIDATE
    for other in "bc":
        member.receive(PRE_VOTE_REPLY, other, 2)
    assert (member.raft.role, member.raft.term) == (CANDIDATE, 2)
    for other in "bcde":
        member.receive(PRE_VOTE_REPLY, other, 3)
    assert member.raft.role == CANDIDATE


def test_9_6_pre_votes_for_an_earlier_campaign_do_not_count() -> None:
    member = SingleNode(1, others="bcde", term=4)
    member.raft.campaign()
    member.act()
    for other, term in zip("bcde", (6, 7, 9, 6), strict=True):
        member.receive(PRE_VOTE_REPLY, other, term)
    assert (member.raft.role, member.raft.term) == (PRE_CANDIDATE, 4)
    member.receive(PRE_VOTE_REPLY, "b", 5)
    member.receive(PRE_VOTE_REPLY, "c", 5)
    assert (member.raft.role, member.raft.term) == (CANDIDATE, 5)


def test_9_6_a_pre_candidate_that_is_refused_from_a_later_term_moves_to_it() -> None:
    member = SingleNode(1)
    member.raft.campaign()
    member.act()
    member.receive(PRE_VOTE_REPLY, "b", 9, reject=True)
    assert (member.raft.role, member.raft.term) == (FOLLOWER, 9)


def test_9_6_a_pre_candidate_returns_to_its_leader_in_the_same_term() -> None:
    member = SingleNode(1)
    member.tick(40)
    assert member.raft.role == PRE_CANDIDATE
    member.receive_heartbeat("b", 1)
    assert (member.raft.role, member.raft.leader, member.raft.term) == (FOLLOWER, "b", 1)
    member.receive(PRE_VOTE_REPLY, "b", 2)
    member.receive(PRE_VOTE_REPLY, "c", 2)
    assert (member.raft.role, member.raft.term) == (FOLLOWER, 1), "and what it was promised is forgotten"


@pytest.mark.parametrize("wrote", [False, True])
def test_9_6_a_partitioned_server_that_rejoins_does_not_raise_the_term(wrote: bool) -> None:
    cluster = Cluster("a", "b", "c")
    raft = cluster.elect("a")
    for _ in range(100):
        for name in cluster.names:
            cluster.ticks(name, 5)
        cluster.stabilize(without="c")
    if wrote:
        raft.propose(SingleNode(1).disk.segments[0].batch)
        cluster.stabilize(without="c")
    rejoined = cluster.rafts["c"]
    assert (rejoined.role, rejoined.term) == (PRE_CANDIDATE, 1)
    for _ in range(20):
        for name in cluster.names:
            cluster.ticks(name, 5)
        cluster.stabilize()
    assert {member.term for member in cluster.rafts.values()} == {1}
    assert (raft.role, rejoined.role, rejoined.leader) == (LEADER, FOLLOWER, "a")
    assert rejoined.log.last_index == raft.log.last_index


def test_9_6_only_voters_are_asked() -> None:
    member = SingleNode(1)
    member.disk.membership = voters("abc", learners="d")
    member.start()
    member.raft.campaign()
    assert [m.to for m in of_kind(member.act(), PRE_VOTE)] == ["b", "c"]
