"""The Raft paper ("In Search of an Understandable Consensus Algorithm", extended version): 5.1 terms, 5.2 elections,
5.6 timing. Each test is named for what the paper says.
"""

import itertools
import random

import pytest

from fastkv.raft import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, RaftParameters
from fastkv.raft.messages import (
    APPEND,
    APPEND_REPLY,
    HEARTBEAT,
    HEARTBEAT_REPLY,
    KIND_NAMES,
    PRE_VOTE,
    PRE_VOTE_REPLY,
    SNAPSHOT,
    TIMEOUT_NOW,
    VOTE,
    VOTE_REPLY,
)
from tests.raft.harness import Cluster
from tests.raft.single_node import SingleNode, of_kind

LEADERS_WORDS = (APPEND, HEARTBEAT, SNAPSHOT)


def in_role(role: int) -> SingleNode:
    """Member a in term 1, in that role."""
    member = SingleNode(1, check_quorum=False, pre_vote=role == PRE_CANDIDATE)
    if role == PRE_CANDIDATE:
        member.raft.campaign()
    elif role != FOLLOWER:
        member = SingleNode(check_quorum=False, pre_vote=False)
        member.raft.campaign()
    member.act()
    if role == LEADER:
        member.receive(VOTE_REPLY, "b", 1)
    assert (member.raft.role, member.raft.term) == (role, 1)
    return member


# -- 5.1: terms --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("role", [FOLLOWER, PRE_CANDIDATE, CANDIDATE, LEADER])
@pytest.mark.parametrize("kind", [k for k in KIND_NAMES if k not in (PRE_VOTE, PRE_VOTE_REPLY)], ids=KIND_NAMES.get)
def test_5_1_a_server_that_sees_a_later_term_adopts_it_and_follows(role: int, kind: int) -> None:
    member = in_role(role)
    member.receive(kind, "c", 7, index=0 if kind == HEARTBEAT else 9, log_term=6)      # it has acknowledged nothing
    if kind == TIMEOUT_NOW:         # the leader of term 7 says: campaign
        assert (member.raft.role, member.raft.term) == (CANDIDATE, 8)
        return
    assert (member.raft.role, member.raft.term) == (FOLLOWER, 7)
    assert member.raft.vote == ("c" if kind == VOTE else "")
    assert member.raft.leader == ("c" if kind in LEADERS_WORDS else "")
    assert member.disk.hard_state.term == 7, "and remembers it"


@pytest.mark.parametrize("role", [FOLLOWER, PRE_CANDIDATE, CANDIDATE, LEADER])
@pytest.mark.parametrize("kind", KIND_NAMES, ids=KIND_NAMES.get)
def test_5_1_messages_from_an_earlier_term_are_rejected(role: int, kind: int) -> None:
    member = in_role(role)
    member.raft.term = 3
    before = (member.raft.role, member.raft.vote, member.raft.leader, member.terms, member.raft.commit_index)
    member.act()
    sent = member.receive(kind, "c", 2, index=1, log_term=1, commit=1, context=1)
    after = (member.raft.role, member.raft.vote, member.raft.leader, member.terms, member.raft.commit_index)
    assert (after, member.raft.term) == (before, 3)
    answers = {
        APPEND: HEARTBEAT_REPLY, HEARTBEAT: HEARTBEAT_REPLY, SNAPSHOT: HEARTBEAT_REPLY, TIMEOUT_NOW: HEARTBEAT_REPLY,
        VOTE: VOTE_REPLY, PRE_VOTE: PRE_VOTE_REPLY,
    }
    assert [message.kind for message in sent] == ([answers[kind]] if kind in answers else [])
    for message in sent:
        assert (message.term, message.to) == (3, "c"), "the sender hears of the later term"
        assert message.reject == (kind in (VOTE, PRE_VOTE))


@pytest.mark.parametrize("seed", range(20))
def test_5_1_terms_never_decrease(seed: int) -> None:
    rng = random.Random(seed)
    member = SingleNode(1, 2, seed=seed)
    for _ in range(200):
        before = member.raft.term
        kind = rng.choice([PRE_VOTE, PRE_VOTE_REPLY, VOTE, VOTE_REPLY, HEARTBEAT_REPLY, APPEND_REPLY])
        member.receive(kind, rng.choice("bc"), max(0, before + rng.randint(-2, 2)), index=rng.randint(0, 3), log_term=2)
        if rng.random() < 0.2:
            member.tick(rng.randint(1, 30))
        assert member.raft.term >= before
        assert member.disk.hard_state.term == member.raft.term


def test_5_1_a_misaddressed_message_or_an_unknown_kind_changes_nothing() -> None:
    member = SingleNode(1)
    member.name = "b"               # the envelope says b
    assert member.receive(APPEND, "c", 9) == []
    member.name = "a"
    assert member.receive(99, "c", 1) == []
    assert (member.raft.term, member.raft.leader) == (1, "")


# -- 5.2: leader election ----------------------------------------------------------------------------------------------


def test_5_2_servers_start_as_followers() -> None:
    for member in (SingleNode(), SingleNode(1, 2), SingleNode(term=4, vote="a")):
        assert (member.raft.role, member.raft.leader) == (FOLLOWER, "")


@pytest.mark.parametrize("kind", LEADERS_WORDS, ids=KIND_NAMES.get)
def test_5_2_a_follower_stays_one_while_it_receives_heartbeats(kind: int) -> None:
    member = SingleNode(1, pre_vote=False)
    for _ in range(30):
        member.receive(kind, "b", 1, index=1, log_term=1)
        member.tick(member.raft.parameters.election_ticks - 1)
        assert (member.raft.role, member.raft.term) == (FOLLOWER, 1)


@pytest.mark.parametrize("role", [FOLLOWER, CANDIDATE])
def test_5_2_a_timeout_begins_an_election(role: int) -> None:
    """It increments its term, votes for itself, and asks every other server."""
    member = in_role(role)
    sent = member.tick(2 * member.raft.parameters.election_ticks - 1)
    assert (member.raft.role, member.raft.term, member.raft.vote) == (CANDIDATE, 2, "a")
    index = len(member.terms)
    assert [(m.kind, m.to, m.term, m.index, m.log_term) for m in sent] == [
        (VOTE, "b", 2, index, index), (VOTE, "c", 2, index, index)
    ]
    assert member.disk.hard_state[:2] == (2, "a"), "its own vote too is one that it must not forget"


def test_5_2_a_leader_never_campaigns() -> None:
    member = in_role(LEADER)
    member.tick(100)
    member.raft.campaign()
    assert (member.raft.role, member.raft.term) == (LEADER, 1)


@pytest.mark.parametrize("count", range(1, 8))
def test_5_2_a_candidate_wins_with_a_majority_and_loses_if_none_is_possible(count: int) -> None:
    others = "bcdefgh"[: count - 1]
    for votes in itertools.product((True, False, None), repeat=count - 1):
        member = SingleNode(1, others=others, pre_vote=False)
        member.campaign()
        for other, vote in zip(others, votes, strict=True):
            if vote is not None:
                member.receive(VOTE_REPLY, other, 2, reject=not vote)
        granted, refused = 1 + votes.count(True), votes.count(False)
        # Once it has won or lost, the rest comes too late to change anything.
        role = LEADER if 2 * granted > count else FOLLOWER if 2 * refused >= count else CANDIDATE
        assert (member.raft.role, member.raft.term) == (role, 2)


def test_5_2_a_voter_counts_once_and_a_non_member_not_at_all() -> None:
    member = SingleNode(others="bcde", pre_vote=False)
    member.campaign()
    for frm in "bbbxyz":
        member.receive(VOTE_REPLY, frm, 1)
    assert member.raft.role == CANDIDATE
    member.receive(VOTE_REPLY, "b", 1, reject=True)
    member.receive(VOTE_REPLY, "c", 1)
    assert member.raft.role == LEADER


@pytest.mark.parametrize(
    ("voted", "asks", "granted"),
    [("", "b", True), ("", "c", True), ("b", "b", True), ("c", "c", True), ("b", "c", False), ("a", "c", False)],
)
def test_5_2_one_vote_a_term_first_come_first_served(voted: str, asks: str, granted: bool) -> None:
    member = SingleNode(1, vote=voted)
    [answer] = member.receive(VOTE, asks, 1, index=1, log_term=1)
    assert (answer.kind, answer.to, answer.term, answer.reject) == (VOTE_REPLY, asks, 1, not granted)
    assert member.disk.hard_state[:2] == (1, asks if granted else voted)


@pytest.mark.parametrize("kind", LEADERS_WORDS, ids=KIND_NAMES.get)
@pytest.mark.parametrize("role", [PRE_CANDIDATE, CANDIDATE])
def test_5_2_a_candidate_follows_a_leader_of_its_term(role: int, kind: int) -> None:
    member = in_role(role)
    member.receive(kind, "c", member.raft.term)
    assert (member.raft.role, member.raft.leader) == (FOLLOWER, "c")


def test_5_2_a_candidate_ignores_a_leader_of_an_earlier_term() -> None:
    member = in_role(CANDIDATE)
    sent = member.receive(APPEND, "c", 0)
    assert (member.raft.role, member.raft.leader) == (CANDIDATE, "")
    assert [message.term for message in sent] == [1]


def test_5_2_after_a_split_vote_a_candidate_retries_in_a_later_term() -> None:
    member = SingleNode(others="bcd", pre_vote=False)
    member.campaign()
    member.receive(VOTE_REPLY, "b", 1)
    member.receive(VOTE_REPLY, "c", 1, reject=True)
    assert member.raft.role == CANDIDATE
    sent = member.tick(40)
    assert (member.raft.role, member.raft.term) == (CANDIDATE, 2)
    assert [message.to for message in of_kind(sent, VOTE)] == ["b", "c", "d"]
    member.receive(VOTE_REPLY, "b", 1)
    member.receive(VOTE_REPLY, "d", 1)
    assert member.raft.role == CANDIDATE, "votes of the term before are none"


def test_5_2_two_votes_of_one_term_for_a_leader_that_is_already_known() -> None:
    """Who follows the leader of its term cannot help another one of that term."""
    member = SingleNode(1)
    member.receive_heartbeat("b", 1)
    [answer] = member.receive(VOTE, "c", 1, index=9, log_term=1)
    assert answer.reject
    assert member.raft.vote == ""


def test_5_2_a_new_leader_sends_heartbeats_immediately_and_every_interval() -> None:
    member = SingleNode(1, pre_vote=False)
    member.campaign()
    sent = member.receive(VOTE_REPLY, "b", 2)
    assert [(m.kind, m.to, m.term) for m in sent] == [(APPEND, "b", 2), (APPEND, "c", 2)]
    sent = member.tick(3 * member.raft.parameters.heartbeat_ticks)
    assert [(m.kind, m.to) for m in sent] == 3 * [(HEARTBEAT, "b"), (HEARTBEAT, "c")]


def test_5_2_timeouts_are_random_over_one_to_two_election_timeouts() -> None:
    member = SingleNode(election_ticks=10, heartbeat_ticks=3, pre_vote=False)
    drawn = set()
    for _ in range(400):
        ticks, term = 0, member.raft.term
        while member.raft.term == term:
            member.tick()
            ticks += 1
        drawn.add(ticks)
    assert drawn == set(range(10, 20))


@pytest.mark.parametrize("size", [3, 5])
def test_5_2_few_elections_are_split(size: int) -> None:
    """Whoever has the shortest timeout is mostly alone with it."""
    rng, split, draws = random.Random(size), 0, 1000
    parameters = RaftParameters("a")
    for _ in range(draws):
        timeouts = sorted(parameters.election_ticks + rng.randrange(parameters.election_ticks) for _ in range(size))
        split += timeouts[0] == timeouts[1]
    assert split < 0.3 * draws
    cluster = Cluster(*"abcde"[:size], pre_vote=False)
    for _ in range(200):
        for name in cluster.names:
            cluster.ticks(name, 1)
        cluster.stabilize()
    assert sum(raft.role == LEADER for raft in cluster.rafts.values()) == 1
    assert max(raft.term for raft in cluster.rafts.values()) <= 3


def test_5_2_two_leaders_of_one_term_stop_the_node() -> None:
    """Election Safety is what everything rests on: where it is broken, nothing may be believed any more."""
    member = in_role(LEADER)
    with pytest.raises(AssertionError, match="c and a are both leaders in term 1"):
        member.receive_heartbeat("c", 1)


# -- 5.6: timing -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("heartbeat", "election"), [(0, 10), (10, 10), (11, 10), (-1, 10)])
def test_5_6_a_heartbeat_is_shorter_than_an_election_timeout(heartbeat: int, election: int) -> None:
    with pytest.raises(ValueError, match="less than election_ticks"):
        RaftParameters("a", election_ticks=election, heartbeat_ticks=heartbeat)


def run(delay: int, ticks: int) -> Cluster:
    """Three members between which every message takes `delay` ticks."""
    cluster = Cluster("a", "b", "c", pre_vote=False, check_quorum=False)
    on_the_way: list[list[object]] = [[] for _ in range(delay)]
    for _ in range(ticks):
        for name in cluster.names:
            cluster.ticks(name, 1)
            cluster.sync(name)
        on_the_way.append(list(cluster.wire))
        cluster.wire.clear()
        for message in on_the_way.pop(0):
            cluster.rafts[message.to].step(message)  # type: ignore[attr-defined]
            cluster.process_ready(message.to)  # type: ignore[attr-defined]
    return cluster


def test_5_6_broadcasts_well_below_the_election_timeout_keep_one_leader() -> None:
    cluster = run(delay=4, ticks=100)
    term = max(raft.term for raft in cluster.rafts.values())
    again = run(delay=4, ticks=1000)
    assert {raft.term for raft in again.rafts.values()} == {term}, "there is no election after the first leader's"
    assert sorted(raft.role for raft in again.rafts.values()) == [FOLLOWER, FOLLOWER, LEADER]
    assert min(raft.commit_index for raft in again.rafts.values()) >= 1


def test_5_6_broadcasts_above_the_election_timeout_are_safe_but_make_no_progress() -> None:
    cluster = run(delay=50, ticks=2000)
    assert max(raft.term for raft in cluster.rafts.values()) > 10
    assert len({raft.term for raft in cluster.rafts.values() if raft.role == LEADER}) == sum(
        raft.role == LEADER for raft in cluster.rafts.values()
    )
