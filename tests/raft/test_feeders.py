"""What the leader sends to the learners of a site that has a feeder. The harness delivers everything directly."""

import pytest

from fastkv.raft import Member, Membership, Remove, SwitchSite, leader
from fastkv.raft.messages import APPEND, HEARTBEAT_REPLY, SNAPSHOT
from fastkv.raft.progress import FETCHING, FIT
from tests.raft.harness import Cluster, batch

MEMBERS = Membership.of(Member(name, site="east" if name == "a" else "west") for name in "axyz")


@pytest.fixture
def cluster():
    """The leader a, and the feeder z with its neighbours x and y."""
    cluster = Cluster(*"axyz")
    for name in cluster.names:
        cluster.disks[name].membership = MEMBERS
        cluster.start(name)
    state = cluster.elect("a").leader_state
    for name in "xy":
        leader.set_feeder(state, name, "z")
    heartbeat(cluster), heartbeat(cluster)
    assert set(cluster.applied.values()) == {1}
    return cluster


def heartbeat(cluster, lost=lambda message: False, fitness=FIT, base_index=0):
    """Run a heartbeat interval, in which z reports this fitness and base. Return the delivered messages."""
    cluster.ticks("a", cluster.rafts["a"].parameters.heartbeat_ticks)
    delivered = []
    while cluster.wire:
        cluster.wire = [message for message in cluster.wire if not lost(message)]
        for message in cluster.wire:
            if message.kind == HEARTBEAT_REPLY and message.frm == "z":
                message.hint_term, message.low_water = fitness, base_index
        delivered += cluster.deliver()
        for name in cluster.names:
            cluster.sync(name)
    return delivered


def write(cluster):
    cluster.rafts["a"].propose(batch("key"))
    cluster.stabilize()


def with_entries(messages):
    return [message.to for message in messages if message.segments]


def notices(messages):
    return {message.to: message.index for message in messages if message.kind == SNAPSHOT}


def test_the_feeder_is_sent_entries_first(cluster):
    write(cluster)
    assert with_entries(heartbeat(cluster)) == ["z", "x", "y"]


def test_neighbours_get_nothing_that_the_feeder_lacks(cluster):
    cluster.rafts["a"].unreachable("z")
    write(cluster)
    cluster.rafts["a"].unreachable("z")
    assert not with_entries(heartbeat(cluster, lambda message: message.to == "z"))
    heartbeat(cluster), heartbeat(cluster)
    assert set(cluster.applied.values()) == {2}


def test_no_entries_compete_with_a_snapshot(cluster):
    heartbeat(cluster, fitness=FETCHING)
    write(cluster)
    assert not with_entries(heartbeat(cluster, fitness=FETCHING))


def test_a_neighbour_needs_a_snapshot_for_what_only_the_feeder_has_compacted(cluster):
    def is_for_x(message):
        return message.to == "x"

    write(cluster)
    heartbeat(cluster, is_for_x), heartbeat(cluster, is_for_x, base_index=2)
    assert notices(heartbeat(cluster, base_index=2)) == {"x": 2}
    leader.set_feeder(cluster.rafts["a"].leader_state, "x", "")
    heartbeat(cluster, lambda message: message.kind == SNAPSHOT), heartbeat(cluster)
    assert cluster.applied["x"] == 2


def test_neighbours_wait_for_the_snapshot_of_their_feeder(cluster):
    raft = cluster.rafts["a"]
    write(cluster)
    raft.log.compact(2, raft.term)
    assert notices(heartbeat(cluster)) == {"z": 2}
    cluster.restore("z", "a")
    cluster.stabilize()
    assert notices(heartbeat(cluster)) == {"x": 2, "y": 2}


def test_the_neighbours_of_a_removed_feeder_wait_for_another(cluster):
    raft = cluster.rafts["a"]
    raft.change(Remove("z"))
    cluster.stabilize()
    assert {message.kind for message in heartbeat(cluster) if message.to == "x"} >= {APPEND}
    assert [(each.feeder, each.awaits_feeder, each.match) for each in raft.progress.values()] == [("", True, 1)] * 2


def test_voters_have_no_feeder(cluster):
    raft = cluster.rafts["a"]
    raft.change(SwitchSite("west"))
    assert not any(each.feeder or each.awaits_feeder for each in raft.progress.values())
