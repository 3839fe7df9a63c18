"""The links to the other nodes: one to each peer, which this node dials, and dials again when it breaks.

A link is one-way: this node's frames travel on what it dialled, the peer's on what the peer dialled. So two nodes that
dial each other at once need no tie-break, and a link's state has one owner. A link may lose everything it holds when it
breaks; Raft expects no more of it. Whom to reach, and where, changes with the members.

A link is two connections. The second one carries Raft's urgent messages (`raft.messages.URGENT`), so that a heartbeat
never waits behind megabytes of entries, in no buffer of either machine. The link is up as soon as the first connection
is, and down as soon as one of them breaks. A peer of a release that knows no second connection refuses it, and gets
everything on the first.

A link begins in the newest version of the protocol that this node speaks; the peer takes the newest that both know. One
that knows no ranges of versions refuses that HELLO, and is dialled again in version 1.

Each link is pinged once a second, on the connection of the heartbeats: how long the answer takes is what a heartbeat
has to wait. Only the metrics use this.
"""

from __future__ import annotations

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
from fastkv._core.frontend.frames import FrameReader, FrameTooLarge, encode_frame
from fastkv.net.resolver import Resolver
from fastkv.net.tls import NodeTls
from fastkv.node import Addresses
from fastkv.raft.messages import URGENT
from fastkv.server.dialer import Dialer
from fastkv.version import OLDEST_PROTOCOL_VERSION
from fastkv.wire.client import PEER_ROLE, URGENT_PEER_ROLE, HelloReply, decode_hello_reply, encode_hello_body

log = logging.getLogger(__name__)

MIN_BACKOFF_S = 0.02
MAX_BACKOFF_S = 0.5
USER_TIMEOUT_MS = 3000
"""The kernel gives up a link whose bytes are not acknowledged for this long: a cable cut sends no FIN."""
RESPONSE_LIMIT_BYTES = 65536
COPIED_BYTES: Final = 65536
"""Frames that are shorter all together are copied into one, which costs less than to hand over each."""
BURST_BYTES = 128 << 20
"""By how much the frames of one flush may exceed the output limit. Short forwarded writes can have long results."""
OFFERED_BYTES = 4 << 20
"""So much may wait for a peer for it to get what may be lost."""
PING_INTERVAL_S = 1.0
_PING = encode_frame(Opcode.PING, 0, 0, 0, b"")
_OPCODE_AT: Final = 4
_RAFT: Final = int(Opcode.RAFT)
_KIND_AT: Final = len(_PING)
"""Where a RAFT frame has its message's kind: the first byte behind the header."""


def is_urgent(frame: bytes) -> bool:
    """Whether a frame may overtake the others, and must not wait behind them."""
    return frame[_OPCODE_AT] == _RAFT and frame[_KIND_AT] in URGENT


class PeerLink(asyncio.Protocol):
    """A connection to a peer: the first one of a link, which stands for the link, or the second one.

    It is `ready` once the peer has accepted HELLO, and `on_answer` has accepted the peer.
    """

    def __init__(self, hello: bytes, on_answer: Callable[[PeerLink, HelloReply], bool]) -> None:
        self.ready = False
        self.accepted = False
        self.refusal: tuple[int, str] | None = None
        """The status and the text with which the peer turned us away."""
        self.version = 0
        """The version of the protocol that the peer has chosen."""
        self.remote_address = ""
        """Where the connection goes: an address and a port."""
        self.secured: ssl.SSLObject | None = None
        """What encrypts the connection; None in clear text."""
        self.urgent = self
        """The connection that carries the urgent frames: this one until there is a second."""
        self._hello = hello
        self._on_answer = on_answer
        self._reader = FrameReader(RESPONSE_LIMIT_BYTES)
        self._transport: asyncio.Transport | None = None
        self._pending: list[bytes] = []
        self.pending_bytes = 0
        """The length of the frames that wait for the next flush."""
        self._offered_bytes = 0
        self._pinged: float | None = None
        self._round_trip_s: float | None = None
        loop = asyncio.get_running_loop()
        self.answered: asyncio.Future[bool] = loop.create_future()
        """Done once the connection is ready (True), or when it never will be (False)."""
        self.closed: asyncio.Future[None] = loop.create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)      # uvloop's are no subclass of asyncio's
        peer = transport.get_extra_info("peername")
        if peer is None:        # the peer has already reset the connection
            self.abort()
            return
        host, port = peer[:2]
        self.remote_address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        self.secured = transport.get_extra_info("ssl_object")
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
        """Queue a frame for the next flush. Returns whether it is the first one since the last flush."""
        self._pending.append(frame)
        self.pending_bytes += len(frame)
        return len(self._pending) == 1

    def has_capacity(self, offered_bytes: int) -> bool:
        """Whether there is room for so much more, without which the peer can do: consensus goes first."""
        assert self._transport is not None, "called only on a ready link"
        self._offered_bytes += offered_bytes
        return self._offered_bytes + self._transport.get_write_buffer_size() <= OFFERED_BYTES

    def flush(self, limit_bytes: int) -> None:
        """Write what is queued. If more than `limit_bytes` pile up, the peer hangs, and the link is dropped."""
        self._offered_bytes = self.pending_bytes = 0
        pending = self._pending
        transport = self._transport
        if not pending or transport is None:
            return
        if transport.get_write_buffer_size() > limit_bytes:
            self.abort()
            return
        if len(pending) == 1:
            transport.write(pending[0])
        elif sum(map(len, pending)) < COPIED_BYTES:
            transport.write(b"".join(pending))
        else:
            transport.writelines(pending)
        self._pending = []

    def ping(self) -> None:
        """Begin to measure a round trip, unless one is under way."""
        if self.ready and self._pinged is None and self._transport is not None:
            self._pinged = time.monotonic()
            self._transport.write(_PING)

    @property
    def round_trip_s(self) -> float | None:
        """The latest round trip or, if that is longer, the time since the ping under way began. None before any."""
        waited = 0.0 if self._pinged is None else time.monotonic() - self._pinged
        return self._round_trip_s if self._round_trip_s is None else max(self._round_trip_s, waited)

    def join(self, second: PeerLink) -> None:
        """Let `second` carry the urgent frames. If either connection ends, so does the other."""
        self.urgent = second
        second.closed.add_done_callback(lambda _: self.abort())

    def abort(self) -> None:
        """Drop the connection at once."""
        self.ready = False
        if self._transport is not None:
            self._transport.abort()


class _Peer:
    """A peer that this node has to reach."""

    def __init__(self, addresses: tuple[str, ...]) -> None:
        self.addresses = addresses
        self.connected_address = ""
        """Where the link goes."""
        self.tried: tuple[str, ...] = ()
        """The addresses that were tried when that one was found."""
        self.version = 0
        """The version to dial with after the peer has refused the newest; else 0."""
        self.nudge = asyncio.Event()
        self.link: PeerLink | None = None
        self.task: asyncio.Task[None] | None = None


class PeerLinks:
    """The node's transport over TCP: keeps a link to each peer up, and tells when one comes or goes.

    `on_linked(peer, disk)` says whether whoever answered is the peer; `on_refused(peer, status, text)` is told why a
    peer does not let this node in. A node that does not speak `cluster_version()` gets no link.
    """

    def __init__(
        self,
        node_id: str,
        cluster: str,
        *,
        disk: int,
        address: str,
        restored: str = "",
        protocol_version: int,
        output_limit_bytes: int,
        on_linked: Callable[[str, int], bool],
        on_lost: Callable[[str], None],
        on_refused: Callable[[str, int, str], None],
        cluster_version: Callable[[], int] = lambda: OLDEST_PROTOCOL_VERSION,
        names: Resolver | None = None,
        encryption: NodeTls | None = None,
    ) -> None:
        self._newest = protocol_version

        def hello(role: int, version: int) -> bytes:
            body = encode_hello_body(
                role, node_id, cluster, disk=disk, address=address, restored=restored, version=version
            )
            return encode_frame(Opcode.HELLO, 0, 0, 0, body)

        self._hello = hello
        self._output_limit_bytes = output_limit_bytes
        self._on_linked = on_linked
        self._on_lost = on_lost
        self._on_refused = on_refused
        self._cluster_version = cluster_version
        self._dialer = Dialer(names, encryption)
        self._encryption = encryption
        self._peers: dict[str, _Peer] = {}
        self._dirty: list[PeerLink] = []
        self._ending: set[asyncio.Task[None]] = set()
        self._started = False
        self._ping_timer: asyncio.TimerHandle | None = None
        # This only spreads the attempts to reconnect. No decision of consensus depends on it.
        self._jitter = random.Random()

    def start(self) -> None:
        """Begin to dial every peer."""
        self._started = True
        for name, peer in self._peers.items():
            self._start_peer(name, peer)
        self._ping()

    def set_peers(self, addresses: Addresses) -> None:
        """Set the peers to reach, each at one of its addresses."""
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
        """Queue a frame for a peer; False when there is no link to it."""
        peer = self._peers.get(node_id)
        link = peer.link if peer is not None else None
        if link is None or not link.ready:
            return False
        if is_urgent(frame):
            link = link.urgent
        if link.pending_bytes > self._output_limit_bytes + BURST_BYTES:
            link.abort()
            return False
        if link.queue(frame):
            self._dirty.append(link)
        return True

    def offer(self, frame: bytes) -> None:
        """Queue a frame for each peer that keeps up with what it is sent. For others it is lost."""
        for peer in self._peers.values():
            link = peer.link
            if link is not None and link.ready and link.has_capacity(len(frame)) and link.queue(frame):
                self._dirty.append(link)

    def flush(self) -> None:
        """Send what is queued, with one write for each connection."""
        if self._dirty:
            dirty, self._dirty = self._dirty, []
            for link in dirty:
                link.flush(self._output_limit_bytes)

    def nudge(self, node_id: str) -> None:
        """The peer has just dialled us, so it is there: dial it now rather than after the backoff."""
        peer = self._peers.get(node_id)
        if peer is not None:
            peer.nudge.set()

    def linked(self, node_id: str) -> bool:
        """Whether frames to this peer would be sent."""
        peer = self._peers.get(node_id)
        return peer is not None and peer.link is not None and peer.link.ready

    @property
    def reached(self) -> dict[str, str]:
        """The address at which each linked peer was found.

        A peer whose addresses have changed since then is left out, because nobody knows whether it is still there.
        """
        linked = {name: peer for name, peer in self._peers.items() if peer.link is not None and peer.link.ready}
        return {name: peer.connected_address for name, peer in linked.items() if peer.tried == peer.addresses}

    @property
    def missing(self) -> Addresses:
        """The peers without a link, and the addresses at which this node looks for them."""
        return {name: peer.addresses for name, peer in self._peers.items() if not self.linked(name)}

    @property
    def round_trips_s(self) -> dict[str, float]:
        """The latest round trip to each peer that a link is up to, in seconds."""
        up = {name: peer.link.urgent for name, peer in self._peers.items() if peer.link and peer.link.ready}
        measured = {name: connection.round_trip_s for name, connection in up.items()}
        return {name: seconds for name, seconds in measured.items() if seconds is not None}

    def _ping(self) -> None:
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
            if link is not None:
                peer.link = link
                if await link.answered:
                    await self._open_urgent_connection(name, link)
                await link.closed
                peer.link = None
                if self._downgrade_version(peer, link):
                    continue
                if link.accepted:
                    backoff = MIN_BACKOFF_S
                    log.info("link to %s lost", name)
                if link.refusal is not None:
                    status, text = link.refusal
                    if text != last_logged:
                        last_logged = text
                        log.error("peer %s refused the connection: %s", name, text)
                    self._on_refused(name, status, text)
                self._on_lost(name)
            await self._pause(peer, backoff * (0.5 + self._jitter.random()))
            backoff = min(backoff * 2, MAX_BACKOFF_S)

    def _downgrade_version(self, peer: _Peer, link: PeerLink) -> bool:
        """Whether to dial again, in an older version: the peer may be of a release that knows no other."""
        refused = link.refusal is not None and link.refusal[0] == Status.UNSUPPORTED_VERSION
        again = refused and not peer.version and self._newest > OLDEST_PROTOCOL_VERSION
        peer.version = OLDEST_PROTOCOL_VERSION if again else 0
        return again

    async def _dial(self, name: str, peer: _Peer) -> PeerLink | None:
        addresses = candidates = peer.addresses
        if peer.tried == candidates:
            # The last address comes first: any other node that gets a HELLO gives up the link that it had from this
            # node.
            addresses = tuple(sorted(addresses, key=lambda address: address != peer.connected_address))

        def answered(address: str, link: PeerLink, reply: HelloReply) -> bool:
            if reply.version < self._cluster_version():
                log.warning("peer %s supports protocol version %d, older than the cluster's", name, reply.version)
                return False
            if not self._has_certificate(link, name):
                log.error("peer %s at %s presented no certificate for that node ID", name, address)
                return False
            if reply.node_id != name or not self._on_linked(name, reply.disk):
                log.warning("node %s at %s is not the expected cluster member", reply.node_id, address)
                return False
            peer.link = link        # what the node says now already goes there
            peer.connected_address, peer.tried = address, candidates
            log.info("link to %s up", name)
            return True

        hello = self._hello(PEER_ROLE, peer.version or self._newest)
        try:
            return await self._dialer.connect(addresses, lambda address: PeerLink(hello, partial(answered, address)))
        except OSError as error:
            log.debug("cannot reach %s at %s: %s", name, ", ".join(addresses) or "no address", error)
            return None

    def _has_certificate(self, link: PeerLink, name: str) -> bool:
        return self._encryption is None or self._encryption.is_node(link.secured, name)

    async def _open_urgent_connection(self, name: str, link: PeerLink) -> None:
        """Give a link its second connection, to the same address. If the peer refuses it, the link keeps to one."""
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
        elif second.refusal is None:
            link.abort()

    async def _pause(self, peer: _Peer, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await peer.nudge.wait()
        peer.nudge.clear()
