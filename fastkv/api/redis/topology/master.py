"""Agrees with the other nodes on one master for Redis clients (docs/adr/0052).

Each node reports its health and the latest master that it knows in its status. Only the leader chooses a master, and it
keeps the current one for as long as that can serve. Safety does not depend on this, because every node accepts writes.

Each site has its own master, and lists only its own members. In a site without the leader, the first member chooses.
"""

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from enum import IntEnum
from functools import partial
from typing import Any, NamedTuple

from fastkv.api.redis.topology.discovery import port_address, redis_address
from fastkv.config import HostPort, NodeConfig
from fastkv.node import NodeState, NodeStatus
from fastkv.service.cluster.peer_requests import PeerRequests

REPORT_FIELD = "sentinel"
CONFIRMATION_S = 0.25
"""A peer is down after this long without a link. A link that was merely reset is back sooner."""
STALL_S = 0.5
"""A peer with a link is down this long after its status has expired, or after an election timeout if that is longer."""
PAUSE_S = 1.0
"""This long without an update means that this process was paused, and has yet to read what its peers sent meanwhile."""
START_S = 2.5
"""A node that has started learns the master within this time and one stall, unless it is cut off or far behind."""
POLL_S = 0.025


class Health(IntEnum):
    """How well a node can serve, best first. Nodes send these numbers to each other."""

    SERVING = 0
    DISK_FULL = 1
    """It has used up its disk's reserve, and serves only reads."""
    UNFIT = 2
    """It is stopping, has an alarm, or has been lagging or without a leader for seconds."""
    DOWN = 3


class Master(NamedTuple):
    """A leader's choice. A later choice compares greater."""

    term: int
    """The last term whose leader confirmed it, so that the choice of a deposed leader cannot prevail."""
    epoch: int
    """Increases with each change of the master."""
    node_id: str
    address: HostPort


class Report(NamedTuple):
    """What a node tells its peers."""

    health: Health
    master: Master | None
    rejected_epoch: int
    """The epoch whose master SENTINEL FAILOVER is waiting to replace, or 0."""
    reaches_master: bool = False

    def encode(self) -> dict[str, Any]:
        """Return it as a JSON object."""
        master = [*self.master[:-1], *self.master.address] if self.master else None
        fields = {"health": int(self.health), "master": master, "rejected": self.rejected_epoch}
        return fields | {"reaches_master": self.reaches_master}

    @classmethod
    def decode(cls, fields: object) -> Report | None:
        """Parse a peer's report. Return None if it has none in this format."""
        reaches_master = isinstance(fields, dict) and fields.get("reaches_master") is True
        match fields:
            case {"health": int(health), "rejected": int(rejected), "master": master} if 0 <= health <= Health.DOWN:
                match master:
                    case [int(term), int(epoch), str(node_id), str(host), int(port)]:
                        chosen = Master(term, epoch, node_id, HostPort(host, port))
                        return cls(Health(health), chosen, rejected, reaches_master)
                return cls(Health(health), None, rejected)
        return None


class Instance(NamedTuple):
    """A member, as this node sees it."""

    node_id: str
    address: HostPort
    sentinel_address: HostPort | None
    """None if it has no Sentinel port."""
    health: Health
    offset: int
    """Its applied index."""

    @property
    def is_up(self) -> bool:
        """Whether clients may use it."""
        return self.health < Health.UNFIT


class Topology(NamedTuple):
    """The master and all members, as this node sees them."""

    status: NodeStatus
    nodes: Mapping[str, Instance]
    master: Master | None
    is_current: bool
    """Whether this node is in contact with a leader that has confirmed `master`."""
    is_settled: bool
    """Whether, in addition, no change of the master is in sight."""
    is_agreed: bool
    """Whether the peers that respond name the same master, and it is not about to count as down. It needs no leader."""
    is_master_reached: bool
    """Whether the master responds to this node or to one of those peers."""

    @property
    def replicas(self) -> list[Instance]:
        """The members that follow the master, including those that are down."""
        master = _name_of(self.master)
        return [node for node in self.nodes.values() if node.node_id != master]


class _Waiter(NamedTuple):
    is_done: Callable[[Topology], bool]
    deadline: float
    result: asyncio.Future[Topology]


class MasterTracker:
    """Follows the leader's choice of the master, and makes it while this node leads."""

    def __init__(
        self, config: NodeConfig, node: NodeState, peers: PeerRequests, on_report_changed: Callable[[], None],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:  # fmt: skip
        self._config, self._node, self._peers, self._clock = config, node, peers, clock
        self.report = Report(Health.UNFIT, None, 0)
        self._on_report_changed = on_report_changed
        self.is_stopping = False
        self.is_out_of_service = False
        """Whether this node has been unable to serve for so long that `failover` sends its clients away."""
        self.rejected_epoch = 0
        self._suspect_since: dict[str, float] = {}
        self._updated_at = self._awake_since = self._started_at = clock()
        self.stall_s = max(STALL_S, config.raft.election_timeout_ms / 1000)
        self.start_s = START_S + self.stall_s
        self._is_informed = False
        self._waiters: list[_Waiter] = []
        """A call of `_poll` is scheduled exactly while there are any."""

    @property
    def is_new(self) -> bool:
        """Whether this node has started so recently that it may lack the reports of some nodes that run."""
        return self._clock() - self._started_at < self.start_s

    @property
    def is_starting(self) -> bool:
        """Whether it is new, and has yet to catch up and to learn the master and the members' addresses."""
        return not self._is_informed and self.is_new

    async def wait_until(self, is_done: Callable[[Topology], bool], timeout_s: float) -> Topology:
        """Update until the result meets a condition or the time is over, and return the last result."""
        if is_done(topology := self.update()) or timeout_s <= 0:
            return topology
        loop = asyncio.get_running_loop()
        if not self._waiters:
            loop.call_later(POLL_S, self._poll)
        self._waiters.append(waiter := _Waiter(is_done, loop.time() + timeout_s, loop.create_future()))
        return await waiter.result

    def _poll(self) -> None:
        """Update once for all waiters, because a node that has just started may hold thousands of clients."""
        loop = asyncio.get_running_loop()
        topology = self.update()
        for waiter in self._waiters:
            if not waiter.result.done() and (loop.time() >= waiter.deadline or waiter.is_done(topology)):
                waiter.result.set_result(topology)
        self._waiters = [waiter for waiter in self._waiters if not waiter.result.done()]
        if self._waiters:
            loop.call_later(POLL_S, self._poll)

    def update(self) -> Topology:
        """Take in the node's status and the peers' reports, and return the result."""
        status, now = self._node.status(), self._clock()
        if now - self._updated_at > PAUSE_S:
            self._awake_since = now
        self._updated_at = now
        is_awake = not status.reports or now - self._awake_since >= CONFIRMATION_S
        self._update_suspects(status, now)

        decoded = ((peer, Report.decode(fields.get(REPORT_FIELD))) for peer, fields in status.reports.items())
        is_remote = partial(status.membership.is_remote, status.node_id)
        reports = {peer: report for peer, report in decoded if report is not None and not is_remote(peer)}
        own = reports[status.node_id] = Report(self._own_health(status), self.report.master, self.rejected_epoch)
        names = sorted(member.node_id for member in status.membership.members if not is_remote(member.node_id))
        nodes = {name: self._describe(status, name, reports.get(name), now) for name in names}
        master = max((report.master for report in reports.values() if report.master), default=None)

        leader = nodes.get(status.leader)
        if is_remote(status.leader):
            usable = (node for name, node in nodes.items() if node.is_up and name not in self._suspect_since)
            leader = next(usable, None)
        is_outdated = master is not None and master.term > status.term
        may_appoint = is_awake and not is_outdated and not self.is_stopping     # else the next leader names itself
        if may_appoint and leader is not None and leader.node_id == status.node_id:
            master = _appoint(self._choose(leader, nodes, master, reports), master, status.term)
        reaches_master = master is not None and self._reaches(status, master.node_id)
        if self.report != (own := own._replace(master=master, reaches_master=reaches_master)):
            self.report = own
            self._on_report_changed()

        members = (name for name in names if name in reports and name in status.peers)      # not one that waits to join
        others = [reports[name] for name in members if self._reaches(status, name)]
        topology = self._conclude(status, nodes, [own, *others], is_awake=is_awake)
        self._is_informed = self._is_informed or self._has_all_reports(topology)
        return topology

    def _reaches(self, status: NodeStatus, name: str) -> bool:
        return name == status.node_id or self._peers.is_responsive(name)

    def _conclude(
        self, status: NodeStatus, nodes: Mapping[str, Instance], reports: Sequence[Report], *, is_awake: bool
    ) -> Topology:
        """Return the topology, given the reports of this node and of the peers that respond."""
        master = self.report.master
        name = _name_of(master)
        agreeing = [report for report in reports if _name_of(report.master) == name]
        is_suspect = name in self._suspect_since
        is_in_doubt = is_suspect and name in nodes and nodes[name].health != Health.DOWN
        is_agreed = is_awake and len(agreeing) == len(reports) and not is_in_doubt
        has_leader = bool(status.leader) and status.readiness.has_leader
        is_current = master is not None and master.term >= status.term and has_leader
        is_up = name in nodes and nodes[name].is_up and not is_suspect
        return Topology(
            status,
            nodes,
            master,
            is_current=is_current,
            is_settled=is_current and is_agreed and is_up,
            is_agreed=is_agreed,
            is_master_reached=any(report.reaches_master for report in agreeing),
        )

    def _has_all_reports(self, topology: Topology) -> bool:
        """Return whether this node has caught up, and has a link and a report for each peer that runs."""
        status = topology.status
        if not (topology.is_current and status.readiness.is_caught_up):
            return False
        needed = {name for name, node in topology.nodes.items() if node.health != Health.DOWN}
        needed |= {status.leader, _name_of(topology.master)}
        return all(name in status.peers and self._reaches(status, name) for name in needed - {status.node_id})

    def _update_suspects(self, status: NodeStatus, now: float) -> None:
        self._suspect_since = {
            peer: self._suspect_since.get(peer, now)
            for peer in status.membership.peers_of(status.node_id)
            if peer not in status.peers or not self._peers.has_link(peer)
        }

    def _own_health(self, status: NodeStatus) -> Health:
        if self.is_stopping or not can_serve(status):
            return Health.UNFIT
        return Health.DISK_FULL if status.disk_exhausted else Health.SERVING

    def _describe(self, status: NodeStatus, name: str, report: Report | None, now: float) -> Instance:
        config, source = self._config, status if name == status.node_id else status.peers.get(name)
        patience_s = self.stall_s if self._peers.has_link(name) else CONFIRMATION_S
        is_down = now - self._suspect_since.get(name, now) >= patience_s
        return Instance(
            name,
            redis_address(config, status, name),
            port_address(config, status, name, "sentinel"),
            Health.DOWN if is_down else report.health if report else Health.SERVING,
            source.applied_index if source else 0,
        )

    def _choose(
        self, leader: Instance, nodes: Mapping[str, Instance], master: Master | None, reports: Mapping[str, Report]
    ) -> Instance:
        """Return the healthiest member. Among equals, prefer the current master, then the leader."""
        current = nodes.get(master.node_id) if master else None
        present = [node for name, node in nodes.items() if name in reports and name not in self._suspect_since]
        others = [node for node in (leader, *present) if node != current and node.is_up]
        best = min(others, key=lambda node: node.health, default=current or leader)
        if master is None or current is None:
            return best
        is_rejected = any(reports[node.node_id].rejected_epoch == master.epoch for node in present)
        return best if best.health < current.health or (is_rejected and best.health == current.health) else current


def can_serve(status: NodeStatus) -> bool:
    """Return whether a node serves current reads. An election or a short lag does not change the result."""
    keeps_up = status.readiness.is_caught_up or status.leader == status.node_id
    return status.readiness.has_leader and keeps_up and not status.alarm


def _name_of(master: Master | None) -> str:
    return master.node_id if master else ""


def _appoint(node: Instance, previous: Master | None, term: int) -> Master:
    if previous is not None and (previous.node_id, previous.address) == (node.node_id, node.address):
        return previous._replace(term=term)
    return Master(term, previous.epoch + 1 if previous else 1, node.node_id, node.address)
