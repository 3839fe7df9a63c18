"""Status gossip: each node periodically reports its own state and links to its peers.

A status contains the node's role, term, indexes, addresses and state hashes, the members' disk IDs, the addresses at
which it reached them, and an opaque report from its server. Consensus does not depend on it. A node sends it when its
role or term changes, and every `status_ticks`.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any

import orjson

from fastkv._core.codes import Opcode
from fastkv._core.frontend.frames import encode_frame
from fastkv._core.limits import RequestLimits
from fastkv._core.redis.leader.growth import DiskState
from fastkv.model.sites import timeline_of
from fastkv.node.cluster.hash_check import HashChecker
from fastkv.node.interfaces import ClockReading, NodeParameters, PeerStatus, SiteReport, Transport
from fastkv.raft import Raft
from fastkv.raft.membership import decode_promotions
from fastkv.version import __version__

MAX_HASH_POINTS = 64
"""The maximum number of state hashes in one status."""


class Gossip:
    """Broadcasts this node's status, and keeps the latest status of each peer.

    `points` returns this node's state hashes (`Table.hash_points`), which `hash_checker` compares with the peers'.
    """

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        transport: Transport,
        hash_checker: HashChecker,
        points: Callable[[], list[tuple[int, int]]],
        report: Callable[[], dict[str, Any]] = dict,
    ) -> None:
        self._parameters = parameters
        self._raft = raft
        self._transport = transport
        self._hash_checker = hash_checker
        self._points = points
        self._report = report
        self._sent_role_and_term: tuple[int, int] = (-1, -1)
        self._due = 0
        self._statuses: dict[str, PeerStatus] = {}
        self.report_watchers: dict[str, Callable[[], None]] = {}
        """For a field of the reports, what to call when a peer has changed it."""

    def is_due(self, now: int) -> bool:
        """Return whether to `broadcast`: the role or term changed, or the interval has passed."""
        return now >= self._due or self._sent_role_and_term != (self._raft.role, self._raft.term)

    def broadcast(
        self,
        now: int,
        *,
        disks: Mapping[str, int],
        disk_state: int,
        time: tuple[int, int],
        clocks: ClockReading | None = None,
        is_mostly_store: bool = False,
        needs_pause: bool = False,
        has_long_work: bool = False,
        limits: tuple[int, ...] = (),
        catching_up: Mapping[str, int] | None = None,
        snapshot_attempts: int = 0,
        site: SiteReport | None = None,
        stored: Iterable[tuple[int, int, int]] = (),
    ) -> None:
        """Send this node's status to all peers, and compare the state hashes."""
        raft = self._raft
        self._sent_role_and_term = (raft.role, raft.term)
        self._due = now + self._parameters.status_ticks
        points = [] if raft.is_superseded else self._points()
        self._hash_checker.record(self._parameters.node_id, points)
        self._hash_checker.check(now)
        if not raft.peers:
            return
        fields: dict[str, Any] = {
            "role": raft.role,
            "term": raft.term,
            "commit": raft.commit_index,
            "applied": raft.applied_index,
            "leader": raft.leader,
            "raft": self._parameters.raft_address,
            "http": self._parameters.http_address,
            "hashes": points[-MAX_HASH_POINTS:],
            "disks": disks,
            "room": disk_state < DiskState.DISK_FULL,
            "disk_state": int(disk_state),
            "mostly_store": is_mostly_store,
            "pause": needs_pause,
            "long_work": has_long_work,
            "limits": list(limits),
            "catching_up": catching_up or {},
            "snapshot_attempts": snapshot_attempts,
            "stored": [list(each) for each in stored],
            "time": time,
            "clocks": None if clocks is None else list(clocks),
            "protocol": self._parameters.protocol_version,
            "release": __version__,
            "report": self._report(),
            "reached": self._transport.reached,
        }
        if site is not None:
            fields["site"] = [site.age_ms, site.is_superseded, [each.to_json() for each in site.promotions]]
        frame = encode_frame(Opcode.PEER_STATUS, 0, 0, 0, orjson.dumps(fields))
        for peer in raft.peers:
            self._transport.send(peer, frame)

    def broadcast_soon(self) -> None:
        """Make a broadcast due immediately, for example because a link came up."""
        self._due = 0

    def handle_status(self, node_id: str, body: bytes, now: int) -> PeerStatus:
        """Parse, store and return a peer's status. Raise ValueError if it is invalid."""
        try:
            fields = orjson.loads(body)
            status = PeerStatus(
                int(fields["role"]),
                int(fields["term"]),
                int(fields["commit"]),
                int(fields["applied"]),
                str(fields["leader"]),
                str(fields["raft"]),
                str(fields["http"]),
                now,
                {str(member): int(disk) for member, disk in fields["disks"].items()},
                fields["room"] is not False,
                int(fields["protocol"]),
                str(fields["release"]),
                dict(fields["report"]),
                _parse_time(fields.get("time")),
                {str(peer): str(address) for peer, address in fields.get("reached", {}).items()},
                _parse_clocks(fields.get("clocks")),
                int(fields["disk_state"]),
                fields.get("mostly_store") is True,
                fields.get("pause") is True,
                fields.get("long_work") is True,
                _parse_limits(fields.get("limits")),
                {str(peer): int(ms) for peer, ms in fields.get("catching_up", {}).items()},
                int(fields.get("snapshot_attempts", 0)),
                _parse_site(fields.get("site")),
                {int(disk): (int(term), int(index)) for disk, term, index in fields.get("stored", ())},
            )
            points = [(int(index), int(digest)) for index, digest in fields["hashes"][:MAX_HASH_POINTS]]
        except (AttributeError, LookupError, TypeError, ValueError) as error:
            raise ValueError(f"invalid peer status: {error!r}") from error
        previous = self._statuses.get(node_id)
        self._statuses[node_id] = status
        for field, on_change in self.report_watchers.items():
            if previous is None or previous.report.get(field) != status.report.get(field):
                on_change()
        if timeline_of(status.term) == timeline_of(self._raft.term):      # timelines reuse each other's log indexes
            self._hash_checker.record(node_id, points)
        return status

    def confirms_disk(self, node_id: str, disk: int, excluding: Collection[str], *, beyond: int) -> bool:
        """Return whether a peer not in `excluding` has applied past `beyond` and maps `node_id` to `disk`."""
        return any(
            status.applied_index > beyond and status.disks.get(node_id) == disk
            for peer, status in self._statuses.items()
            if peer != node_id and peer not in excluding
        )

    def peers_with_space(self, peers: Iterable[str], now: int) -> list[str]:
        """Return the peers whose recent status reports free disk space."""
        statuses = [(peer, self.status_of(peer, now)) for peer in peers]
        return [peer for peer, status in statuses if status is not None and status.has_space]

    def recent_statuses(self, now: int) -> dict[str, PeerStatus]:
        """Return the status of each peer that has sent one recently."""
        statuses = ((peer, self.status_of(peer, now)) for peer in self._statuses)
        return {peer: status for peer, status in statuses if status is not None}

    def last_statuses(self) -> dict[str, PeerStatus]:
        """Return the last status of each peer, however old."""
        return dict(self._statuses)

    def status_of(self, node_id: str, now: int) -> PeerStatus | None:
        """Return a peer's latest status, or None if it has not sent one recently."""
        status = self._statuses.get(node_id)
        if status is None or now - status.received_tick > self._parameters.status_expiry_ticks:
            return None
        return status


def _parse_time(fields: Any) -> tuple[int, int] | None:
    """Parse the time of a status. Return None if it has none."""
    return None if fields is None else (int(fields[0]), int(fields[1]))


def _parse_site(fields: Any) -> SiteReport | None:
    """Parse what a member of a cluster with sites adds. A later release may append more."""
    if fields is None:
        return None
    return SiteReport(None if fields[0] is None else int(fields[0]), fields[1] is True, decode_promotions(fields[2]))


def _parse_limits(fields: Any) -> tuple[int, ...]:
    """Parse the limits of a status. A later release may append more."""
    limits = tuple([int(limit) for limit in (fields or ())[: len(RequestLimits._fields)]])
    if limits and (len(limits) < len(RequestLimits._fields) or min(limits) <= 0):
        raise ValueError(f"limits {limits}")
    return limits


def _parse_clocks(fields: Any) -> ClockReading | None:
    """Parse the clocks of a status. Return None if it has none."""
    if fields is None:
        return None
    echoes = {str(peer): int(ns) for peer, ns in fields[3].items()}
    return ClockReading(str(fields[0]), int(fields[1]), int(fields[2]), echoes)
