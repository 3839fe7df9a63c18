"""Ongaro's thesis, chapter 4: rejected membership changes give a reason and leave no trace.

A change must not cost the cluster its majority, overlap another change (4.1), or rely on lagging members (4.2.1). A
configuration contains each member and each address only once.
"""

import itertools
from collections.abc import Callable

import pytest

from fastkv.raft import (
    LEADER,
    AddMember,
    ChangeRefused,
    Member,
    Membership,
    NotLeader,
    Overloaded,
    Promote,
    RaiseVersion,
    RecordDisk,
    Remove,
    Transferring,
    UpdateAddress,
)
from fastkv.raft.membership import MAX_MEMBERS, MAX_REMOVED_DISKS, Change, plan
from fastkv.raft.messages import HEARTBEAT_REPLY
from tests.raft.harness import batch, members
from tests.raft.single_node import SingleNode
from tests.raft.thesis import all_acknowledge, config_batch, leader, state_of, voters


def refused(member: SingleNode, change: Change, why: str, error: type[Exception] = ChangeRefused) -> None:
    before = state_of(member.raft)
    with pytest.raises(error, match=why):
        member.raft.change(change)
    assert state_of(member.raft) == before
    assert not member.raft.has_ready()


# -- by what the change is ---------------------------------------------------------------------------------------------


def well_known() -> SingleNode:
    """Leader a, of voters a, b and c with their addresses and disks, and learner d, all of it committed."""
    member = leader()
    everybody = tuple(Member(name, f"{name}:1", f"{name}:2", disk) for disk, name in enumerate("abcd", 1))
    member.raft.propose(config_batch(Membership(everybody, ("a", "b", "c"))))
    member.act()
    all_acknowledge(member)
    return member


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (Promote("x"), "member 'x' not found"),
        (Remove("x"), "member 'x' not found"),
        (UpdateAddress("x", raft="x:1"), "member 'x' not found"),
        (RecordDisk("x", 9), "member 'x' not found"),
        (AddMember(Member("")), "the member ID must not be empty"),
        (AddMember(Member("b", "x:1", "x:2")), "member 'b' already exists"),
        (AddMember(Member("d", promote=True)), "member 'd' already exists"),
        (AddMember(Member("x", replaces="y")), "cannot replace 'y': it is not a voter"),
        (AddMember(Member("x", replaces="d")), "cannot replace 'd': it is not a voter"),
        (AddMember(Member("x", "b:1", "x:2")), "address b:1 is already used by b"),
        (AddMember(Member("x", "x:1", "d:2")), "address d:2 is already used by d"),
        (UpdateAddress("b", raft="c:1"), "address c:1 is already used by c"),
        (UpdateAddress("b", http="a:2"), "address a:2 is already used by a"),
        (Promote("b"), "b is already a voter"),
        (RecordDisk("b", 9), "b already has disk ID 0x2"),
        (RecordDisk("b", 2), "b already has disk ID 0x2"),
        (RaiseVersion(1), "the cluster already uses protocol version 1"),
    ],
    ids=str,
)
def test_4_1_an_invalid_change(change: Change, why: str) -> None:
    refused(well_known(), change, why)


def test_4_1_the_only_voter_stays() -> None:
    member = leader("")
    refused(member, Remove("a"), "cannot remove a: it is the only voter")
    member.raft.change(AddMember(Member("b")))
    member.act()
    all_acknowledge(member)
    refused(member, Remove("a"), "cannot remove a: it is the only voter")


def test_4_1_a_member_may_keep_its_own_address() -> None:
    member = well_known()
    before = member.raft.membership
    member.raft.change(UpdateAddress("b", raft="b:1", http="b:2"))
    assert member.raft.membership == before


def test_4_1_the_number_of_members_is_limited() -> None:
    full = members(*(f"m{number:02}" for number in range(MAX_MEMBERS)))
    with pytest.raises(ChangeRefused, match="too many members: the limit is 64"):
        plan(full, AddMember(Member("x")))
    room = plan(full, Remove("m00")).final()
    assert len(plan(room, AddMember(Member("x"))).members) == MAX_MEMBERS


def test_4_1_the_newest_disks_of_removed_members_are_remembered() -> None:
    now = members("a")
    for disk in range(1, MAX_REMOVED_DISKS + 3):
        now = plan(plan(now, AddMember(Member("x", disk=disk))), Remove("x"))
    assert now.removed == tuple(range(3, MAX_REMOVED_DISKS + 3))
    now = plan(plan(now, AddMember(Member("x"))), Remove("x"))
    assert len(now.removed) == MAX_REMOVED_DISKS, "a disk that was never known is none"


@pytest.mark.parametrize(
    "change",
    [AddMember(Member("x")), Promote("d"), Remove("b"), UpdateAddress("b", raft="x:1"), RecordDisk("b", 9)],
    ids=str,
)
def test_4_3_a_joint_configuration_can_only_be_finalized(change: Change) -> None:
    with pytest.raises(ChangeRefused, match="another membership change is in progress"):
        plan(voters("ab", "abc", learners="d"), change)


# -- by when it is asked for -------------------------------------------------------------------------------------------

CHANGES = [
    AddMember(Member("x")), Promote("d"), Remove("b"), Remove("a"), UpdateAddress("b", raft="x:1"), RecordDisk("b", 9),
]
each_change = pytest.mark.parametrize("change", CHANGES, ids=str)


def with_learner() -> SingleNode:
    """Leader a of three, and learner d, that has caught up."""
    member = leader()
    member.raft.change(AddMember(Member("d")))
    member.act()
    all_acknowledge(member)
    return member


def follower() -> SingleNode:
    member = SingleNode(1)
    member.receive_heartbeat("b", 1)
    return member


def candidate() -> SingleNode:
    member = SingleNode(1, pre_vote=False)
    member.campaign()
    return member


def learner() -> SingleNode:
    member = SingleNode(1)
    member.disk.membership = voters("bc", learners="a")
    member.start()
    member.act()
    return member


@each_change
@pytest.mark.parametrize("who", [follower, candidate, learner])
def test_4_1_only_the_leader_begins_a_change(who: Callable[[], SingleNode], change: Change) -> None:
    refused(who(), change, "^b$" if who is follower else "^$", NotLeader)


@each_change
def test_4_1_not_before_the_leader_has_committed_an_entry_of_its_term(change: Change) -> None:
    member = SingleNode(1, commit=1, pre_vote=False)
    member.disk.membership = voters("abc", learners="d")
    member.start()
    member.lead()
    refused(member, change, "has not committed an entry in its term yet")


@each_change
@pytest.mark.parametrize("first", [AddMember(Member("y")), Promote("d"), Remove("c"), Remove("a")], ids=str)
def test_4_1_not_while_another_change_is_in_progress(first: Change, change: Change) -> None:
    member = with_learner()
    member.raft.change(first)
    member.act()
    refused(member, change, "another membership change is in progress")
    if member.raft.membership.outgoing:
        for peer in "bcd":
            member.acknowledge(peer, 3)
        assert member.raft.commit_index == 3
        refused(member, change, "another membership change is in progress")


@each_change
def test_3_10_not_during_a_leadership_transfer(change: Change) -> None:
    member = with_learner()
    member.raft.transfer("c")
    member.act()
    refused(member, change, "leadership is being transferred to c")


def test_4_2_1_a_learner_that_lags_is_not_promoted() -> None:
    member = leader()
    member.raft.change(AddMember(Member("d")))
    member.act()
    for index in (1, 2):
        member.acknowledge("b", index)
        member.acknowledge("c", index)
    refused(member, Promote("d"), "d is lagging")           # never heard from
    member.acknowledge("d", 0)
    refused(member, Promote("d"), "d is lagging")           # has nothing
    for _ in range(2):
        member.propose("x")
        for peer, index in (("b", member.raft.log.last_index), ("c", member.raft.log.last_index), ("d", 1)):
            member.acknowledge(peer, index)
        member.tick(member.raft.parameters.election_ticks)
    refused(member, Promote("d"), "d is lagging")           # has what was the log two election timeouts ago
    member.acknowledge("d", 3)
    member.raft.unreachable("d")
    member.act()
    refused(member, Promote("d"), "d is lagging")           # has enough, and the link is broken
    member.acknowledge("d", 3)
    assert member.raft.change(Promote("d")) == 5


# -- by who is there ---------------------------------------------------------------------------------------------------


def where_only_these_are_there(there: set[str], names: str, *, asked: bool) -> tuple[SingleNode, int | None]:
    """Leader a, and since when it asks. By default an election timeout counts; `asked`: one tick."""
    member = leader(names[1:], check_quorum=False)
    member.tick(30)
    if asked:
        for peer in names[1:]:
            member.receive(HEARTBEAT_REPLY, peer, 1)
        member.tick()
    for peer in sorted(there):
        member.receive(HEARTBEAT_REPLY, peer, 1)
    return member, member.raft.ticks if asked else None


@pytest.mark.parametrize("names", ["ab", "abc", "abcd", "abcde"])
@pytest.mark.parametrize("asked", [False, True])
def test_4_2_no_change_makes_the_quorum_depend_on_unreachable_members(names: str, asked: bool) -> None:
    """For every set of members that were heard from: a change needs both its majorities among them."""
    outcomes = set()
    for there in (set(s) for n in range(len(names)) for s in itertools.combinations(names[1:], n)):
        for change in [AddMember(Member("x")), UpdateAddress("b", raft="b:9"), *map(Remove, names)]:
            member, since = where_only_these_are_there(there, names, asked=asked)
            planned = plan(member.raft.membership, change)
            halves = [set(half) for half in (planned.voters, planned.outgoing) if half]
            allowed = all(2 * len({"a", *there} & half) > len(half) for half in halves)
            outcomes.add(allowed)
            if allowed:
                assert member.raft.change(change, since) == 2
                continue
            before = state_of(member.raft)
            with pytest.raises(ChangeRefused, match="the cluster would lose its quorum"):
                member.raft.change(change, since)
            assert state_of(member.raft) == before
    assert outcomes == {False, True}


def test_4_2_a_rejection_names_the_reachable_members() -> None:
    member = leader("bcd", check_quorum=False)
    member.tick(30)
    member.receive(HEARTBEAT_REPLY, "b", 1)
    refused(member, Remove("a"), "voters: b, c, d; reachable: b$")
    member.tick(30)
    refused(member, Remove("a"), "voters: b, c, d; reachable: none")


def test_4_2_1_a_rejected_promotion_is_retried() -> None:
    """Learner d has all of the log when its round ends, and that meets another change; then d and c fall silent."""
    member = leader()
    raft = member.raft
    raft.change(AddMember(Member("d", promote=True)))
    all_acknowledge(member)
    member.tick(10)
    for peer in "bd":
        member.receive(HEARTBEAT_REPLY, peer, 1)
    raft.change(UpdateAddress("b", raft="b:1"))
    member.tick(10)
    assert raft.membership.voters == ("a", "b", "c"), "one change at a time"
    member.tick(10)
    member.acknowledge("b", 3)
    assert raft.commit_index == 3
    before = raft.membership
    member.tick(10)
    assert (raft.ticks, raft.membership, raft.log.last_index) == (40, before, 3), "it would have left two of four"
    member.acknowledge("b", 3)
    member.acknowledge("d", 3)
    member.tick(20)
    assert raft.membership.voters == ("a", "b", "c", "d")


# -- proposals ---------------------------------------------------------------------------------------------------------


def test_3_10_a_proposal_that_is_refused_leaves_nothing_behind() -> None:
    transferring = with_learner()
    transferring.raft.transfer("b")
    transferring.act()
    overloaded = leader(max_uncommitted_bytes=1)
    overloaded.propose("x")
    for member, error in [
        (transferring, Transferring), (overloaded, Overloaded), (follower(), NotLeader), (candidate(), NotLeader),
        (learner(), NotLeader),
    ]:
        before = state_of(member.raft)
        with pytest.raises(error):
            member.raft.propose(batch("y"))
        assert state_of(member.raft) == before
    overloaded.acknowledge("b", 2)
    assert overloaded.raft.role == LEADER
    assert overloaded.raft.propose(batch("y")) == (3, 1)
