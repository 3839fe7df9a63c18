"""Messages from other nodes wait for a read round that began after they arrived."""

from functools import partial

import pytest

from fastkv._core.codes import Status
from fastkv.service.cluster.held_messages import RELEASED_MESSAGES, HeldMessages
from fastkv.service.requests.encoded import Deliver


def test_messages_keep_their_order_and_outlast_an_election() -> None:
    rounds: list[Deliver] = []
    delivered: list[bytes] = []
    held = HeldMessages(rounds.append, checks_permissions=lambda: True)
    held.add(partial(delivered.append, b"1"), 1, is_early=False)
    held.add(partial(delivered.append, b"2"), 1, is_early=False)
    for status, expected in [(Status.OK, [b"1"]), (Status.NO_LEADER, [b"1"]), (Status.OK, [b"1", b"2"])]:
        rounds.pop()(status, 0, 0, b"")
        assert delivered == expected
    assert not rounds


@pytest.mark.parametrize(("size", "kept"), [(512, 32_768), (1 << 20, 32)])
def test_excess_messages_are_dropped_with_one_warning(size: int, kept: int, caplog: pytest.LogCaptureFixture) -> None:
    rounds: list[Deliver] = []
    delivered: list[bytes] = []
    held = HeldMessages(rounds.append, checks_permissions=lambda: True, limit_bytes=32 << 20)
    for _ in range(kept + 2):
        held.add(partial(delivered.append, b""), size, is_early=False)
    while rounds:
        before = len(delivered)
        rounds.pop()(Status.OK, 0, 0, b"")
        assert len(delivered) - before <= RELEASED_MESSAGES
    assert len(delivered) == kept
    assert caplog.text.count("dropping pub/sub messages") == 1


@pytest.mark.parametrize("checks_permissions", [False, True])
def test_a_message_from_the_log_precedes_only_the_early_messages(checks_permissions: bool) -> None:
    rounds: list[Deliver] = []
    delivered: list[int] = []
    held = HeldMessages(rounds.append, checks_permissions=lambda: checks_permissions)
    held.add(partial(delivered.append, 1), 1, is_early=False)
    held.add(partial(delivered.append, 2), 1, is_early=False)
    held.add(partial(delivered.append, 5), 1, is_early=True)
    held.add(partial(delivered.append, 6), 1, is_early=False)
    held.add_applied(partial(delivered.append, 3), 1)
    held.add_applied(partial(delivered.append, 4), 1)
    assert delivered == ([] if checks_permissions else [1, 2, 3, 4])
    while rounds:
        rounds.pop()(Status.OK, 0, 0, b"")
    assert delivered == [1, 2, 3, 4, 5, 6]


def test_without_permissions_no_message_is_dropped() -> None:
    rounds: list[Deliver] = []
    delivered: list[int] = []
    held = HeldMessages(rounds.append, checks_permissions=lambda: False)
    for number in range(RELEASED_MESSAGES + 2):
        held.add(partial(delivered.append, number), 512, is_early=True)
    assert len(delivered) == RELEASED_MESSAGES
    while rounds:
        rounds.pop()(Status.NO_LEADER, 0, 0, b"")
    assert delivered == list(range(RELEASED_MESSAGES + 2))
