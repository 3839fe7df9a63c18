"""Forwards a scan request to the node that holds its cursor.

All pages of a scan come from one view, which one node holds. A load balancer may send the request for the next page to
another node. So a cursor names its node, and any other node fetches the page from there.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace

from fastkv._core.codes import Status
from fastkv._core.frontend.replies import status_message
from fastkv.errors import CursorExpired
from fastkv.kv.scan_views import Cursor
from fastkv.service.cluster.peer_requests import PeerRequests
from fastkv.service.requests.encoded import Deliver
from fastkv.wire.client import ScanRequest
from fastkv.wire.peer_requests import PeerReply, ReadPage

TIMEOUT_S = 5.0
MAX_PAGES_PER_PEER = 4
"""How many pages a node reads, or holds until the link has room, for one peer."""


def tag_cursor(node_id: str, cursor: bytes) -> bytes:
    """Return the cursor as clients see it: `u8 length | node id | cursor`. An empty cursor stays empty."""
    name = node_id.encode()
    return bytes([len(name)]) + name + cursor if cursor else b""


def split_cursor(cursor: bytes) -> tuple[str, bytes]:
    """Return the ID of the issuing node and its local cursor. Raise CursorExpired if the cursor is invalid."""
    name_end = 1 + int.from_bytes(cursor[:1])
    try:
        return cursor[1:name_end].decode(), cursor[name_end:]
    except UnicodeDecodeError:
        raise CursorExpired("invalid scan cursor for this cluster; restart the scan without it") from None


def remaining_scan(request: ScanRequest, cursor: bytes) -> ScanRequest | None:
    """Return a request for the rest of a scan that needs no view, or None if the local `cursor` is invalid."""
    try:
        _, revision, _, last = Cursor.decode(cursor)
    except CursorExpired:
        return None
    if last < request.start or (request.end and last >= request.end):
        return None
    rest = replace(request, cursor=b"", revision=revision)
    return replace(rest, end=last) if request.reverse else replace(rest, start=last + b"\0")


class ScanForwarder:
    """Fetches pages from the peers, and answers their requests with `scan(body, deliver, db)`."""

    def __init__(self, peers: PeerRequests, scan: Callable[[bytes, Deliver, int], None]) -> None:
        self._peers = peers
        self._scan = scan
        self._fetches: set[asyncio.Task[None]] = set()
        """Their clients must get a response before the node stops."""
        self._slots: dict[str, asyncio.Semaphore] = defaultdict(lambda: asyncio.Semaphore(MAX_PAGES_PER_PEER))
        peers.handlers[ReadPage] = self._serve

    def fetch(self, node_id: str, request: ReadPage, deliver: Deliver) -> None:
        """Forward a SCAN request to the node that started the scan, and deliver its response."""
        task = self._peers.spawn(self._fetch(node_id, request, deliver))
        self._fetches.add(task)
        task.add_done_callback(self._fetches.discard)

    async def _fetch(self, node_id: str, request: ReadPage, deliver: Deliver) -> None:
        try:
            reply = await self._peers.ask(node_id, request, TIMEOUT_S)
        except asyncio.CancelledError:
            deliver(Status.SHUTTING_DOWN, 0, 0, b"the node is shutting down")
            raise
        if reply is None:
            text = f"cannot reach {node_id}, which holds the view of this scan; restart the scan"
            reply = PeerReply(Status.CURSOR_EXPIRED, text.encode())
        deliver(reply.status, 0, 0, reply.body)

    async def _serve(self, peer: str, request: ReadPage) -> PeerReply:
        replies: asyncio.Queue[PeerReply] = asyncio.Queue()

        def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
            replies.put_nowait(PeerReply(status, payload or status_message(status)))

        try:
            async with asyncio.timeout(TIMEOUT_S), self._slots[peer]:       # by then, the peer has given up
                self._scan(request.body, deliver, request.db)
                reply = await replies.get()
                await self._peers.wait_for_room(peer, len(reply.body))
        except TimeoutError:
            return PeerReply(Status.CURSOR_EXPIRED, b"timed out passing a page to another node; restart the scan")
        return reply

    async def close(self) -> None:
        """Fail the requests that wait for a peer."""
        for task in self._fetches:
            task.cancel()
        if self._fetches:
            await asyncio.wait(self._fetches)
