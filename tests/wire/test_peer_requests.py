"""PEER_REQUEST frames decode to what was encoded, and invalid ones are rejected."""

import pytest

from fastkv._core.codes import Opcode
from fastkv._core.frontend.frames import FrameReader
from fastkv.wire import peer_requests as wire

COUNTS = [wire.SubscriberCount(b"news" * kind, 3 * kind, kind) for kind in reversed(wire.SubscriptionKind)]
UPDATE = wire.UpdateCounts(True, COUNTS)
REQUESTS = [UPDATE, wire.SyncCounts(True), wire.DeliverMessages(), wire.ClientCommand(b"", [b"kill", b"id", b"7"])]
REQUESTS += [wire.FetchScript(b"a" * 40), wire.ReadPage(300, b"the body of a SCAN")]
REQUESTS += [wire.HasEntry(7, 1 << 40), wire.MergeUsers(b"{}"), wire.NoteClaim(b"{}")]


def frame_of(request: wire.PeerRequest) -> tuple[int, bytes]:
    ((opcode, _, kind, request_id, body),) = FrameReader(1 << 20).feed(wire.encode_request(5, request))
    assert (opcode, request_id) == (Opcode.PEER_REQUEST, 5)
    return kind, body


@pytest.mark.parametrize("sent", REQUESTS, ids=lambda sent: type(sent).__name__)
def test_requests_round_trip(sent: wire.PeerRequest) -> None:
    decoded = wire.decode_request(*frame_of(sent))
    assert (type(decoded), decoded) == (type(sent), sent)


def test_invalid_frames_are_rejected() -> None:
    kind, body = frame_of(UPDATE)
    truncated = [(kind, body[:end]) for end in (0, 5, 12, len(body) - 1)]
    for invalid in [*truncated, (kind, b"\2"), (0, b"\0"), (2, body), (3, body), (4, b"\0"), (8, b"a"), (9, b"\0")]:
        with pytest.raises(ValueError, match="invalid PEER_REQUEST"):
            wire.decode_request(*invalid)
