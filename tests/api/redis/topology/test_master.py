"""How the nodes choose the master, in situations that real clusters reach only by chance."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from fastkv.api.redis.topology.master import REPORT_FIELD, MasterTracker, Report, Topology
from fastkv.api.redis.topology.sentinel_events import SWITCH_MASTER, events_between
from fastkv.config import NodeConfig
from fastkv.node import NodeStatus
from fastkv.node.readiness import Readiness
from fastkv.raft import Membership
from tests.server.node_status import LEADING, NODES

FIRST, SECOND, THIRD = NODES


class Nodes:
    """Three trackers on a virtual clock. The first node leads, and becomes the master."""

    def __init__(self) -> None:
        self.now = 0.0
        self.unlinked: set[str] = set()
        self.broken: set[tuple[str, str]] = set()
        """Single links, from the first node to the second."""
        self.silent: set[str] = set()
        self.statuses = {name: replace(LEADING, node_id=name) for name in NODES}
        self.trackers = {name: self.start(name) for name in NODES}
        assert self.masters_after(1) == {FIRST}

    def start(self, name: str) -> MasterTracker:
        def has_link(peer: str) -> bool:
            return self.unlinked.isdisjoint((name, peer)) and (name, peer) not in self.broken

        peers = SimpleNamespace(has_link=has_link, is_responsive=has_link)
        node = SimpleNamespace(status=lambda: self._status_of(name))
        return MasterTracker(NodeConfig(), node, peers, lambda: None, lambda: self.now)

    def _status_of(self, name: str) -> NodeStatus:
        others = set(NODES) - {name}
        reports = {peer: {REPORT_FIELD: self.trackers[peer].report.encode()} for peer in others}
        return replace(self.statuses[name], peers=dict.fromkeys(others - self.silent, LEADING), reports=reports)

    def change(self, *names: str, **fields: Any) -> None:
        self.statuses |= {name: replace(self.statuses[name], **fields) for name in names or NODES}

    def view(self, name: str) -> Topology:
        return self.trackers[name].update()

    def masters_after(self, seconds: float) -> set[str]:
        for _ in range(round(seconds * 20)):
            self.now += 0.05
            views = [self.view(name) for name in NODES if name not in self.silent]
        return {view.master.node_id if view.is_current else "" for view in views}


@pytest.fixture
def nodes() -> Nodes:
    """Return nodes of which the first is the master, and the third leads."""
    nodes = Nodes()
    nodes.change(leader=THIRD, term=4)
    assert nodes.masters_after(1) == {FIRST}
    return nodes


@pytest.mark.parametrize(("fault", "tolerated_s"), [("unlinked", 0.2), ("silent", 0.4)])
def test_only_a_lasting_failure_moves_the_master(nodes: Nodes, fault: str, tolerated_s: float) -> None:
    for seconds, expected in ((tolerated_s, FIRST), (tolerated_s, FIRST), (2 * tolerated_s, THIRD)):
        getattr(nodes, fault).add(FIRST)
        nodes.masters_after(seconds)
        getattr(nodes, fault).clear()
        assert nodes.masters_after(1) == {expected}


@pytest.mark.parametrize(
    "problem", [{"disk_exhausted": True}, {"alarm": "diverged"}, {"readiness": Readiness(is_caught_up=False)}]
)
def test_a_master_that_cannot_serve_is_replaced(nodes: Nodes, problem: dict[str, Any]) -> None:
    nodes.change(FIRST, **problem)
    assert nodes.masters_after(1) == {THIRD}


def test_a_full_master_stays_until_another_node_has_space(nodes: Nodes) -> None:
    nodes.change(disk_exhausted=True)
    assert nodes.masters_after(1) == {FIRST}
    nodes.change(SECOND, disk_exhausted=False)
    assert nodes.masters_after(1) == {SECOND}


def test_a_restarted_leader_keeps_the_master(nodes: Nodes) -> None:
    nodes.trackers[THIRD] = nodes.start(THIRD)
    nodes.change(term=5)
    assert nodes.masters_after(1) == {FIRST}


def test_a_deposed_leader_does_not_move_the_master(nodes: Nodes) -> None:
    nodes.unlinked.add(THIRD)
    nodes.change(FIRST, SECOND, leader=SECOND, term=5)
    assert nodes.masters_after(1) == {FIRST}


def test_a_node_distrusts_what_it_knew_before_a_pause(nodes: Nodes) -> None:
    assert nodes.view(FIRST).is_settled
    nodes.now += 5
    assert not nodes.view(FIRST).is_settled


def test_a_new_master_is_named_only_when_the_peers_know_it(nodes: Nodes) -> None:
    nodes.trackers[FIRST].is_stopping = True
    nodes.view(FIRST)
    for name in THIRD, SECOND:
        view = nodes.view(name)
        assert (view.master.node_id, view.is_agreed, view.is_settled) == (THIRD, False, False)
    assert all(nodes.view(name).is_settled for name in NODES)


def test_a_peer_that_is_not_a_member_need_not_agree(nodes: Nodes) -> None:
    nodes.change(membership=LEADING.membership.without([LEADING.membership.members[1]]))
    nodes.trackers[SECOND] = nodes.start(SECOND)        # it waits to join, and names no master
    for name in FIRST, THIRD:
        view = nodes.view(name)
        assert (SECOND in view.status.peers, SECOND in view.nodes, view.is_settled) == (True, False, True)


def test_a_node_without_a_link_to_the_master_relies_on_its_peers(nodes: Nodes) -> None:
    nodes.broken.add((SECOND, FIRST))
    assert nodes.masters_after(1) == {FIRST}
    assert nodes.view(SECOND).is_master_reached
    nodes.broken.add((THIRD, FIRST))
    nodes.view(THIRD)
    assert not nodes.view(SECOND).is_master_reached


@pytest.mark.parametrize("peer", [FIRST, THIRD], ids=["master", "leader"])
@pytest.mark.parametrize("is_repaired", [True, False])
def test_a_restarted_node_waits_for_its_links_but_not_forever(nodes: Nodes, peer: str, is_repaired: bool) -> None:
    nodes.broken.add((SECOND, peer))
    restarted = nodes.trackers[SECOND] = nodes.start(SECOND)
    nodes.masters_after(1)
    assert restarted.is_starting
    if is_repaired:
        nodes.broken.clear()
    nodes.masters_after(0.05 if is_repaired else restarted.start_s)
    assert not restarted.is_starting


def switches(old: Topology, new: Topology) -> list[str]:
    events = events_between(NodeConfig(), old, new, on_sentinel_port=False)
    return [text.split(maxsplit=1)[1] for channel, text in events if channel == SWITCH_MASTER]


def test_waiters_share_their_updates(nodes: Nodes) -> None:
    async def wait() -> None:
        tracker, seen = nodes.trackers[FIRST], [[], []]
        waits = [tracker.wait_until(lambda found, own=own: own.append(found) or len(own) == 3, 60) for own in seen]
        await asyncio.gather(*waits)
        assert [one is other for one, other in zip(*seen, strict=True)] == [False, True, True]

    asyncio.run(wait())


def test_a_removed_master_is_announced_with_its_address(nodes: Nodes) -> None:
    before = nodes.view(SECOND)
    nodes.change(membership=Membership.of(LEADING.membership.members[1:]))
    assert nodes.masters_after(1) == {THIRD}
    assert switches(before, nodes.view(SECOND)) == ["node-1 9001 node-3 9001"]


@pytest.mark.parametrize("fields", [None, [], {"health": 0}, {"health": 9, "rejected": 0, "master": None}])
def test_a_report_in_another_format_is_ignored(fields: object) -> None:
    assert Report.decode(fields) is None
