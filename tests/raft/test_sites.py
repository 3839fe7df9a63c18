"""Sites: what their learners are sent, the switch by joint consensus, and the election that starts a timeline."""

import pytest

from fastkv.model.sites import MAX_SITES, TERMS_PER_TIMELINE, Promotion, next_timeline
from fastkv.raft import (
    LEADER,
    LEARNER,
    AddMember,
    ChangeRefused,
    Member,
    Membership,
    Message,
    Promote,
    SwitchSite,
    Transferring,
)
from fastkv.raft.membership import plan
from fastkv.raft.messages import APPEND, HEARTBEAT, SNAPSHOT
from tests.raft.harness import Cluster, batch, run_of

EAST, WEST = "abc", "xyz"
NOW_MS = 1_800_000_000_000
MEMBERS = Membership.of(Member(name, site="east" if name in EAST else "west") for name in EAST + WEST)


def heartbeat(cluster, leader="a", without=""):
    cluster.ticks(leader, cluster.rafts[leader].parameters.heartbeat_ticks)
    cluster.stabilize(without=without)


@pytest.fixture
def cluster():
    cluster = Cluster(*EAST, *WEST)
    for name in cluster.names:
        cluster.disks[name].membership = MEMBERS
        cluster.start(name)
    cluster.elect("a")
    heartbeat(cluster), heartbeat(cluster)
    assert set(cluster.applied.values()) == {1}
    return cluster


def write(cluster, without=""):
    cluster.rafts["a"].propose(batch("key"))
    cluster.stabilize(without=without)
    heartbeat(cluster, without=without), heartbeat(cluster, without=without)


def forget_leader(cluster):
    for name in WEST:
        cluster.ticks(name, 10 * cluster.rafts[name].quorum_ticks)
    cluster.wire.clear()


def campaign(raft, wall_ms=None):
    site = raft.membership.site_of(raft.node_id)
    raft.promote_site(Promotion(site, next_timeline(raft.term, raft.membership.sites.index(site), wall_ms), 0))


def promote(cluster, name, without=EAST, wall_ms=None):
    campaign(cluster.rafts[name], wall_ms)
    cluster.stabilize(without=without)
    return cluster.rafts[name]


def test_another_site_gets_only_committed_entries_with_a_heartbeat(cluster):
    cluster.rafts["a"].propose(batch("key"))
    heartbeat(cluster, without="bc")
    assert cluster.rafts["x"].log.last_index == 1
    heartbeat(cluster), heartbeat(cluster)
    assert cluster.rafts["x"].log.last_index == 2


def test_a_restarted_learner_knows_that_its_whole_log_is_committed(cluster):
    write(cluster)
    cluster.start("x")
    assert cluster.rafts["x"].commit_index == cluster.rafts["x"].log.last_index == 2


def test_a_crash_does_not_commit_the_entries_that_a_learner_was_replacing(cluster):
    learner = cluster.rafts["x"]
    learner.step(Message(APPEND, "a", "x", 1, index=1, log_term=1, commit=1, segments=[run_of(2, 1)]))
    cluster.stabilize(without=EAST)
    learner.step(Message(APPEND, "b", "x", 2, index=1, log_term=1, commit=2, segments=[run_of(2, 2)]))
    cluster.process_ready("x")
    cluster.disks["x"].crash(survivors=1)
    cluster.start("x")
    assert (cluster.rafts["x"].term, cluster.disks["x"].terms(), cluster.rafts["x"].commit_index) == (2, [1, 1], 1)


def test_a_read_in_another_site_does_not_wait_for_a_heartbeat(cluster):
    cluster.rafts["a"].propose(batch("key"))
    cluster.stabilize()
    cluster.rafts["x"].read(7)
    cluster.stabilize()
    assert cluster.rafts["x"].log.last_index == 2


def test_a_switch_keeps_the_old_voters_as_learners(cluster):
    cluster.rafts["a"].change(SwitchSite("west"))
    assert cluster.rafts["a"].quorum_ticks == 5 * cluster.rafts["a"].parameters.election_ticks
    cluster.stabilize()
    (leader,) = [raft for raft in cluster.rafts.values() if raft.role == LEADER]
    assert leader.quorum_ticks == leader.parameters.election_ticks
    assert (leader.membership.voters, leader.membership.voters_in("east")) == (tuple(WEST), tuple(EAST))
    assert cluster.rafts["a"].role == LEARNER
    assert Membership.decode(leader.membership.encode()) == leader.membership


def test_a_switch_begins_only_once_all_writes_are_committed(cluster):
    """Otherwise the other site could be promoted with a write that this one has replaced, at the same revision."""
    leader = cluster.rafts["a"]
    leader.propose(batch("key"))
    index = leader.change(SwitchSite("west"))
    heartbeat(cluster, without="bc")
    assert [cluster.rafts[name].log.last_index for name in WEST] == [1, 1, 1]
    with pytest.raises(Transferring):
        leader.propose(batch("later"))
    with pytest.raises(ChangeRefused, match="in progress"):
        leader.change(AddMember(Member("d", site="east")))
    heartbeat(cluster), heartbeat(cluster)
    assert cluster.disks["x"].configurations()[0][0] == index
    assert any(cluster.rafts[name].role == LEADER for name in WEST)


@pytest.mark.parametrize("name", "bx")
def test_no_leader_accepts_writes_while_another_site_votes(cluster, name):
    cluster.rafts["a"].change(SwitchSite("west"))
    cluster.process_ready("a")
    cluster.deliver()
    with pytest.raises(Transferring):
        cluster.rafts["a"].propose(batch("key"))
    raft, seen = cluster.rafts[name], set()
    raft.campaign(transferred=True)
    while cluster.wire or raft.has_ready() or any(disk.in_flight for disk in cluster.disks.values()):
        for each in cluster.names:
            cluster.process_ready(each), cluster.sync(each)
        first = cluster.wire[:1]
        cluster.deliver(lambda message, first=first: message is first[0])
        if raft.role == LEADER:
            is_joint = bool(raft.membership.outgoing)
            seen.add(is_joint)
            assert bool(raft.transferee) == (is_joint or name in EAST)
    assert seen == {True, False}


def test_a_switch_to_a_lagging_site_is_refused(cluster):
    cluster.rafts["a"].propose(batch("key"))
    for _ in range(8 * cluster.rafts["a"].parameters.election_ticks):
        heartbeat(cluster, without="yz")
    with pytest.raises(ChangeRefused, match="lagging: y, z"):
        cluster.rafts["a"].change(SwitchSite("west"), since=0)


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (SwitchSite("north"), "not found; the sites are east, west"),
        (SwitchSite("east"), "already active"),
        (Promote("x"), "not active"),
        (AddMember(Member("d", site="west", replaces="a")), "in another site"),
    ],
)
def test_invalid_changes_are_refused(change, reason):
    with pytest.raises(ChangeRefused, match=reason):
        plan(MEMBERS, change)


def test_the_number_of_sites_is_limited():
    full = Membership.of(Member(str(number), site=str(number)) for number in range(MAX_SITES))
    with pytest.raises(ChangeRefused, match="too many sites"):
        plan(full, AddMember(Member("new", site="new")))


def test_a_promotion_needs_a_silent_leader_and_another_site(cluster):
    with pytest.raises(ChangeRefused, match="the leader a is reachable"):
        campaign(cluster.rafts["x"])
    with pytest.raises(ChangeRefused, match="already active"):
        campaign(cluster.rafts["b"])
    forget_leader(cluster)
    cluster.rafts["x"].may_lead = False
    with pytest.raises(ChangeRefused, match="cannot lead now"):
        campaign(cluster.rafts["x"])


def test_only_the_most_advanced_log_of_a_majority_is_promoted(cluster):
    write(cluster, without="x")
    forget_leader(cluster)
    assert promote(cluster, "x").role == LEARNER
    leader = promote(cluster, "y")
    assert (leader.role, leader.membership.voters, leader.term % TERMS_PER_TIMELINE) == (LEADER, tuple(WEST), 0)
    heartbeat(cluster, "y", without=EAST)
    assert [cluster.applied[name] for name in WEST] == [3, 3, 3]


def test_a_promotion_without_a_majority_ends_and_changes_nothing(cluster):
    forget_leader(cluster)
    raft = promote(cluster, "x", without=EAST + "yz")
    forget_leader(cluster)
    assert (raft.role, raft.term, raft.promotion) == (LEARNER, 1, None)


def test_an_old_node_follows_only_if_it_loses_nothing(cluster):
    write(cluster, without="c" + WEST)
    forget_leader(cluster)
    promote(cluster, "x")
    for _ in range(3):
        heartbeat(cluster, "x")
    assert [cluster.rafts[name].has_diverged for name in EAST] == [True, True, False]
    assert [cluster.disks[name].terms()[-1] for name in EAST] == [1, 1, cluster.rafts["x"].term]
    cluster.start("a")
    raft = cluster.elect("a", without=WEST)
    assert (raft.is_superseded, raft.leader) == (True, "")
    raft.step(Message(SNAPSHOT, "x", "a", raft.term, index=9))
    assert (raft.has_diverged, raft.next_ready.snapshot_wanted) == (True, 0)


def test_a_status_with_a_later_timeline_deposes_a_leader(cluster):
    leader = cluster.rafts["a"]
    leader.note_term(5)
    assert leader.role == LEADER
    leader.note_term(9 * TERMS_PER_TIMELINE)
    assert (leader.role != LEADER, leader.is_superseded) == (True, True)


def test_the_leader_of_the_active_site_outranks_a_promotion_that_it_has_missed(cluster):
    forget_leader(cluster)
    rival = promote(cluster, "x", wall_ms=NOW_MS)
    leader = promote(cluster, "a", without=WEST, wall_ms=NOW_MS + 1000)
    heartbeat(cluster, "x"), heartbeat(cluster)
    assert (leader.role, leader.commit_index, rival.is_superseded) == (LEADER, 2, True)
    assert Membership.decode(leader.membership.encode()) == leader.membership


def test_a_leader_starts_no_timeline_during_a_membership_change(cluster):
    cluster.rafts["a"].change(SwitchSite("west"))
    with pytest.raises(ChangeRefused, match="in progress"):
        campaign(cluster.rafts["a"])


def test_a_superseded_site_can_be_promoted_while_it_hears_the_other(cluster):
    write(cluster, without=WEST)
    forget_leader(cluster)
    rival = promote(cluster, "x")
    for _ in range(3):
        heartbeat(cluster, "x")
    assert all(cluster.rafts[name].hears_leader and cluster.rafts[name].has_diverged for name in EAST)
    leader = promote(cluster, "a", without="")
    heartbeat(cluster)
    assert (leader.role, leader.has_diverged, rival.is_superseded) == (LEADER, False, True)


def test_a_new_timeline_forgets_the_commit_index_of_the_lost_leader(cluster):
    for name in WEST:
        cluster.rafts[name].step(Message(HEARTBEAT, "a", name, 1, commit=1000))
    forget_leader(cluster)
    promote(cluster, "x")
    assert all(cluster.rafts[name].leader_commit <= 2 for name in WEST)


def test_only_a_promotion_continues_after_the_last_term_of_a_timeline(cluster):
    for name in EAST:
        cluster.rafts[name].become_follower(TERMS_PER_TIMELINE - 1, "")
        cluster.rafts[name].since_leader = 1000
    cluster.rafts["a"].campaign()
    assert not cluster.rafts["a"].next_ready.send_now
    assert promote(cluster, "a", without=WEST).role == LEADER


def test_a_ninth_site_is_refused():
    full = Membership.of(Member(f"n{number}", site=f"site-{number}") for number in range(MAX_SITES))
    assert plan(full, AddMember(Member("new", "host:1", "host:2", site="site-7"))).get("new")
    with pytest.raises(ChangeRefused, match="too many sites: the limit is 8"):
        plan(full, AddMember(Member("new", "host:1", "host:2", site="another")))
