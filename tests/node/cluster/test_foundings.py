"""Which logs may be joined, and which of two clusters with the same name stops."""

from dataclasses import replace
from itertools import product

import pytest

from fastkv._core.codes import Status
from fastkv.model.founding import Founding
from fastkv.node.cluster.foundings import REPORT_MS, is_same_founding, must_stop
from fastkv.raft import Member, Membership, Remove
from fastkv.raft.membership import plan
from fastkv.version import PROTOCOL_VERSION
from fastkv.wire.client import PEER_ROLE, decode_hello, encode_hello_body
from fastkv.wire.introduction import MAX_DISKS, SAME_NAME, Introduction, Listing
from tests.node.conftest import Bench
from tests.node.peers import acknowledge, receive_status, set_membership

EMPTY = Introduction()
OLD = Introduction(1, 100, has_log=True, is_established=True, is_viable=True, disks=(1, 2, 3))
NEW = Introduction(2, 200, has_log=True, is_established=True, is_viable=True, disks=(7, 8, 9))
BEFORE_IDENTITIES = OLD._replace(founding=0, bootstrapped_ms=0)
RESTORED = Introduction(has_log=True)


@pytest.mark.parametrize(
    ("one", "other", "is_same"),
    [
        (OLD, EMPTY, True),
        (OLD, OLD._replace(disks=(4, 5, 6)), True),
        (OLD, NEW, False),
        (OLD, NEW._replace(disks=(3, 8, 9)), False),
        (OLD, NEW._replace(is_established=False, disks=(3, 9)), True),      # a first leader's abandoned proposal
        (OLD, NEW._replace(is_established=False), False),
        (BEFORE_IDENTITIES, OLD._replace(bootstrapped_ms=0), True),     # it has missed the upgrade
        (BEFORE_IDENTITIES, NEW, False),
        (BEFORE_IDENTITIES, BEFORE_IDENTITIES._replace(disks=(7, 8)), False),
        (RESTORED, OLD._replace(bootstrapped_ms=0), True),
        (RESTORED, OLD, False),
    ],
)
def test_which_logs_may_be_joined(one, other, is_same):
    assert is_same_founding(one, other, set(one.disks)) == is_same_founding(other, one, set(other.disks)) == is_same


@pytest.mark.parametrize(
    ("old", "new", "stops"),
    [
        pytest.param({"listing": Listing.CONNECTED}, {}, "new", id="rebuilt site"),
        pytest.param({"is_viable": False}, {"listing": Listing.ABSENT}, "new", id="two emptied nodes of three"),
        pytest.param({"listing": Listing.ADDED}, {"is_alone": True}, "new", id="started without --join"),
        pytest.param({"is_alone": True}, {"listing": Listing.ADDED}, "old", id="ran alone long ago"),
        pytest.param({}, {"listing": Listing.ADDED}, "", id="a node of an older cluster was added"),
        pytest.param({"listing": Listing.CONNECTED, "is_viable": False}, {}, "", id="a forgotten old node"),
        pytest.param({}, {}, "", id="a reused address"),
        pytest.param({"listing": Listing.CONNECTED}, {"bootstrapped_ms": 0}, "", id="a restore"),
    ],
)
def test_which_cluster_stops(old, new, stops):
    old, new = OLD._replace(**old), NEW._replace(**new)
    assert (must_stop(old, new), must_stop(new, old)) == (stops == "old", stops == "new")


def test_two_clusters_never_both_stop():
    flags = (False, True)
    nodes = [
        Introduction(1, ms, 0, 0, 0, listing, True, *rest)
        for ms, listing, *rest in product((0, 1, 2), Listing, flags, flags, flags)
    ]
    assert not any(must_stop(one, other) and must_stop(other, one) for one, other in product(nodes, repeat=2))


def test_a_hello_with_the_longest_introduction_fits_the_smallest_limit():
    introduction = OLD._replace(term=2**53, listing=Listing.ADDED, disks=tuple(range(1, MAX_DISKS + 1)))
    body = encode_hello_body(
        PEER_ROLE, "n" * 64, "c" * 64, address="h" * 128, introduction=introduction, version=PROTOCOL_VERSION
    )
    assert decode_hello(body).introduction == introduction
    assert len(body) <= 512
    with pytest.raises(ValueError, match="truncated introduction"):
        Introduction.decode(introduction.encode()[:-1])


def test_a_member_that_was_removed_is_no_longer_an_absent_initial_member():
    members = replace(Membership.of([Member("a"), Member("b", site="far")]), founding=Founding(1, 2, ("b",)))
    assert Membership.decode(members.encode()) == members
    assert plan(members, Remove("b")).founding == Founding(1, 2)


def test_a_new_cluster_s_first_entry_has_its_identity():
    bench = Bench(("node-1",), cluster_version=0)
    bench.lead()
    assert bench.node.peers.introduce("").is_established
    assert bench.node.raft.log.last_index == bench.node.raft.history.index == 1
    assert bench.node.raft.membership.founding.bootstrapped_ms


def test_an_older_cluster_gets_an_identity_once_its_version_has_them():
    for version in (11, 12):
        bench = Bench(("node-1", "node-2", "node-3"), protocol_version=version, member_update_ticks=1)
        set_membership(bench.node.raft, replace(bench.node.raft.membership, founding=None))
        bench.lead()
        bench.ticks(2)
        acknowledge(bench)
        founding = bench.node.raft.membership.founding
        assert (founding is None) if version == 11 else (founding.id and not founding.bootstrapped_ms)


def test_an_empty_node_takes_entries_from_only_one_of_two_clusters(three):
    assert three.node.peers.meet("node-2", 2, "", NEW)[0] == Status.OK
    assert three.node.peers.meet("node-3", 3, "", OLD)[0] == Status.OK
    with pytest.raises(ValueError, match="another cluster"):
        three.follow("node-2")
    three.follow("node-3")
    assert (three.node.leader, three.node.raft.log.last_index) == ("node-3", 0)


@pytest.mark.parametrize(("peer", "campaigns"), [(EMPTY, True), (OLD, False)])
def test_an_empty_node_does_not_campaign_once_it_has_met_a_log(peer, campaigns):
    bench = Bench(("node-1", "node-2", "node-3"), cluster_version=0)
    assert bench.node.peers.meet("node-3", 3, "", peer)[0] == Status.OK
    for _ in range(20):
        receive_status(bench, "node-2", term=0)
        bench.ticks(10)
    assert bool(bench.wire.messages()) == campaigns


def test_a_meeting_is_reported_until_the_node_returns_empty_or_time_has_passed(three):
    three.lead()
    for node_id in ("node-8", "node-9"):
        status, text = three.node.peers.meet(node_id, 8, "there:1", NEW)
        assert (status, text.startswith(SAME_NAME)) == (Status.WRONG_CLUSTER, True)
    assert len(three.node.status().other_clusters) == 2
    assert three.node.peers.meet("node-8", 10, "there:1", EMPTY)[0] == Status.OK
    assert len(three.node.status().other_clusters) == 1
    three.node.raft.ticks += REPORT_MS
    assert not three.node.status().other_clusters
    assert not three.removed


def test_a_node_that_gets_a_log_dials_again_where_it_was_accepted_as_empty():
    published = []

    class Recording(Bench):
        def _members(self, addresses):
            published.append(set(addresses))

    bench = Recording(("node-1", "node-2", "node-3"), cluster_version=0)
    assert bench.node.peers.handle_hello("node-2", 2, "")[0] == Status.OK
    bench.node.peers.advance_bootstrap()
    bench.node.raft.awaits_members = False
    bench.lead(acknowledged=False)
    assert published[-2:] == [{"node-2"}, {"node-2", "node-3"}]
