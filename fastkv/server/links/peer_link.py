"""The links to other nodes: this node dials one link to each peer, and reconnects when it breaks.

A link is one-way: each node sends on the link that it dialled. So two nodes that dial each other concurrently need no
tie-break, and a link's state has one owner. A link may lose all buffered frames when it breaks, which Raft tolerates.
The peers and their addresses change with the membership.

A link has two connections. The second carries Raft's urgent messages (`raft.messages.URGENT`) and the statuses, so that
they never queue behind megabytes of entries in any buffer of either machine. The link is up once the first connection
is up, and down once either breaks. `busy_signal` adds a third connection, on which the link does not depend.

A link starts with the newest protocol version that this node supports, and the peer selects the newest common version.

Each link is pinged once a second on the heartbeat connection, so the round-trip time is the delay that a heartbeat
sees. Raft does not use it. Commands about Redis clients skip a peer whose ping is overdue.
"""

import asyncio
import contextlib
import logging
import random
import socket
import ssl
import time
from collections.abc import Callable
from functools import partial
from typing import Final, cast

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.base_connection import send_directly
from fastkv._core.frontend.frames import FrameReader, FrameTooLarge, encode_frame
from fastkv.model.capabilities import Capabilities, capabilities_of
from fastkv.net.resolver import Resolver
from fastkv.net.tls import NodeTls
from fastkv.node import Addresses
from fastkv.raft.messages import URGENT
from fastkv.server.links.busy_signal import BusySignal
from fastkv.server.links.dialer import Dialer, TlsError
from fastkv.service.cluster.peer_requests import LinkState
from fastkv.service.reports.request_metrics import REQUEST_BOUNDS_S, Distribution
from fastkv.version import OLDEST_PROTOCOL_VERSION
from fastkv.wire.client import PEER_ROLE, URGENT_PEER_ROLE, HelloReply, decode_hello_reply, encode_hello_body
from fastkv.wire.introduction import Introduction

log = logging.getLogger(__name__)

MIN_BACKOFF_S = 0.02
MAX_BACKOFF_S = 0.5
USER_TIMEOUT_MS = 3000
"""The kernel closes a link whose data is unacknowledged for this long, because a network partition sends no FIN."""
RESPONSE_LIMIT_BYTES = 65536
COPIED_BYTES: Final = 65536
"""Frames with a smaller total size are joined into one write, which is cheaper than passing each separately."""
BURST_BYTES: Final = 128 << 20
"""By how much the frames of one flush may exceed the output limit. Short forwarded writes can have long results."""
OFFERED_BYTES = 4 << 20
"""Best-effort frames are dropped while more than this is queued for a peer, except in a burst."""
BURST_SHARE = 8
"""The share of the largest frame that a burst may take. The messages of a transaction cannot wait for each other."""
BACKPRESSURE_S = 1.0
"""How long publishers wait for a peer that has half of OFFERED_BYTES queued, before it counts as stuck."""
PING_INTERVAL_S = 1.0
PING_OVERDUE_S = 1.0
_PING = encode_frame(Opcode.PING, 0, 0, 0, b"")
_send_directly: Final = send_directly       # mypyc looks up other globals by name
_OPCODE_AT: Final = 4
_RAFT: Final = int(Opcode.RAFT)
_PEER_STATUS: Final = int(Opcode.PEER_STATUS)
_URGENT_BITS: Final = sum(1 << kind for kind in URGENT)
_KIND_AT: Final = len(_PING)
"""The offset of the message kind in a RAFT frame: the first byte after the header."""


def is_urgent(frame: bytes) -> bool:
    """Return whether a frame may overtake other frames and must not queue behind them."""
    opcode = frame[_OPCODE_AT]
    return _URGENT_BITS >> frame[_KIND_AT] & 1 == 1 if opcode == _RAFT else opcode == _PEER_STATUS


class PeerLink(asyncio.Protocol):
    """A connection to a peer: either the main connection, which represents the link, or the urgent one.

    It is `ready` once the peer has accepted the HELLO and `on_answer` has accepted the peer.
    """

    def __init__(self, hello: bytes, on_answer: Callable[[PeerLink, HelloReply], bool]) -> None:
        self.ready = False
        self.accepted = False
        self.refusal: tuple[int, str] | None = None
        """The status and message with which the peer rejected the connection."""
        self.version = 0
        """The protocol version that the peer selected."""
        self.remote_address = ""
        """The peer's IP address and port."""
        self.secured: ssl.SSLObject | None = None
        """The TLS state, or None for a plaintext connection."""
        self.aborted = False
        """Whether this node closed the connection."""
        self.urgent = self
        """The connection for urgent frames: this one, until a second is attached."""
        self._created_ms = time.time_ns() // 1_000_000
        self._hello = hello
        self._on_answer = on_answer
        self._reader = FrameReader(RESPONSE_LIMIT_BYTES)
        self._transport: asyncio.Transport | None = None
        self._fd = -1
        self._is_drained = False
        """Whether the transport is known to have nothing queued."""
        self._pending: list[bytes] = []
        self.pending_bytes = 0
        """The size of the frames queued for the next flush."""
        self._offered_bytes = 0
        self._pinged: float | None = None
        self._round_trip_s: float | None = None
        loop = asyncio.get_running_loop()
        self.answered: asyncio.Future[bool] = loop.create_future()
        """Resolves to True once the connection is ready, or to False when it never will be."""
        self.closed: asyncio.Future[None] = loop.create_future()
        self._backlog_since: float | None = None
        self._dropping = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)      # uvloop's transports do not subclass asyncio's
        peer = transport.get_extra_info("peername")
        if peer is None:        # the peer has already reset the connection
            self.abort()
            return
        host, port = peer[:2]
        self.remote_address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        self.secured = transport.get_extra_info("ssl_object")
        self._fd = transport.get_extra_info("socket").fileno()
        transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, USER_TIMEOUT_MS)
        self._transport.write(self._hello)

    def data_received(self, data: bytes) -> None:
        try:
            for opcode, _, code, _, body in self._reader.feed(data):
                self._handle_frame(opcode, code, body)
        except (FrameTooLarge, ValueError):
            self.abort()

    def _handle_frame(self, opcode: int, code: int, body: bytes) -> None:
        if opcode == Opcode.HELLO and code == Status.OK:
            reply = decode_hello_reply(body, PEER_ROLE)
            self.version = reply.version
            self.ready = self.accepted = self._on_answer(self, reply)
            if not self.ready:
                self.abort()
            elif not self.answered.done():
                self.answered.set_result(True)
        elif opcode == Opcode.PING and self._pinged is not None:
            self._round_trip_s, self._pinged = time.monotonic() - self._pinged, None
        else:
            self.refusal = code, body.decode(errors="replace") or f"status {code}"
            self.abort()

    def connection_lost(self, error: Exception | None) -> None:
        self.ready = False
        self._transport = None
        self._pending.clear()
        if not self.answered.done():
            self.answered.set_result(False)
        if not self.closed.done():
            self.closed.set_result(None)

    def queue(self, frame: bytes) -> bool:
        """Queue a frame for the next flush. Return whether it is the first since the last flush."""
        self._pending.append(frame)
        self.pending_bytes += len(frame)
        return len(self._pending) == 1

    @property
    def state(self) -> LinkState:
        """Its creation time and its backlog."""
        assert self._transport is not None, "called only on a ready link"
        return LinkState(self._created_ms, self.pending_bytes + self._transport.get_write_buffer_size())

    def has_capacity(self, offered_bytes: int, limit_bytes: int) -> bool:
        """Return whether a best-effort frame fits, and count it if so. Raft traffic has priority.

        Unless there is a backlog that publishers wait for, a frame may be as large as `limit_bytes`.
        """
        assert self._transport is not None, "called only on a ready link"
        queued_bytes = self._offered_bytes + self._transport.get_write_buffer_size()
        has_backlog = queued_bytes > OFFERED_BYTES // 2
        if not has_backlog:
            self._backlog_since = None
        is_burst = has_backlog and self.is_draining()
        capacity_bytes = max(OFFERED_BYTES, limit_bytes // BURST_SHARE) if is_burst else OFFERED_BYTES
        if queued_bytes + offered_bytes <= capacity_bytes or (not has_backlog and offered_bytes <= limit_bytes):
            self._offered_bytes += offered_bytes
            self._dropping = self._dropping and has_backlog
            return True
        if not self._dropping:
            self._dropping = True
            reason = "its link is congested" if has_backlog else "a message exceeds half of limits.peer_frame_bytes"
            log.warning("dropping pub/sub messages for the peer at %s: %s", self.remote_address, reason)
        return False

    def is_draining(self) -> bool:
        """Return whether senders of best-effort frames should wait, because a backlog has recently built up."""
        queued_bytes = 0 if self._transport is None else self._offered_bytes + self._transport.get_write_buffer_size()
        if queued_bytes <= OFFERED_BYTES // 2:
            self._backlog_since = None
            return False
        if self._backlog_since is None:
            self._backlog_since = time.monotonic()
        return time.monotonic() - self._backlog_since < BACKPRESSURE_S

    def flush(self, limit_bytes: int) -> None:
        """Write the queued frames. If more than `limit_bytes` are still unsent, drop the link: the peer is stuck."""
        pending, nbytes, transport = self._pending, self.pending_bytes, self._transport
        self._offered_bytes = self.pending_bytes = 0
        if not pending or transport is None:
            return
        unsent_bytes, self._is_drained = 0 if self._is_drained else transport.get_write_buffer_size(), False
        if unsent_bytes > limit_bytes:
            self.abort()
        elif nbytes >= COPIED_BYTES:
            transport.writelines(pending)
        elif unsent_bytes or self.secured is not None:
            transport.write(b"".join(pending))
        else:
            data = pending[0] if len(pending) == 1 else b"".join(pending)
            self._is_drained = _send_directly(transport, self._fd, data)
        self._pending = []

    def ping(self) -> None:
        """Start a round-trip measurement, unless one is in progress."""
        if self.ready and self._pinged is None and self._transport is not None:
            self._pinged, self._is_drained = time.monotonic(), False
            self._transport.write(_PING)

    @property
    def round_trip_s(self) -> float | None:
        """The latest round-trip time, or the age of the ping in flight if longer. None before the first reply."""
        waited = 0.0 if self._pinged is None else time.monotonic() - self._pinged
        return self._round_trip_s if self._round_trip_s is None else max(self._round_trip_s, waited)

    @property
    def is_ping_overdue(self) -> bool:
        """Whether the ping in flight has waited so long that the peer is probably paused or cut off."""
        return self._pinged is not None and time.monotonic() - self._pinged > PING_OVERDUE_S

    def join(self, second: PeerLink) -> None:
        """Send urgent frames on `second`. If either connection closes, so does the other."""
        self.urgent = second
        second.closed.add_done_callback(lambda _: self.abort())

    def abort(self) -> None:
        """Close the connection immediately."""
        self.ready = False
        if self._transport is not None:
            self.aborted = True
            self._transport.abort()


class PeerTraffic:
    """Counts what this node has sent to one peer."""

    def __init__(self) -> None:
        self.sent_bytes = self.failures = 0
        self.round_trips = Distribution(REQUEST_BOUNDS_S)


class _Peer:
    """The connection state for one peer."""

    def __init__(self, addresses: tuple[str, ...]) -> None:
        self.addresses = addresses
        self.connected_address = ""
        """The address of the current link."""
        self.tried: tuple[str, ...] = ()
        """The candidate addresses at the time that the link was established."""
        self.tls_problem = ""
        """Why TLS prevented the latest attempt to connect; empty if it did not."""
        self.traffic = PeerTraffic()
        self.nudge = asyncio.Event()
        self.link: PeerLink | None = None
        self.task: asyncio.Task[None] | None = None


class PeerLinks:
    """The node's TCP transport. Maintains a link to each peer and reports when links go up or down.

    `on_linked(peer, disk)` returns whether the responding node is the expected peer. `on_refused(peer, status, text)`
    reports why a peer rejected this node. `on_down(peer)` reports each attempt that was refused or closed without a
    response, unlike those to a paused or cut-off peer. A peer that supports neither `cluster_version()` nor a
    later version, or only versions that this release lacks, gets no link; `on_outdated(peer, version)` reports it.
    With `busy_interval_ms`, the peers receive BUSY unless `reset_busy_timers` is called at that interval.
    """

    def __init__(
        self,
        node_id: str,
        cluster: str,
        *,
        disk: int,
        address: str,
        restored: str = "",
        introduce: Callable[[str], Introduction | None] = lambda peer: None,
        protocol_version: int,
        output_limit_bytes: int,
        on_linked: Callable[[str, int], bool],
        on_lost: Callable[[str], None],
        on_refused: Callable[[str, int, str], None],
        on_down: Callable[[str], None] = lambda peer: None,
        on_outdated: Callable[[str, int], None] = lambda peer, version: None,
        cluster_version: Callable[[], int] = lambda: OLDEST_PROTOCOL_VERSION,
        names: Resolver | None = None,
        encryption: NodeTls | None = None,
        busy_interval_ms: int = 0,
    ) -> None:
        self._newest = protocol_version

        def hello(role: int, version: int, peer: str = "") -> bytes:
            body = encode_hello_body(
                role, node_id, cluster, disk=disk, address=address, restored=restored, version=version,
                introduction=introduce(peer) if peer else None,
            )  # fmt: skip
            return encode_frame(Opcode.HELLO, 0, 0, 0, body)

        self._hello = hello
        self._output_limit_bytes = output_limit_bytes
        self._on_linked = on_linked
        self._on_lost = on_lost
        self._on_refused = on_refused
        self._on_down = on_down
        self._on_outdated = on_outdated
        self._cluster_version = cluster_version
        self._dialer = Dialer(names, encryption)
        self._encryption = encryption
        self._peers: dict[str, _Peer] = {}
        self._busy_interval_ms = busy_interval_ms
        self._busy_signals: set[BusySignal] = set()
        self._dirty: list[PeerLink] = []
        self._ending: set[asyncio.Task[None]] = set()
        self._started = False
        self._started_at = 0.0
        self._untried: set[str] = set()
        """The peers whose first attempt to link since `start` has not ended."""
        self.remote_peers: set[str] = set()
        """The peers in other sites. No publisher waits for them."""
        self._ping_timer: asyncio.TimerHandle | None = None
        # Used only to spread reconnection attempts. No Raft decision depends on it.
        self._jitter = random.Random()

    def start(self) -> None:
        """Start dialling every peer."""
        self._started = True
        self._started_at = time.monotonic()
        self._untried = set(self._peers)
        for name, peer in self._peers.items():
            self._start_peer(name, peer)
        self._ping()

    def set_peers(self, addresses: Addresses) -> None:
        """Set the peers and their candidate addresses."""
        for name in [name for name in self._peers if name not in addresses]:
            self._stop_peer(self._peers.pop(name))
        for name, candidates in addresses.items():
            peer = self._peers.get(name)
            if peer is None:
                peer = self._peers[name] = _Peer(candidates)
                if self._started:
                    self._start_peer(name, peer)
            elif peer.addresses != candidates:
                peer.addresses = candidates
                if peer.link is not None and peer.connected_address not in candidates:
                    peer.link.abort()
                peer.nudge.set()

    async def close(self) -> None:
        """Drop every link and stop dialling."""
        if self._ping_timer is not None:
            self._ping_timer.cancel()
        self.set_peers({})
        await asyncio.gather(*self._ending, return_exceptions=True)

    def send(self, node_id: str, frame: bytes) -> bool:
        """Queue a frame for a peer. Return False if there is no link to it."""
        peer = self._peers.get(node_id)
        if peer is None:
            return False
        if (link := peer.link) is None or not link.ready:
            peer.traffic.failures += 1
            return False
        peer.traffic.sent_bytes += len(frame)
        if is_urgent(frame):
            link = link.urgent
        if link.pending_bytes > self._output_limit_bytes + BURST_BYTES:
            link.abort()
            return False
        if link.queue(frame):
            self._dirty.append(link)
        return True

    def offer(self, frame: bytes) -> list[str]:
        """Queue a PUBLISH frame for every peer. Return those that do not get it: the unlinked and the congested."""
        limit_bytes = self._output_limit_bytes // 2     # a larger frame could make `flush` or the peer drop the link
        skipped = []
        for name, peer in self._peers.items():
            link = peer.link
            if link is None or not link.ready or not link.has_capacity(len(frame), limit_bytes):
                skipped.append(name)
            elif link.queue(frame):
                self._dirty.append(link)
        return skipped

    def is_draining(self) -> bool:
        """Return whether to wait before the next `offer`, for a burst to drain or for the first attempts to link."""
        if not self._started:       # the ports are open already
            return True
        if self._untried and time.monotonic() - self._started_at < BACKPRESSURE_S:
            return True
        near = [peer.link for name, peer in self._peers.items() if name not in self.remote_peers]
        return sum(link.is_draining() for link in near if link is not None) > 0

    def flush(self) -> None:
        """Send the queued frames, with one write per connection."""
        for link in self._dirty:
            link.flush(self._output_limit_bytes)
        if self._dirty:
            self._dirty.clear()

    def reset_busy_timers(self) -> None:
        """Report that the event loop is running."""
        for signal in self._busy_signals:
            signal.reset()

    def nudge(self, node_id: str) -> None:
        """Dial a peer without waiting for the backoff, because it has just connected to this node."""
        peer = self._peers.get(node_id)
        if peer is not None:
            peer.nudge.set()

    def linked(self, node_id: str) -> bool:
        """Return whether the link to this peer is up."""
        peer = self._peers.get(node_id)
        return peer is not None and peer.link is not None and peer.link.ready

    def link_capabilities(self) -> dict[str, Capabilities]:
        """Return the peers whose link is up, each with the capabilities of the version negotiated for it."""
        links = [(name, peer.link) for name, peer in self._peers.items()]
        return {name: capabilities_of(link.version) for name, link in links if link is not None and link.ready}

    def is_responsive(self, node_id: str) -> bool:
        """Return whether the link to this peer is up, and its ping is not overdue."""
        peer = self._peers.get(node_id)
        link = peer.link if peer is not None else None
        return link is not None and link.ready and not link.urgent.is_ping_overdue

    def states(self) -> dict[str, LinkState]:
        """Return the state of each link that is up."""
        return {name: peer.link.state for name, peer in self._peers.items() if peer.link and peer.link.ready}

    @property
    def reached(self) -> dict[str, str]:
        """The address of each linked peer.

        A peer whose candidate addresses have changed since it was linked is omitted, because it may have moved.
        """
        linked = {name: peer for name, peer in self._peers.items() if peer.link is not None and peer.link.ready}
        return {name: peer.connected_address for name, peer in linked.items() if peer.tried == peer.addresses}

    @property
    def missing(self) -> Addresses:
        """The peers without a link, and the addresses that this node is trying."""
        return {name: peer.addresses for name, peer in self._peers.items() if not self.linked(name)}

    @property
    def tls_problems(self) -> dict[str, str]:
        """The reason for each peer that is reachable, but has no link because of TLS."""
        return {name: peer.tls_problem for name, peer in self._peers.items() if peer.tls_problem}

    @property
    def round_trips_s(self) -> dict[str, float]:
        """The latest round-trip time to each linked peer, in seconds."""
        up = {name: peer.link.urgent for name, peer in self._peers.items() if peer.link and peer.link.ready}
        measured = {name: connection.round_trip_s for name, connection in up.items()}
        return {name: seconds for name, seconds in measured.items() if seconds is not None}

    @property
    def traffic(self) -> dict[str, PeerTraffic]:
        """The counters of each peer."""
        return {name: peer.traffic for name, peer in self._peers.items()}

    def _ping(self) -> None:
        for name, seconds in self.round_trips_s.items():
            self._peers[name].traffic.round_trips.observe(seconds)
        for peer in self._peers.values():
            if peer.link is not None:
                peer.link.urgent.ping()
        self._ping_timer = asyncio.get_running_loop().call_later(PING_INTERVAL_S, self._ping)

    # -- one peer ----------------------------------------------------------------------------------------------------

    def _start_peer(self, name: str, peer: _Peer) -> None:
        peer.task = asyncio.get_running_loop().create_task(self._maintain_link(name, peer), name=f"link to {name}")

    def _stop_peer(self, peer: _Peer) -> None:
        if peer.task is not None:
            peer.task.cancel()
            self._ending.add(peer.task)
            peer.task.add_done_callback(self._ending.discard)
        if peer.link is not None:
            peer.link.abort()
            peer.link = None

    async def _maintain_link(self, name: str, peer: _Peer) -> None:
        backoff = MIN_BACKOFF_S
        last_logged = ""
        while True:
            link = await self._dial(name, peer)
            self._untried.discard(name)
            if link is not None:
                peer.link = link
                if await link.answered:
                    await self._open_urgent_connection(name, link)
                await link.closed
                peer.link = None
                if link.accepted:
                    backoff = MIN_BACKOFF_S
                    log.info("link to %s lost", name)
                if link.refusal is not None:
                    status, text = link.refusal
                    if text != last_logged and not peer.tls_problem:
                        last_logged = text
                        log.error("peer %s refused the connection: %s", name, text)
                    may_stop_node = status in (Status.REMOVED, Status.WRONG_DISK)
                    if not may_stop_node or self._has_certificate(link, name):
                        self._on_refused(name, status, text)
                self._on_lost(name)
            await self._pause(peer, backoff * (0.5 + self._jitter.random()))
            backoff = min(backoff * 2, MAX_BACKOFF_S)

    async def _dial(self, name: str, peer: _Peer) -> PeerLink | None:
        addresses = candidates = peer.addresses
        if peer.tried == candidates:
            # Try the last working address first: any other node that gets a HELLO drops its link from this node.
            addresses = tuple(sorted(addresses, key=lambda address: address != peer.connected_address))
        problem = ""

        def answered(address: str, link: PeerLink, reply: HelloReply) -> bool:
            nonlocal problem
            if self._encryption is not None and not self._has_certificate(link, name):
                if reply.node_id == name:
                    problem = f"{address}: {self._encryption.describe_rejection(link.secured, name)}"
                else:
                    log.warning("node %s at %s is not the expected cluster member", reply.node_id, address)
                return False
            if reply.node_id == name and reply.version < max(self._cluster_version(), OLDEST_PROTOCOL_VERSION):
                self._on_outdated(name, reply.version)
                return False
            if reply.node_id != name or not self._on_linked(name, reply.disk):
                log.warning("node %s at %s is not the expected cluster member", reply.node_id, address)
                return False
            peer.link = link        # the node can send on the link from now on
            peer.connected_address, peer.tried = address, candidates
            log.info("link to %s up", name)
            return True

        def create_link(address: str) -> PeerLink:
            return PeerLink(self._hello(PEER_ROLE, self._newest, name), partial(answered, address))

        try:
            link = await self._dialer.connect(addresses, create_link)
        except OSError as error:
            log.debug("cannot reach %s at %s: %s", name, ", ".join(addresses) or "no address", error)
            self._set_tls_problem(name, peer, str(error) if isinstance(error, TlsError) else "")
            if isinstance(error, ConnectionError):
                self._on_down(name)
            return None
        if not link.accepted and not link.aborted:      # a proxy accepts connections for a node that is down
            self._on_down(name)
        self._set_tls_problem(name, peer, "" if link.accepted else problem or self._tls_rejection(link))
        return link

    def _tls_rejection(self, link: PeerLink) -> str:
        """Return how a peer rejected this node's certificate; empty if the link failed for another reason."""
        if link.refusal is not None:
            if link.refusal[0] != Status.UNAUTHENTICATED:
                return ""
            if link.secured is None:
                return "it requires TLS: set tls.cert on this node, and a CA that verifies the peer's certificate"
            return f"it rejected this node: {link.refusal[1]}"
        if link.secured is not None and not link.aborted:
            # In TLS 1.3, the server verifies the client's certificate after the client has completed the handshake.
            return (
                "it closed the connection after the TLS handshake, probably because it cannot verify this node's "
                "certificate; its log has the reason"
            )
        return ""

    def _set_tls_problem(self, name: str, peer: _Peer, reason: str) -> None:
        problem = reason and f"TLS with {name} failed: {reason}"
        if problem and problem != peer.tls_problem:
            log.error("%s", problem)
        peer.tls_problem = problem

    def _has_certificate(self, link: PeerLink, name: str) -> bool:
        return self._encryption is None or self._encryption.is_node(link.secured, name)

    async def _open_urgent_connection(self, name: str, link: PeerLink) -> None:
        """Open a link's second connection to the same address. If that fails, close the link."""
        hello = self._hello(URGENT_PEER_ROLE, link.version)
        try:
            second = await self._dialer.connect(
                [link.remote_address],
                lambda _: PeerLink(
                    hello, lambda link, reply: reply.node_id == name and self._has_certificate(link, name)
                ),
            )
        except OSError as error:
            log.debug("cannot open the second connection to %s at %s: %s", name, link.remote_address, error)
            link.abort()
            return
        link.closed.add_done_callback(lambda _: second.abort())
        if second.ready:
            link.join(second)
            if self._busy_interval_ms:
                self._start_busy_signal(name, link, hello)
        else:
            link.abort()

    def _start_busy_signal(self, name: str, link: PeerLink, hello: bytes) -> None:
        encryption = None if link.secured is None else self._encryption
        try:
            signal = BusySignal(name, link.remote_address, hello, encryption, self._busy_interval_ms)
        except (OSError, RuntimeError) as error:        # no file descriptor or thread is available
            log.warning("cannot start sending BUSY to %s: %s", name, error)
            return
        self._busy_signals.add(signal)
        link.closed.add_done_callback(partial(self._stop_busy_signal, signal))

    def _stop_busy_signal(self, signal: BusySignal, closed: asyncio.Future[None]) -> None:
        self._busy_signals.discard(signal)
        signal.close()

    async def _pause(self, peer: _Peer, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await peer.nudge.wait()
        peer.nudge.clear()
