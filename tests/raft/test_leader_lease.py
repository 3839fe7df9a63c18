"""A leader lease is safe although members have different election timeouts, and restart with other ones."""

import pytest

from fastkv.raft import LEADER, Remove
from fastkv.raft.messages import HEARTBEAT_REPLY, PRE_VOTE, PRE_VOTE_REPLY, TIMEOUT_NOW, VOTE
from tests.raft.single_node import SingleNode, of_kind
from tests.raft.thesis import leader


def grant(member: SingleNode, **grants_ns: int) -> None:
    """Start a round, and let these members acknowledge it."""
    member.tick(5)
    for peer, length_ns in grants_ns.items():
        member.receive(HEARTBEAT_REPLY, peer, 1, context=member.raft.newest_round, hint_index=length_ns)


def lease_ns(member: SingleNode) -> int:
    return sum(map(member.raft.has_leader_lease, range(1000)))


def test_a_follower_grants_its_own_lease() -> None:
    [reply] = SingleNode(1, leader_lease_ns=30).receive_heartbeat("b", 1)
    assert reply.hint_index == 30


def test_a_follower_with_an_empty_disk_grants_none() -> None:
    [reply] = SingleNode(leader_lease_ns=30).receive_heartbeat("b", 1)
    assert reply.hint_index == 0


@pytest.mark.parametrize(("b", "c", "expected"), [(30, 400, 30), (400, 30, 30), (900, 900, 500), (0, 500, 0)])
def test_the_lease_is_the_shortest_grant_of_the_majority(b: int, c: int, expected: int) -> None:
    member = leader("bcde", leader_lease_ns=500)
    grant(member, b=b, c=c)
    assert lease_ns(member) == expected


def test_a_member_outside_the_majority_does_not_shorten_the_lease() -> None:
    member = leader(leader_lease_ns=500)
    grant(member, b=0)
    grant(member, c=400)
    assert lease_ns(member) == 400


def test_a_late_reply_does_not_replace_a_newer_grant() -> None:
    member = leader("bcde", leader_lease_ns=500)
    grant(member)
    grant(member, b=30)
    newest = member.raft.newest_round
    member.receive(HEARTBEAT_REPLY, "b", 1, context=newest - 1, hint_index=500)
    member.receive(HEARTBEAT_REPLY, "c", 1, context=newest, hint_index=500)
    assert lease_ns(member) == 30


def test_other_voters_must_grant_the_lease_again() -> None:
    member = leader(leader_lease_ns=500)
    grant(member, b=500)
    member.raft.change(Remove("b"))
    grant(member, c=30)
    assert lease_ns(member) == 30


@pytest.mark.parametrize("kind", [PRE_VOTE, VOTE])
def test_a_restarted_member_abstains_until_any_lease_has_expired(kind: int) -> None:
    member = SingleNode(1, restart_ticks=100)
    assert member.tick(99) == []
    member.raft.campaign()
    assert member.receive(kind, "c", 2, index=1, log_term=1) == []
    member.tick()
    [reply] = member.receive(kind, "c", 2, index=1, log_term=1)
    assert not reply.reject


def test_members_that_restart_together_do_not_campaign_together() -> None:
    members = [SingleNode(1, restart_ticks=100, seed=seed) for seed in range(10)]
    assert 0 < sum(bool(member.tick(110)) for member in members) < len(members)


def test_a_restart_delays_neither_a_transfer_nor_a_single_voter_nor_a_new_cluster() -> None:
    target, alone = SingleNode(1, restart_ticks=100), SingleNode(1, others="", restart_ticks=100)
    target.receive_heartbeat("b", 1)
    assert of_kind(target.receive(TIMEOUT_NOW, "b", 1), VOTE)
    alone.tick(40)
    assert alone.raft.role == LEADER
    assert of_kind(SingleNode(restart_ticks=100).tick(40), PRE_VOTE)


def test_a_grant_holds_after_a_late_reply_has_raised_the_term() -> None:
    member = SingleNode(1)
    member.receive_heartbeat("b", 1)
    member.receive(PRE_VOTE_REPLY, "c", 2, reject=True)
    [reply] = member.receive(VOTE, "c", 2, index=1, log_term=1)
    assert reply.reject
