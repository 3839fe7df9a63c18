"""Ongaro's thesis, chapter 5: a follower's log begins with a snapshot that includes the membership (5.1), and a later
snapshot replaces the log (5.3, figure 5.3). Each test is named for what the thesis says.

The Raft core does not transfer snapshots: it reports that one is needed, and is notified when it is durable. The
leader's side is in `test_thesis_compacted_logs`.
"""

import itertools
import random

import pytest

from fastkv.model.raft_log_types import HardState
from fastkv.raft import (
    CANDIDATE,
    FOLLOWER,
    LEARNER,
    InvariantViolation,
    Membership,
    Message,
    Raft,
    RaftLog,
    RaftParameters,
)
from fastkv.raft.messages import (
    APPEND,
    APPEND_REPLY,
    SNAPSHOT,
    VOTE,
)
from tests.raft.harness import Cluster, Disk, batch, log_of, members, membership_at
from tests.raft.single_node import SingleNode, entry, same
from tests.raft.snapshots import install, restore
from tests.raft.thesis import config_entry, leader, state_of, voters

LOGS = [log for size in range(5) for log in itertools.combinations_with_replacement((1, 2, 3), size)]


# -- 5.3: the follower -------------------------------------------------------------------------------------------------


def test_5_3_a_notified_follower_requests_a_snapshot_at_least_that_recent() -> None:
    member = SingleNode(1, 1, commit=1)
    member.act()
    member.raft.step(Message(SNAPSHOT, "b", "a", 1, index=5, log_term=1))
    ready = member.raft.take_ready()
    assert (ready.snapshot_wanted, ready.send_now, ready.send_after_persist) == (5, [], [])
    assert (member.raft.leader, member.raft.commit_index) == ("b", 1)


@pytest.mark.parametrize("index", range(4))
def test_5_3_a_stale_snapshot_notice_is_answered_with_the_commit_index(index: int) -> None:
    member = SingleNode(1, 1, 1, 1, commit=3)
    member.receive_heartbeat("b", 1)
    before = state_of(member.raft)
    [answer] = member.receive(SNAPSHOT, "b", 1, index=index, log_term=1)
    assert (answer.kind, answer.to) == (APPEND_REPLY, "b")
    assert same(answer, index=3)
    assert state_of(member.raft) == before


def test_5_3_a_duplicate_notice_changes_nothing() -> None:
    member = SingleNode(1)
    seen = []
    for _ in range(3):
        member.raft.step(Message(SNAPSHOT, "b", "a", 1, index=5, log_term=1))
        while member.raft.has_ready():
            seen.append(member.raft.take_ready().snapshot_wanted)
        seen.append(state_of(member.raft))
    assert seen == [5, seen[1]] * 3


@pytest.mark.parametrize("own", LOGS, ids=str)
def test_5_3_a_log_with_the_snapshot_s_last_entry_keeps_its_suffix_and_any_other_is_discarded(
    own: tuple[int, ...],
) -> None:
    """Against figure 5.3, for all logs, commit indexes and snapshots; and a restart finds the same."""
    for commit, index, term in itertools.product(range(len(own) + 1), range(1, 6), range(1, 4)):
        if index > commit and commit and term < own[commit - 1]:
            continue                    # no cluster commits such entries
        member = SingleNode(*own, term=3, commit=commit)
        kept = index <= len(own) and own[index - 1] == term
        if index <= commit and not kept:
            with pytest.raises(InvariantViolation, match="conflicts with committed entries"):
                member.raft.restored(index, term, members(*"abc"), log_kept=False)
            continue
        restore(member, index, term)
        for _ in range(2):
            raft = member.raft
            assert (raft.log.base_index, raft.log.base_term) == (index, term)
            assert member.terms == list(own[index:] if kept else ())
            assert (raft.log.last_index, raft.log.durable_index) == 2 * (len(own) if kept else index,)
            assert raft.log.last_term == (own[-1] if kept else term)
            assert (raft.commit_index, raft.applied_index) == (max(commit, index), max(commit if kept else 0, index))
            member.start()
            member.act()


@pytest.mark.parametrize("index", range(1, 4))
def test_5_3_a_snapshot_that_is_older_than_the_state_stops_the_node(index: int) -> None:
    member = SingleNode(1, 1, 1, commit=3)
    member.act()
    with pytest.raises(InvariantViolation, match=f"snapshot index {index} is not after applied index 3"):
        member.raft.restored(index, 1, members(*"abc"), log_kept=True)


def test_5_3_a_leader_restores_no_snapshot() -> None:
    with pytest.raises(InvariantViolation, match="a leader cannot restore a snapshot"):
        leader().raft.restored(9, 1, members(*"abc"), log_kept=False)


def test_5_3_the_leader_learns_the_snapshot_index() -> None:
    member = SingleNode(1)
    member.receive_heartbeat("b", 1)
    [answer] = restore(member, 7, 1)
    assert (answer.kind, answer.to, answer.term) == (APPEND_REPLY, "b", 1)
    assert same(answer, index=7)
    [answer] = member.receive_append("b", 1, 7, 1, 1, commit=8)
    assert same(answer, index=8)
    assert [s.first_index for s in member.applied] == [8]
    silent = SingleNode(1)
    assert restore(silent, 7, 1) == [], "no leader is known"


def test_5_3_a_snapshot_of_a_later_term_advances_the_term() -> None:
    member = SingleNode(1, vote="a")
    member.receive_heartbeat("b", 1)
    assert restore(member, 7, 4) == []
    assert (member.raft.term, member.raft.vote, member.raft.leader) == (4, "", "")
    assert member.disk.hard_state[:2] == (4, "")


def test_5_3_in_flight_writes_of_a_discarded_log_make_nothing_durable() -> None:
    member = SingleNode(1)
    member.raft.step(Message(APPEND, "b", "a", 2, index=1, log_term=1, segments=[entry(i, 2) for i in range(2, 9)]))
    member.decide()
    member.raft.restored(5, 3, members(*"abc"), log_kept=False)
    member.raft.persisted(8, 2)
    assert (member.raft.log.durable_index, member.raft.log.last_index) == (5, 5)
    hasty = SingleNode(1)
    hasty.raft.step(Message(APPEND, "b", "a", 2, index=1, log_term=1, segments=[entry(2, 2)]))
    with pytest.raises(InvariantViolation, match="has entries to persist"):
        hasty.raft.restored(5, 3, members(*"abc"), log_kept=False)


def test_5_3_entries_in_the_snapshot_are_durable_despite_an_unfinished_local_write() -> None:
    member = SingleNode(1)
    member.raft.step(Message(APPEND, "b", "a", 1, index=1, log_term=1, segments=[entry(i, 1) for i in range(2, 9)]))
    member.decide()
    member.raft.restored(5, 1, members(*"abc"), log_kept=True)
    assert (member.raft.log.durable_index, member.raft.log.last_index, member.terms) == (5, 8, [1, 1, 1])
    member.raft.persisted(8, 1)
    assert member.raft.log.durable_index == 8


@pytest.mark.parametrize("index", range(8))
def test_5_3_late_entries_from_before_the_snapshot_are_acknowledged_but_not_stored(index: int) -> None:
    member = SingleNode(1)
    member.receive_heartbeat("b", 1)
    restore(member, 5, 1)
    member.receive_append("b", 1, 5, 1, 1)
    before = state_of(member.raft)
    [answer] = member.receive_append("b", 1, index, 1, *[1] * (7 - index))
    if index < 5:
        assert same(answer, index=5)
        assert state_of(member.raft) == before
    elif index <= 6:
        assert same(answer, index=7)
        assert member.terms == [1, 1]
    else:
        assert same(answer, index=7, reject=True, hint_index=6, hint_term=1)


def test_5_3_it_votes_by_the_snapshot_s_last_entry() -> None:
    for index, log_term in itertools.product(range(5, 10), range(1, 6)):
        member = SingleNode(1)
        restore(member, 7, 3)
        [answer] = member.receive(VOTE, "b", 6, index=index, log_term=log_term)
        assert answer.reject == ((log_term, index) < (3, 7))


# -- 5.1: what the snapshot says of the members ------------------------------------------------------------------------


@pytest.mark.parametrize("which", [w for n in range(4) for w in itertools.combinations(range(1, 5), n)], ids=str)
def test_5_1_the_configuration_comes_from_the_snapshot_or_the_log_after_it(which: tuple[int, ...]) -> None:
    """For logs of four entries, those of them `which` say who the members are."""
    found = {index: voters("abc" + "defg"[:index]) for index in which}
    log = [config_entry(i, 1, found[i]) if i in which else entry(i, 1) for i in range(1, 5)]
    for index, term in itertools.product(range(1, 7), (1, 2)):
        member = SingleNode(term=1)
        member.receive(APPEND, "b", 1, segments=log)
        snapshot = voters("abz")
        restore(member, index, term, snapshot)
        behind = [m for at, m in found.items() if at > index and term == 1]
        expected = behind[-1] if behind else snapshot
        assert member.raft.membership == expected
        assert member.raft.peers == expected.peers_of("a")
        if term == 1 and index < 4:
            member.receive_append("c", 3, index, 1, 3)
            assert member.raft.membership == snapshot, "and where that is truncated, the snapshot's again"


@pytest.mark.parametrize("role", [FOLLOWER, CANDIDATE])
@pytest.mark.parametrize(
    "snapshot",
    [voters("bc"), voters("bc", learners="a"), voters("ab"), voters("bc", "abc")],
    ids=["removed", "learner", "voter", "leaving"],
)
def test_5_1_a_non_voter_in_the_snapshot_s_configuration_stops_campaigning(
    snapshot: Membership, role: int
) -> None:
    member = SingleNode(1, pre_vote=False)
    if role == CANDIDATE:
        member.campaign()
    restore(member, 5, member.raft.term, snapshot)
    assert member.raft.role == (role if snapshot.votes("a") else LEARNER)
    term = member.raft.term
    member.tick(40)
    assert member.raft.term == term + snapshot.votes("a")


@pytest.mark.parametrize("term", [1, 2], ids=["log kept", "log discarded"])
@pytest.mark.parametrize("founders", [voters("abc"), Membership()], ids=["founder", "newcomer"])
def test_5_1_a_snapshot_from_before_the_first_change_keeps_the_initial_members(
    founders: Membership, term: int
) -> None:
    member = SingleNode(term=1)
    member.disk.membership = founders
    member.start()
    log = [entry(1, 1), entry(2, 1), config_entry(3, 1, voters("abcd", "abc"))]
    member.receive(APPEND, "b", 1, segments=log)
    member.raft.restored(2, term, Membership(), log_kept=term == 1)
    assert member.raft.membership == (voters("abcd", "abc") if term == 1 else founders)
    member.receive_append("c", 3, 2, term, 3)
    assert member.raft.membership == founders


def test_5_1_only_configurations_after_the_snapshot_count() -> None:
    disk = Disk(HardState(1), log_of(1, 1, 1, 1))
    said = [(index, voters("ab" + "cdef"[:index]).encode()) for index in range(1, 5)]
    for applied, name in itertools.product(range(5), "ab"):
        raft = Raft(
            RaftParameters(name), disk.hard_state, RaftLog(0, 0, disk.segments, disk), random.Random(1),
            membership=voters("abz"), applied=applied, configurations=said,
        )
        assert membership_at(raft, applied) == voters("abz")
        for index in range(applied + 1, 5):
            assert membership_at(raft, index) == voters("ab" + "cdef"[:index])
        assert raft.membership == membership_at(raft, 4)


# -- crashes -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("own", [(1,), (1, 1, 1, 1, 1), (1, 1, 1, 1, 3, 3, 3)], ids=str)
def test_5_3_a_crash_after_the_snapshot_is_durable_and_before_it_is_reported(own: tuple[int, ...]) -> None:
    told, crashed = SingleNode(*own, vote="c"), SingleNode(*own, vote="c")
    restore(told, 5, 3, voters("abcd"))
    install(crashed, 5, 3, voters("abcd"))
    crashed.start()
    for member in (told, crashed):
        assert (member.raft.term, member.raft.vote) == (3, "c" if own[-1] == 3 else "")
        assert (member.raft.commit_index, member.raft.applied_index) == (5, 5)
        assert member.terms == list(own[5:])
        assert member.raft.membership == voters("abcd")


def test_5_3_a_store_that_is_not_within_the_log_stops_the_node() -> None:
    """Behind its beginning, or ahead of its end: then an installation was not completed, or a log was lost."""
    disk = Disk(HardState(1), log_of(1, 1, 1))
    for base, applied, why in [(2, 1, "1 is before log base 2"), (0, 4, "4 is after the last log index 3")]:
        log = RaftLog(base, base and 1, disk.segments[base:], disk)
        with pytest.raises(InvariantViolation, match=why):
            Raft(RaftParameters("a"), disk.hard_state, log, random.Random(1), membership=members("a"), applied=applied)


def test_5_1_a_start_hands_out_committed_entries_after_the_snapshot_in_parts() -> None:
    cluster = Cluster("a", "b", "c")
    raft = cluster.elect("a")
    for number in range(20):
        raft.propose(batch(f"k{number}"))
        cluster.stabilize()
    cluster.disks["a"].cut(4, 1)
    cluster.start("a", in_memory=2)
    cluster.readies["a"].clear()
    cluster.process_ready("a")
    pieces = [ready.committed for ready in cluster.readies["a"] if ready.committed]
    assert len(pieces) > 1
    flat = [index for piece in pieces for s in piece for index in range(s.first_index, s.last_index + 1)]
    assert flat == list(range(5, cluster.rafts["a"].commit_index + 1))
