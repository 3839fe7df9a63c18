"""The status that nodes send each other: what each says about itself and its links.

It has the node's role, term, indexes, addresses and state hashes, the disks by which it knows the members, the
addresses at which it has reached them, and a report of its server, which is passed on as it is. Consensus does not
depend on it. A node sends it when its role or term changes, and every `status_ticks`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any

import orjson

from fastkv._core.codes import Opcode
from fastkv._core.frontend.frames import encode_frame
from fastkv.node.hash_check import Audit
from fastkv.node.interfaces import ClockReading, NodeParameters, PeerStatus, Transport
from fastkv.raft import Raft
from fastkv.version import __version__

POINTS_LIMIT = 64
"""How many hashes one status may carry."""


class Gossip:
    """What this node says about itself, and what the others have said about themselves.

    `points` gives the hashes of this node's state (`Table.hash_points`), which `audit` compares with the others'.
    """

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        transport: Transport,
        audit: Audit,
        points: Callable[[], list[tuple[int, int]]],
        report: Callable[[], dict[str, Any]] = dict,
    ) -> None:
        self._parameters = parameters
        self._raft = raft
        self._transport = transport
        self._audit = audit
        self._points = points
        self._report = report
        self._told: tuple[object, ...] = ()
        self._due = 0
        self._heard: dict[str, PeerStatus] = {}

    def is_due(self, now: int) -> bool:
        """Whether it is time to `tell`: role or term have changed, or the others have not heard of us for a while."""
        return now >= self._due or self._told != (self._raft.role, self._raft.term)

    def tell(
        self,
        now: int,
        *,
        disks: Mapping[str, int],
        room: bool,
        time: tuple[int, int],
        clocks: ClockReading | None = None,
    ) -> None:
        """Send the others this node's status: the members' `disks`, whether its own disk has `room`, and more."""
        raft = self._raft
        self._told = (raft.role, raft.term)
        self._due = now + self._parameters.status_ticks
        points = self._points()
        self._audit.heard(self._parameters.node_id, points)
        self._audit.judge(now)
        if not raft.peers:
            return
        said = {
            "role": raft.role,
            "term": raft.term,
            "commit": raft.commit_index,
            "applied": raft.applied_index,
            "leader": raft.leader,
            "raft": self._parameters.raft_address,
            "http": self._parameters.http_address,
            "hashes": points[-POINTS_LIMIT:],
            "disks": disks,
            "room": room,
            "time": time,
            "clocks": None if clocks is None else list(clocks),
            "protocol": self._parameters.protocol_version,
            "release": __version__,
            "report": self._report(),
            "reached": self._transport.reached,
        }
        frame = encode_frame(Opcode.PEER_STATUS, 0, 0, 0, orjson.dumps(said))
        for peer in raft.peers:
            self._transport.send(peer, frame)

    def tell_soon(self) -> None:
        """A link has come up: make a status due, because the peer does not know this node's yet."""
        self._due = 0

    def heard(self, node_id: str, body: bytes, now: int) -> PeerStatus:
        """Take a peer's status. ValueError if the body is not one."""
        try:
            said = orjson.loads(body)
            status = PeerStatus(
                int(said["role"]),
                int(said["term"]),
                int(said["commit"]),
                int(said["applied"]),
                str(said["leader"]),
                str(said["raft"]),
                str(said["http"]),
                now,
                {str(member): int(disk) for member, disk in said["disks"].items()},
                said.get("room") is not False,      # older versions send neither this nor what follows
                int(said.get("protocol", 1)),
                str(said.get("release", "")),
                dict(said.get("report", {})),
                _time_in(said.get("time")),
                {str(peer): str(address) for peer, address in said.get("reached", {}).items()},
                _clocks_in(said.get("clocks")),
            )
            points = [(int(index), int(digest)) for index, digest in said["hashes"][:POINTS_LIMIT]]
        except (AttributeError, LookupError, TypeError, ValueError) as error:
            raise ValueError(f"not a peer status: {error!r}") from error
        self._heard[node_id] = status
        self._audit.heard(node_id, points)
        return status

    def vouches(self, node_id: str, disk: int, but_for: Collection[str], *, beyond: int) -> bool:
        """Whether a node outside `but_for` has applied more than `beyond`, and knows `node_id` by `disk`."""
        return any(
            status.applied_index > beyond and status.disks.get(node_id) == disk
            for peer, status in self._heard.items()
            if peer != node_id and peer not in but_for
        )

    def with_room(self, peers: Iterable[str], now: int) -> list[str]:
        """The peers whose disks have room, by the status that they sent lately."""
        said = [(peer, self.status_of(peer, now)) for peer in peers]
        return [peer for peer, status in said if status is not None and status.room]

    def heard_lately(self, now: int) -> dict[str, PeerStatus]:
        """The `status_of` each peer that has been heard from lately."""
        said = ((peer, self.status_of(peer, now)) for peer in self._heard)
        return {peer: status for peer, status in said if status is not None}

    def status_of(self, node_id: str, now: int) -> PeerStatus | None:
        """What a peer last said of itself, or None when it has not been heard from lately."""
        status = self._heard.get(node_id)
        if status is None or now - status.heard_tick > self._parameters.status_expiry_ticks:
            return None
        return status


def _time_in(said: Any) -> tuple[int, int] | None:
    """The time that a status has; None if an older release sent it."""
    return None if said is None else (int(said[0]), int(said[1]))


def _clocks_in(said: Any) -> ClockReading | None:
    """Decode the clocks of a status; None if an older release sent it."""
    if said is None:
        return None
    return ClockReading(str(said[0]), int(said[1]), int(said[2]), {str(peer): int(ns) for peer, ns in said[3].items()})
