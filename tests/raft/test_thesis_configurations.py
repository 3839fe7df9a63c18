"""Ongaro's thesis, 4.1: a configuration is a log entry, and takes effect when it is appended.

Each test is named for what the thesis says. Rejected changes are in `test_thesis_refused_changes`.
"""

import itertools

import pytest

from fastkv.raft import (
    CANDIDATE,
    FOLLOWER,
    LEARNER,
    AddMember,
    ChangeRefused,
    Member,
    Membership,
    Promote,
    RaiseVersion,
    RecordDisk,
    Remove,
    UpdateAddress,
)
from fastkv.raft.membership import Change, plan
from fastkv.raft.messages import APPEND, APPEND_REPLY, VOTE, VOTE_REPLY
from tests.raft.single_node import SingleNode, entry, same
from tests.raft.thesis import all_acknowledge, config_entry, leader, voters

# -- 4.1: safety -------------------------------------------------------------------------------------------------------


def test_4_1_a_configuration_is_used_by_the_leader_as_soon_as_it_is_appended() -> None:
    member = leader()
    assert member.raft.change(AddMember(Member("d"))) == 2
    assert member.raft.membership.learners == ("d",)
    sent = member.act()
    assert [(m.kind, m.to, m.index, m.segments[0].last_index) for m in sent] == [
        (APPEND, "b", 1, 2), (APPEND, "c", 1, 2), (APPEND, "d", 1, 2)
    ], "the new one hears of it together with the others"
    assert member.raft.commit_index == 1


def test_4_1_a_configuration_is_used_by_a_follower_as_soon_as_it_is_appended() -> None:
    member = SingleNode(1, pre_vote=False)
    member.receive(APPEND, "b", 1, index=1, log_term=1, segments=[config_entry(2, 1, voters("abcde", "abc"))])
    assert (member.raft.membership, member.raft.commit_index) == (voters("abcde", "abc"), 0)
    sent = member.campaign()
    assert [(m.kind, m.to) for m in sent] == [(VOTE, "b"), (VOTE, "c"), (VOTE, "d"), (VOTE, "e")]


CONFIGURATIONS = [voters("abc"), voters("abcd", "abc"), voters("abcd"), voters("bcd", "abcd"), voters("bcd")]


@pytest.mark.parametrize("which", [w for n in range(5) for w in itertools.combinations(range(1, 6), n)], ids=str)
def test_4_1_a_configuration_that_is_truncated_gives_way_to_the_one_before_it(which: tuple[int, ...]) -> None:
    """For logs of five entries, those of them `which` say who the members are, and every place to truncate."""
    log = [config_entry(i, 1, CONFIGURATIONS[which.index(i) + 1]) if i in which else entry(i, 1) for i in range(1, 6)]
    for length in range(6):
        member = SingleNode(term=1)
        member.receive(APPEND, "b", 1, segments=log)
        assert member.raft.membership == CONFIGURATIONS[len(which)]
        member.receive_append("c", 2, length, min(length, 1), *[2] * (length < 5))
        assert member.terms == [1] * length + [2] * (length < 5)
        there = CONFIGURATIONS[: 1 + sum(index <= length for index in which)]
        assert member.raft.membership == there[-1]
        assert member.raft.peers == there[-1].peers_of("a")
        assert member.raft.role == FOLLOWER, "it had a vote, and nothing that takes it away is committed"
        member.start()
        assert member.raft.membership == there[-1], "a restart reads the same from the log"


def test_4_1_a_vote_that_is_truncated_is_lost() -> None:
    member = SingleNode(1)
    member.disk.membership = voters("bc", learners="a")
    member.start()
    assert member.raft.role == LEARNER
    member.receive(APPEND, "b", 1, index=1, log_term=1, segments=[config_entry(2, 1, voters("abc", "bc"))])
    assert member.raft.role == FOLLOWER
    member.receive_append("c", 2, 1, 1, 2)
    assert (member.raft.role, member.raft.membership) == (LEARNER, voters("bc", learners="a"))


def test_4_1_a_change_begins_only_after_an_entry_of_the_leader_s_term_is_committed() -> None:
    """Ongaro's correction of 2015: two leaders' changes could otherwise meet that know nothing of each other."""
    member = SingleNode(1, 1, commit=2, pre_vote=False)
    member.lead()
    assert (member.raft.commit_index, member.raft.log.last_index) == (2, 3)
    with pytest.raises(ChangeRefused, match="has not committed an entry in its term yet"):
        member.raft.change(Remove("c"))
    member.acknowledge("b", 2)
    with pytest.raises(ChangeRefused, match="has not committed an entry in its term yet"):
        member.raft.change(Remove("c"))
    member.acknowledge("b", 3)
    assert member.raft.change(Remove("c")) == 4


@pytest.mark.parametrize(
    ("change", "entries"),
    [
        (AddMember(Member("e")), [voters("abc", learners="de")]),
        (Promote("d"), [voters("abcd", "abc"), voters("abcd")]),
        (Remove("c"), [voters("ab", "abc", learners="d"), voters("ab", learners="d")]),
        (Remove("d"), [voters("abc")]),
    ],
    ids=str,
)
def test_4_1_the_next_change_begins_only_when_the_one_before_is_committed(
    change: Change, entries: list[Membership]
) -> None:
    member = leader()
    member.raft.change(AddMember(Member("d")))
    all_acknowledge(member)
    first = member.raft.change(change)
    for number, expected in enumerate(entries):
        assert (member.raft.membership, member.raft.log.last_index) == (expected, first + number)
        member.act()
        with pytest.raises(ChangeRefused, match="in progress"):
            member.raft.change(Remove("b"))
        for peer in member.raft.peers:
            member.acknowledge(peer, first + number)
    assert (member.raft.membership, member.raft.commit_index) == (entries[-1], first + len(entries) - 1)
    member.raft.change(Remove("b"))


@pytest.mark.parametrize("own", ["voter", "learner", "not a member"])
def test_4_1_servers_accept_candidates_and_leaders_outside_their_configuration(
    own: str,
) -> None:
    member = SingleNode(1)
    member.disk.membership = {
        "voter": voters("abc"), "learner": voters("bc", learners="a"), "not a member": voters("bc")
    }[own]
    member.start()
    member.raft.since_leader = 99
    [answer] = member.receive(VOTE, "x", 2, index=1, log_term=1)
    assert (answer.kind, answer.to, answer.reject, member.raft.vote) == (VOTE_REPLY, "x", False, "x")
    [answer] = member.receive_append("x", 2, 1, 1, 2)
    assert (answer.kind, answer.to) == (APPEND_REPLY, "x")
    assert same(answer, index=2)
    assert (member.raft.leader, member.terms) == ("x", [1, 2])


def test_4_1_a_server_without_a_configuration_accepts_entries_but_does_not_vote() -> None:
    """It waits to be added, and may be a member's machine whose disk was lost: nobody can rightly count on its vote."""
    member = SingleNode(others="")
    member.disk.membership = Membership()
    member.start()
    member.raft.since_leader = 99
    assert member.raft.role == LEARNER
    assert member.tick(200) == []
    assert member.receive(VOTE, "b", 1, index=9, log_term=1) == []
    assert member.raft.vote == ""
    member.receive(APPEND, "b", 1, segments=[config_entry(1, 1, voters("bc", learners="a"))])
    assert (member.raft.role, member.raft.leader) == (LEARNER, "b")
    member.receive(APPEND, "b", 1, index=1, log_term=1, segments=[config_entry(2, 1, voters("abc", "bc"))])
    assert member.raft.role == FOLLOWER


def test_4_1_an_initial_member_unknown_to_the_cluster_waits_to_be_added() -> None:
    member = SingleNode(pre_vote=False)
    member.campaign()
    assert member.raft.role == CANDIDATE
    member.raft.discard_bootstrap_config()
    assert member.act() == []
    assert (member.raft.role, member.raft.membership, member.raft.peers) == (LEARNER, Membership(), ())
    assert member.tick(200) == []
    started = SingleNode(1)
    with pytest.raises(AssertionError, match="the log is not empty"):
        started.raft.discard_bootstrap_config()


A, B, C, D = (Member(name, f"{name}:1", f"{name}:2", disk) for disk, name in enumerate("abcd", 1))


@pytest.mark.parametrize(
    ("change", "steps"),
    [
        (AddMember(Member("e", "e:1", "e:2", 5)), [
            Membership((A, B, C, D, Member("e", "e:1", "e:2", 5)), ("a", "b", "c"))]),
        (Promote("d"), [
            Membership((A, B, C, D), ("a", "b", "c", "d"), ("a", "b", "c")),
            Membership((A, B, C, D), ("a", "b", "c", "d"))]),
        (Remove("b"), [
            Membership((A, B, C, D), ("a", "c"), ("a", "b", "c")),
            Membership((A, C, D), ("a", "c"), (), (2,))]),
        (Remove("d"), [Membership((A, B, C), ("a", "b", "c"), (), (4,))]),
        (UpdateAddress("b", raft="new:1"), [
            Membership((A, Member("b", "new:1", "b:2", 2), C, D), ("a", "b", "c"))]),
        (UpdateAddress("d", http="new:2"), [
            Membership((A, B, C, Member("d", "d:1", "new:2", 4)), ("a", "b", "c"))]),
        (RaiseVersion(2), [Membership((A, B, C, D), ("a", "b", "c"), version=2)]),
    ],
    ids=str,
)  # fmt: skip
def test_4_1_the_result_of_each_configuration_change(change: Change, steps: list[Membership]) -> None:
    now = plan(Membership((A, B, C, D), ("a", "b", "c")), change)
    assert now == steps[0]
    assert Membership.decode(now.encode()) == now, "and it is the same behind a log"
    if now.outgoing:
        assert now.final() == steps[1]


def test_4_1_a_member_is_bound_to_the_first_disk_seen_for_it() -> None:
    member = leader()
    member.raft.change(RecordDisk("b", 77))
    sent = member.act()
    assert [(m.kind, m.to) for m in sent] == [(APPEND, "b"), (APPEND, "c")]
    all_acknowledge(member)
    assert member.raft.membership == Membership(
        (Member("a"), Member("b", disk=77), Member("c")), ("a", "b", "c")
    )


@pytest.mark.parametrize("body", [b"{", b"[]", b"{}", b'{"members":[{}],"voters":[],"outgoing":[],"removed":[]}', b"7"])
def test_4_1_an_invalid_configuration_entry_is_rejected(body: bytes) -> None:
    with pytest.raises(ValueError, match="invalid membership"):
        Membership.decode(body)
    assert (Membership.decode(b""), bool(Membership.decode(b""))) == (Membership(), False)


def test_a_configuration_keeps_its_version_whatever_changes() -> None:
    now = Membership((A, B, C, D), ("a", "b", "c"), version=7)
    for change in (Promote("d"), Remove("b"), Remove("d"), UpdateAddress("b", raft="x:1")):
        after = plan(now, change)
        assert (after.version, after.final().version) == (7, 7)


def test_a_version_1_configuration_is_encoded_as_in_the_first_release() -> None:
    assert b"version" not in Membership((A,), ("a",)).encode()
    assert b'"version":2' in Membership((A,), ("a",), version=2).encode()
