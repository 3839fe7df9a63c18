"""Requests about another node's Redis clients (docs/adr/0070), or for its history, its scripts or its scans' pages.

They bypass the log and the leader. A request is sent once. A peer is skipped if it has no link, or has stopped
answering pings.
"""

import asyncio
import logging
import math
import secrets
from collections.abc import Awaitable, Callable, Container, Coroutine
from typing import Any, NamedTuple, Protocol

from fastkv.model.capabilities import UNKNOWN, Capabilities
from fastkv.wire.peer_requests import PeerReply, PeerRequest, decode_request, encode_reply, encode_request

log = logging.getLogger(__name__)

WAIT_STEP_S = 0.25
WAIT_STEPS = 4
"""A reply is awaited in several steps, so that a stall of this node does not count against the peer."""
SMALL_REPLY_BYTES = 64 << 10
"""Such a reply does not wait for room on its link."""
BACKLOG_BYTES = 1 << 20
"""A larger reply waits while its link has more than this queued."""
BACKLOG_POLL_S = 0.005


class LinkState(NamedTuple):
    """A link that is up."""

    created_ms: int
    """When it was opened, in Unix time."""
    unsent_bytes: int


class Links(Protocol):
    """The links to the other nodes. Implemented by `server.links.peer_link.PeerLinks`, which documents the methods."""

    def send(self, node_id: str, frame: bytes) -> bool: ...
    def offer(self, frame: bytes) -> list[str]: ...
    def is_draining(self) -> bool: ...
    def link_capabilities(self) -> dict[str, Capabilities]: ...
    def is_responsive(self, node_id: str) -> bool: ...
    def states(self) -> dict[str, LinkState]: ...


class PeerRequests:
    """Sends this node's requests, and passes those of its peers to `handlers`. `wake` makes the links flush."""

    def __init__(self, links: Links, wake: Callable[[], object]) -> None:
        self._links = links
        self._wake = wake
        self.handlers: dict[type[PeerRequest], Callable[[str, Any], Awaitable[PeerReply]]] = {}
        """The handler of each type of request. It receives the sender's node ID and the request."""
        self.link_listeners: list[Callable[[str], None]] = []
        """Called after the link to a peer has come up or gone down."""
        self._last_id = secrets.randbits(62)       # a late reply to an earlier process must match nothing
        self._replies: dict[tuple[str, int], asyncio.Future[PeerReply]] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def linked(self) -> list[str]:
        """The peers that have a link."""
        return list(self._links.link_capabilities())

    @property
    def reachable(self) -> list[str]:
        """The linked peers that are responsive."""
        return [peer for peer in self.linked if self.is_responsive(peer)]

    def on_link_changed(self, peer: str) -> None:
        """Notify the `link_listeners`."""
        for listener in self.link_listeners:
            listener(peer)

    def has_link(self, peer: str) -> bool:
        """Return whether a peer has a link."""
        return peer in self._links.link_capabilities()

    def capabilities_of(self, peer: str) -> Capabilities:
        """Return the capabilities of the link to a peer; none if it is down."""
        return self._links.link_capabilities().get(peer, UNKNOWN)

    @property
    def link_states(self) -> dict[str, LinkState]:
        """The state of the link to each peer that has one."""
        return self._links.states()

    def is_responsive(self, peer: str) -> bool:
        """Return whether a peer has a link and answers pings."""
        return self._links.is_responsive(peer)

    async def ask(self, peer: str, request: PeerRequest, timeout_s: float | None = None) -> PeerReply | None:
        """Send a request to a linked peer. Return None if the link breaks, or after `timeout_s` (default: a second)."""
        timeout_s = timeout_s or WAIT_STEPS * WAIT_STEP_S
        self._last_id += 1
        key = (peer, self._last_id)
        if not self._send(peer, encode_request(self._last_id, request)):
            return None
        reply = self._replies[key] = asyncio.get_running_loop().create_future()
        try:
            for _ in range(math.ceil(timeout_s / WAIT_STEP_S)):
                await asyncio.wait([reply], timeout=WAIT_STEP_S)
                if reply.done() or peer not in self.linked:
                    break
        finally:
            del self._replies[key]
        return reply.result() if reply.done() else None

    async def ask_all(self, request: PeerRequest, skipped: Container[str] = ()) -> dict[str, PeerReply | None]:
        """Send a request to all other reachable peers, and return the result of `ask` for each."""
        peers = [peer for peer in self.reachable if peer not in skipped]
        return dict(zip(peers, await asyncio.gather(*(self.ask(peer, request) for peer in peers)), strict=True))

    async def wait_for_room(self, peer: str, reply_bytes: int) -> None:
        """Wait until a handler may return a reply of this size. A backlog would delay Raft, or even close the link."""
        if reply_bytes <= SMALL_REPLY_BYTES:
            return
        while self._unsent_bytes(peer) > BACKLOG_BYTES:     # noqa: ASYNC110 - a link has no event for this
            await asyncio.sleep(BACKLOG_POLL_S)

    def _unsent_bytes(self, peer: str) -> int:
        state = self.link_states.get(peer)
        return 0 if state is None else state.unsent_bytes

    def receive_request(self, peer: str, kind: int, request_id: int, body: bytes) -> None:
        """Handle a PEER_REQUEST frame. Raise ValueError if it is invalid."""
        self.spawn(self._answer(peer, request_id, decode_request(kind, body)))

    def receive_reply(self, peer: str, status: int, request_id: int, body: bytes) -> None:
        """Handle a PEER_REPLY frame."""
        reply = self._replies.get((peer, request_id))
        if reply is not None and not reply.done():
            reply.set_result(PeerReply(status, body))

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Run `work` in the background, and log its exception if it raises one."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._finish)
        return task

    def _finish(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("internal error in a request between nodes", exc_info=error)

    async def _answer(self, peer: str, request_id: int, request: PeerRequest) -> None:
        reply = await self.handlers[type(request)](peer, request)
        if peer in self.linked:
            self._send(peer, encode_reply(request_id, reply))

    def _send(self, peer: str, frame: bytes) -> bool:
        self._wake()
        return self._links.send(peer, frame)
