"""WATCH requests of the binary protocol: maps each watch to its connection and request ID."""

from collections.abc import Callable
from typing import NamedTuple

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.binary_connection import BinaryConnection
from fastkv._core.frontend.replies import status_message
from fastkv.api.memory_costs import watch_bytes
from fastkv.node.requests.watches import WatchFilter
from fastkv.service.requests.encoded import EncodedService
from fastkv.wire.watches import MORE_PARTS, PART_BYTES, accepts_parts, decode_watch

_HAVE_REVISIONS = frozenset({Status.OK, Status.COMPACTED, Status.FUTURE_REVISION, Status.WATCH_ENDED})


class _OpenWatch(NamedTuple):
    end: Callable[[], None]
    memory_bytes: int


class BinaryWatches:
    """The watches of all connections. `flush` makes the node send the queued responses."""

    def __init__(self, service: EncodedService, flush: Callable[[], None]) -> None:
        self._service = service
        self._flush = flush
        self._open: dict[BinaryConnection, dict[int, _OpenWatch]] = {}

    def handle_request(self, connection: BinaryConnection, request_id: int, body: bytes, db: int) -> None:
        """Start a watch, whose responses carry this request ID, or cancel one."""
        try:
            request = decode_watch(body)
        except ValueError as error:
            connection.reply(request_id, Opcode.WATCH, Status.INVALID_REQUEST, 0, str(error).encode())
            self._flush()
            return
        watches = self._open.setdefault(connection, {})
        if isinstance(request, int):
            if (cancelled := watches.pop(request, None)) is not None:
                cancelled.end()
            connection.reply(request_id, Opcode.WATCH, Status.OK, 0, b"")
            self._flush()
            return

        if (previous := watches.pop(request_id, None)) is not None:
            previous.end()            # its responses would be indistinguishable from those of the new watch
        ended, in_parts = False, accepts_parts(body)

        def on_events(status: int, revision: int, events: bytes) -> None:
            nonlocal ended
            if status != Status.OK:
                ended = True
                watches.pop(request_id, None)
            if status in _HAVE_REVISIONS:
                payload = revision.to_bytes(8, "little") + events
            else:
                payload = events or status_message(status)
            at = 0
            while in_parts and len(payload) - at > PART_BYTES:
                connection.reply(request_id, Opcode.WATCH, status, MORE_PARTS, payload[at : at + PART_BYTES])
                at += PART_BYTES
            connection.reply(request_id, Opcode.WATCH, status, 0, payload[at:])
            self._flush()

        wanted = WatchFilter(request.start, request.end, request.with_prev, request.causes)
        end = self._service.watch(connection.caller, wanted, request.after, on_events, lambda: connection.unread, db)
        if not ended:               # it may have been rejected immediately
            watches[request_id] = _OpenWatch(end, watch_bytes(request.start, request.end))

    def memory_of(self, connection: BinaryConnection) -> int:
        """Return the memory of a connection's watches, in bytes."""
        return sum(watch.memory_bytes for watch in self._open.get(connection, {}).values())

    def on_disconnect(self, connection: BinaryConnection) -> None:
        """Cancel the watches of a closed connection."""
        for watch in self._open.pop(connection, {}).values():
            watch.end()
