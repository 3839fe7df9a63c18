"""Detects the peers whose statuses keep arriving although this node cannot send to them.

Raft works around such a link, and the peer merely sees this node as down. But two nodes with a one-way link cannot form
a majority, so the next restart of another node can stop the cluster.
"""

from dataclasses import dataclass

from fastkv.node.interfaces import Transport


@dataclass(slots=True)
class _Outage:
    """The ticks of the first and the latest status that arrived while this node could not send."""

    first: int
    latest: int
    refusal: str = ""


class OneWayLinks:
    """Reports a link that has been one-way for `status_expiry_ticks`. It is so briefly whenever a node starts."""

    def __init__(self, transport: Transport, status_expiry_ticks: int) -> None:
        self._transport, self._expiry_ticks = transport, status_expiry_ticks
        self._outages: dict[str, _Outage] = {}

    def handle_status(self, node_id: str, now: int) -> None:
        """Check the link to a peer whose status has just arrived."""
        outage = self._outages.get(node_id)
        if self._transport.is_responsive(node_id):
            self._outages.pop(node_id, None)
        elif outage is None or now - outage.latest > self._expiry_ticks:
            self._outages[node_id] = _Outage(now, now)
        else:
            outage.latest = now

    def refused_by(self, node_id: str, text: str) -> None:
        """Record why a peer rejected this node's connection."""
        if node_id in self._outages:
            self._outages[node_id].refusal = text

    def problems(self, now: int) -> dict[str, str]:
        """Return a message for the operator about each peer with a one-way link."""
        return {
            peer: _describe(peer, outage.refusal)
            for peer, outage in sorted(self._outages.items())
            if now - outage.latest <= self._expiry_ticks <= outage.latest - outage.first
            and not self._transport.is_responsive(peer)
        }


def _describe(peer: str, refusal: str) -> str:
    cause = f"{peer} refuses the connection: {refusal}" if refusal else "check its address and any firewall"
    return f"one-way link: this node cannot send to {peer}, but receives from it. Stop no other node; {cause}"
