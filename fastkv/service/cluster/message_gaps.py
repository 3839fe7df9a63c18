"""Finds out that a node's subscribers have missed a pub/sub message, or were left out of a count (docs/adr/0121).

The sender knows of most gaps, and reports them: directly or, if that link is in trouble, also through the other nodes.
Only the receiver can tell whether a broken link has lost messages in flight. So each link starts with a report, which
has the number of messages sent so far. Reports are not acknowledged, because a new link repeats the last one.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable

from fastkv._core.clock import boot_time_ns
from fastkv.service.cluster.peer_requests import Links, PeerRequests
from fastkv.wire.message_gaps import GapReport, decode_gap_report, encode_gap_report

REPORT_INTERVAL_S = 0.25
"""After a report, further gaps are collected for this long."""


class MessageGaps:
    """One node's account of the messages between it and its `peers`. `wake` makes the links flush."""

    def __init__(
        self,
        node_id: str,
        peers: Callable[[], Iterable[str]],
        links: Links,
        requests: PeerRequests,
        wake: Callable[[], object],
        on_gap: Callable[[str, int], object],
    ) -> None:
        self._node_id = node_id
        self._peers = peers
        self._links = links
        self._requests = requests
        self._wake = wake
        self._on_gap = on_gap
        self._published = 0
        self._published_ns = 0
        self._dropped: Counter[str] = Counter()
        self._missed_ns: dict[str, int] = {}
        """The time of each peer's latest gap."""
        self._unreported: set[str] = set()
        self._timer: asyncio.TimerHandle | None = None
        self.received: Counter[str] = Counter()
        """The number of messages from each peer, to compare with its next report."""
        self._handled_ns: dict[str, int] = {}
        """The `missed_ns` of each peer's last report."""

    # -- as the sender -----------------------------------------------------------------------------------------------

    def note_published(self, skipped: list[str]) -> None:
        """Count a client's message, which was queued for all peers but these."""
        self._published += 1
        self._published_ns = boot_time_ns()
        if skipped:
            self._dropped.update(skipped)
            self._note_missed(skipped, 0)
            self.flush()        # before any later message

    def note_left_out(self, counted: Iterable[str]) -> None:
        """Record that a reply counted the subscribers of this node and of these peers, but not of the others.

        A script may call this from its fiber, so the report is left to the next `flush`.
        """
        self._note_missed(set(self._peers()).difference(counted), 0)

    def note_missed_by_all(self, reason: str, age_ns: int) -> None:
        """Record a gap on all nodes of the cluster."""
        self._on_gap(reason, age_ns)
        self._note_missed(self._peers(), age_ns)
        self.flush()

    def _note_missed(self, peers: Iterable[str], age_ns: int) -> None:
        missed_ns = max(1, boot_time_ns() - age_ns)
        for peer in peers:
            self._missed_ns[peer] = max(missed_ns, self._missed_ns.get(peer, 0))
            self._unreported.add(peer)

    def flush(self) -> None:
        """Report the new gaps, unless a report has just been sent. Call this periodically."""
        if self._unreported and self._timer is None:
            self._report_gaps()

    def _report_gaps(self) -> None:
        self._timer = None
        if self._unreported:
            self._timer = asyncio.get_running_loop().call_later(REPORT_INTERVAL_S, self._report_gaps)
        while self._unreported:
            self.report(self._unreported.pop())

    def report(self, peer: str) -> None:
        """Tell a peer what it should have received. Call this whenever its link has come up or gone down."""
        missed_ns = self._missed_ns.get(peer, 0)
        sent = self._published - self._dropped[peer]
        frame = encode_gap_report(GapReport(boot_time_ns(), missed_ns, self._published_ns, sent, self._node_id, peer))
        needs_detour = missed_ns and not self._links.is_responsive(peer)
        for receiver in self._requests.linked:
            if receiver == peer or needs_detour:
                self._send(receiver, frame)

    def _send(self, peer: str, frame: bytes) -> None:
        self._links.send(peer, frame)
        self._wake()

    # -- as the receiver ---------------------------------------------------------------------------------------------

    def receive_report(self, sender: str, body: bytes) -> None:
        """Handle a report, or pass it on to its target. Raise ValueError if it is invalid."""
        report = decode_gap_report(body)
        is_direct = report.origin == sender
        if report.target != self._node_id:
            if is_direct and self._requests.has_link(report.target):
                self._send(report.target, encode_gap_report(report))
            return
        if report.missed_ns and report.missed_ns != self._handled_ns.get(report.origin):
            self._handled_ns[report.origin] = report.missed_ns
            reason = f"{report.origin} could not pass on a message, or left them out of a PUBSUB reply"
            self._on_gap(reason, report.now_ns - report.missed_ns)
        if is_direct and report.sent != self.received[sender]:
            self.received[sender] = report.sent
            if report.sent:     # otherwise the sender has restarted
                self._on_gap(f"the link from {sender} has lost messages", report.now_ns - report.published_ns)
