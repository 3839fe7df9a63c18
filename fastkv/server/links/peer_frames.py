"""Passes each frame from a peer to the node, or to the part of the service that it is for."""

import logging
from collections.abc import Callable
from typing import Final, Protocol

from fastkv._core.codes import Opcode
from fastkv.node import Node
from fastkv.node.dispatch import handle_frame
from fastkv.service.node_service import NodeService
from fastkv.wire.message_gaps import GAP_REPORT
from fastkv.wire.peer import decode_publish

log = logging.getLogger(__name__)

_TRACE: Final = int(Opcode.TRACE)
_PUBLISH: Final = int(Opcode.PUBLISH)
_PEER_REQUEST: Final = int(Opcode.PEER_REQUEST)
_PEER_REPLY: Final = int(Opcode.PEER_REPLY)


class BatchTracing(Protocol):
    """The interface for tracing the batches that peers forward."""

    def on_peer_frame(self, node_id: str, opcode: int, request_id: int, body: bytes) -> None:
        """Inspect a peer's frame before the node handles it. Raise ValueError for an invalid TRACE frame."""


class PeerFrames:
    """`drop_peer` closes the connections of a peer that has sent an invalid frame."""

    def __init__(
        self,
        node: Node,
        service: NodeService,
        tracing: BatchTracing | None,
        drop_peer: Callable[[str], None],
        on_fatal: Callable[[BaseException], None],
    ) -> None:
        self._node, self._service, self._tracing = node, service, tracing
        self._drop_peer, self._on_fatal = drop_peer, on_fatal
        self._received: dict[str, int] = {}
        self._sender, self._sender_bytes = "", 0        # usually the same for many frames

    def received_bytes(self) -> dict[str, int]:
        """Return the size of the frames' bodies that each peer has sent."""
        if self._sender:
            self._received[self._sender] = self._sender_bytes
        return self._received

    def handle(self, node_id: str, opcode: int, code: int, request_id: int, body: bytes, is_alone: bool) -> None:
        """Handle a frame. `is_alone` means that nothing else has arrived with it on its connection."""
        if node_id is not self._sender:     # cheaper than !=, and an equal name only takes the longer way
            self._sender_bytes = self.received_bytes().get(node_id, 0)
            self._sender = node_id
        self._sender_bytes += len(body)
        try:
            if self._tracing is not None:
                self._tracing.on_peer_frame(node_id, opcode, request_id, body)
            if opcode == _PUBLISH and code == GAP_REPORT:
                self._service.gaps.receive_report(node_id, body)
            elif opcode == _PUBLISH:
                channel, message = decode_publish(body)
                self._service.receive_published(channel, message, request_id, sharded=code == 1, sender=node_id)
            elif opcode == _PEER_REQUEST:
                self._service.peers.receive_request(node_id, code, request_id, body)
            elif opcode == _PEER_REPLY:
                self._service.peers.receive_reply(node_id, code, request_id, body)
            elif opcode != _TRACE:      # TRACE frames are ignored while tracing is off
                handle_frame(self._node, node_id, opcode, code, request_id, body, is_alone)
        except ValueError as error:
            # A decoder rejected the frame, so nothing has changed. The peer reconnects and Raft resends what is
            # missing.
            log.error("closing the link from %s: %s", node_id, error)
            self._drop_peer(node_id)
        except Exception as error:
            self._on_fatal(error)
