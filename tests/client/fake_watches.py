"""Watches for a fake cluster. Every watcher receives every change, regardless of its key range."""

from __future__ import annotations

import struct

from fastkv._core.codes import Opcode, Status
from fastkv._core.state.changes.history import Cause
from fastkv.wire.client import Record, encode_record
from fastkv.wire.watches import WatchRequest, decode_watch
from tests.client.fake_node import FakeNode, Request


def event(revision: int, key: bytes, value: bytes | None) -> bytes:
    """Encode a change as in a WATCH response. A value of None means that the key was deleted."""
    record = b"" if value is None else encode_record(Record(revision, revision, 1, 0, value))
    cause = Cause.DELETED if value is None else Cause.CHANGED
    return struct.pack("<BBHIIIQ", cause, 0, len(key), len(record), 0, 0, revision) + key + record


class FakeWatches:
    """Makes the given nodes handle WATCH."""

    def __init__(self, *nodes: FakeNode) -> None:
        self.revision = 0
        self.history: list[tuple[int, bytes]] = []
        self.compacted: dict[str, int] = {}
        """The revision up to which a node has compacted its history, by node ID."""
        self.open: dict[int, Request] = {}
        self.requests: list[WatchRequest] = []
        for node in nodes:
            node.on[Opcode.WATCH] = self.serve

    def serve(self, request: Request) -> None:
        """Start or cancel a watch."""
        wanted = decode_watch(request.body)
        if isinstance(wanted, int):
            self.open.pop(wanted, None)
            return
        self.requests.append(wanted)
        compacted = self.compacted.get(request.link.node.id, 0)
        after = self.revision if wanted.after is None else wanted.after
        if after < compacted:
            request.reply(Status.COMPACTED, compacted.to_bytes(8, "little"))
            return
        self.open[request.id] = request
        self._send(request, after, b"")
        for revision, events in self.history:
            if revision > after:
                self._send(request, revision, events)

    def change(self, **values: str | None) -> int:
        """Change keys at one revision, notify all watchers, and return the revision."""
        self.revision += 1
        encoded = {key.encode(): None if value is None else value.encode() for key, value in values.items()}
        events = b"".join(event(self.revision, key, value) for key, value in encoded.items())
        self.history.append((self.revision, events))
        for request in self.open.values():
            self._send(request, self.revision, events)
        return self.revision

    @staticmethod
    def _send(request: Request, revision: int, events: bytes) -> None:
        if not request.link.transport.is_closing():
            request.reply(Status.OK, revision.to_bytes(8, "little") + events)
