"""Messages from other nodes wait for a read round that began after they arrived."""

from __future__ import annotations

import pytest

from fastkv._core.codes import Status
from fastkv.service.encoded import Deliver
from fastkv.service.held_messages import MAX_HELD_BYTES, MAX_HELD_MESSAGES, HeldMessages


def test_messages_keep_their_order_and_outlast_an_election() -> None:
    rounds: list[Deliver] = []
    delivered: list[bytes] = []
    held = HeldMessages(rounds.append, lambda channel, message: delivered.append(message))
    held.add(b"c", b"1")
    held.add(b"c", b"2")
    for status, expected in [(Status.OK, [b"1"]), (Status.NO_LEADER, [b"1"]), (Status.OK, [b"1", b"2"])]:
        rounds.pop()(status, 0, 0, b"")
        assert delivered == expected
    assert not rounds


@pytest.mark.parametrize(("size", "kept"), [(1, MAX_HELD_MESSAGES), (1 << 20, MAX_HELD_BYTES >> 20)])
def test_excess_messages_are_dropped_with_one_warning(size: int, kept: int, caplog: pytest.LogCaptureFixture) -> None:
    rounds: list[Deliver] = []
    delivered: list[bytes] = []
    held = HeldMessages(rounds.append, lambda channel, message: delivered.append(message))
    for _ in range(kept + 2):
        held.add(b"", bytes(size))
    while rounds:
        rounds.pop()(Status.OK, 0, 0, b"")
    assert len(delivered) == kept
    assert caplog.text.count("dropping pub/sub messages") == 1
