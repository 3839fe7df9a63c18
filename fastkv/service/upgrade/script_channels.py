"""Below protocol version 11, nodes ask each other for scripts on two internal pub/sub channels.

A request goes to all peers, and each publishes a response. Requests are answered at any version, because a node that
has just started may not know the cluster's version yet.
"""

import asyncio
from collections.abc import Callable

from fastkv._core.codes import Status
from fastkv.service.node_service import NodeService
from fastkv.wire.peer_requests import SHA_BYTES, FetchScript, PeerReply

REQUEST_CHANNEL = b"\0script-request"
"""Carries a SHA-1."""
RESPONSE_CHANNEL = b"\0script-response"
"""Carries the SHA-1, followed by the script's source if the sender has it."""


class ScriptChannels:
    """The `Substitute` for `FetchScript`. `source_of(name)` returns what this node may share."""

    def __init__(self, service: NodeService, source_of: Callable[[bytes], bytes | None]) -> None:
        self._service = service
        self._source_of = source_of
        self._waiting: dict[bytes, list[asyncio.Future[PeerReply]]] = {}
        """The calls of `ask` in progress, by the script's name. No list is empty."""
        service.internal_channels[REQUEST_CHANNEL] = self._on_request
        service.internal_channels[RESPONSE_CHANNEL] = self._on_response

    def is_needed(self) -> bool:
        """See `Substitute`."""
        return not self._service.capabilities.script_requests

    async def ask(self, peer: str, request: FetchScript, timeout_s: float) -> PeerReply | None:
        """Return the next response of any peer. Concurrent calls for one script share a message."""
        if not self._service.capabilities.internal_channels:
            return None
        if request.name not in self._waiting:
            self._service.publish(REQUEST_CHANNEL, request.name)
        waiting = self._waiting.setdefault(request.name, [])
        reply: asyncio.Future[PeerReply] = asyncio.get_running_loop().create_future()
        waiting.append(reply)
        try:
            await asyncio.wait([reply], timeout=timeout_s)
        finally:
            waiting.remove(reply)
            if not waiting:
                del self._waiting[request.name]
        return reply.result() if reply.done() else None

    def _on_request(self, name: bytes) -> None:
        if len(name) == SHA_BYTES:
            self._service.publish(RESPONSE_CHANNEL, name + (self._source_of(name) or b""))

    def _on_response(self, message: bytes) -> None:
        name = message[:SHA_BYTES]
        source = message[SHA_BYTES:]
        for reply in self._waiting.get(name, ()):
            if not reply.done():
                reply.set_result(PeerReply(Status.OK if source else Status.KEY_NOT_FOUND, source))
                return
