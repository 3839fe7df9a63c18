"""A feeder passes on exactly the leader's message, or nothing."""

from types import SimpleNamespace

import pytest

from fastkv.node.replication.relay import Relay
from fastkv.raft import Message, RaftLog, RaftParameters
from fastkv.raft.messages import APPEND
from fastkv.wire.peer import (
    REFERENCE_HEADER,
    RELAY_FROM,
    RELAY_REFERENCE,
    decode_reference,
    decode_relay,
    encode_message,
    encode_reference,
    encode_relay,
    frame_body,
)
from tests.raft.harness import Disk, log_of

pytestmark = pytest.mark.interpreted

MESSAGE = Message(APPEND, "a", "x", 3, 1, 1, commit=6, low_water=1, segments=log_of(1, 1, 1, 2, 2, 3)[1:])


def passed_on(message, terms, base_index=0):
    """Return the frames that a feeder sends whose log has these terms, and only the last entry in memory."""
    segments, sent = log_of(*terms), []
    log = RaftLog(base_index, min(base_index, 1), segments[-1:], Disk(segments=segments))
    transport = SimpleNamespace(send=lambda *arguments: sent.append(arguments))
    (receiver,), reference = decode_relay(RELAY_REFERENCE, frame_body(encode_reference(message)))
    Relay(SimpleNamespace(log=log, parameters=RaftParameters("z")), transport).complete("a", receiver, reference)
    return sent


@pytest.mark.parametrize(
    ("message", "terms"),
    [(MESSAGE, (1, 1, 1, 2, 2, 3)), (MESSAGE, (1, 1, 1, 2, 2, 3, 3, 4)), (Message(APPEND, "a", "x", 3, 9, 3), ())],
)
def test_a_reference_is_completed(message, terms):
    assert passed_on(message, terms) == [("x", encode_relay(RELAY_FROM, ["a"], frame_body(encode_message(message))))]


@pytest.mark.parametrize(
    ("terms", "base_index"), [((1, 1, 1, 2, 2), 0), ((1, 1, 1, 2, 2, 2), 0), ((1, 1, 1, 2, 2, 3), 2)]
)
def test_a_short_different_or_compacted_log_passes_on_nothing(terms, base_index):
    assert not passed_on(MESSAGE, terms, base_index)


@pytest.mark.parametrize(
    "body",
    [
        b"short",
        REFERENCE_HEADER.pack(6, 3) + frame_body(encode_message(MESSAGE)),
        REFERENCE_HEADER.pack(8, 3) + frame_body(encode_message(Message(APPEND, "a", "x", 3, 9, 3))),
    ],
)
def test_an_invalid_reference_is_refused(body):
    with pytest.raises(ValueError, match=r"truncated|invalid reference"):
        decode_reference("a", "x", body)
