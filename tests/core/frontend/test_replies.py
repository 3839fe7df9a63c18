"""Responses: in request order, exactly once, and isolated from each other's failures."""

import struct
import sys
from typing import Any

import pytest

from fastkv._core.codes import FrameFlag, Opcode, Status
from fastkv._core.frontend.replies import CallbackSink, Outbox, Sink, Waiters, count_results, status_message

Answer = tuple[int, int, int, bytes]


def result(status: int, flags: int, revision: int, answer: bytes = b"") -> bytes:
    return struct.pack("<HBBIQ", status, flags, 0, len(answer), revision) + answer


class Callers:
    """Requests of this process, and what they were answered, in order."""

    def __init__(self) -> None:
        self.outbox = Outbox()
        self.errors: list[BaseException] = []
        self.answers: list[tuple[str, Answer]] = []
        self.sink = CallbackSink(self.outbox, self.errors.append)

    def expect(self, name: str) -> int:
        return self.sink.expect(lambda *answer: self.answers.append((name, answer)))

    def waiters(self, *named: str, opcode: int = Opcode.PUT) -> Waiters:
        waiters = Waiters()
        for name in named:
            waiters.append(self.sink, self.expect(name), opcode)
        return waiters


@pytest.fixture
def callers() -> Callers:
    return Callers()


# -- waiters ---------------------------------------------------------------------------------------------------------


def test_results_go_to_their_waiters_in_order(callers: Callers) -> None:
    waiters = callers.waiters("a", "b", "c")
    waiters.deliver(
        result(Status.OK, FrameFlag.CREATED, 7)
        + result(Status.PRECONDITION_FAILED, 0, 3)
        + result(Status.KEY_NOT_FOUND, 0, 7),
        0,
    )
    assert callers.answers == []  # not before the flush
    callers.outbox.flush()
    assert callers.answers == [
        ("a", (Status.OK, FrameFlag.CREATED, 7, b"")),
        ("b", (Status.PRECONDITION_FAILED, 0, 3, b"")),
        ("c", (Status.KEY_NOT_FOUND, 0, 7, b"")),
    ]


def test_results_may_come_in_parts(callers: Callers) -> None:
    waiters = callers.waiters("a", "b", "c", "d")
    waiters.deliver(result(Status.OK, 0, 1), 0)
    waiters.deliver(b"", 1)
    waiters.deliver(result(Status.OK, 0, 2) + result(Status.OK, FrameFlag.CREATED, 3), 1, FrameFlag.FORWARDED)
    waiters.fail(Status.OUTCOME_UNKNOWN, 3)
    callers.outbox.flush()
    assert callers.answers == [
        ("a", (Status.OK, 0, 1, b"")),
        ("b", (Status.OK, FrameFlag.FORWARDED, 2, b"")),
        ("c", (Status.OK, FrameFlag.CREATED | FrameFlag.FORWARDED, 3, b"")),
        ("d", (Status.OUTCOME_UNKNOWN, 0, 0, status_message(Status.OUTCOME_UNKNOWN))),
    ]


def test_an_error_result_is_answered_with_a_message(callers: Callers) -> None:
    waiters = callers.waiters("a", "b", "c")
    waiters.deliver(
        result(Status.SESSION_EXPIRED, 0, 0) + result(Status.INVALID_REQUEST, 0, 0) + result(Status.OK, 0, 4),
        0,
        FrameFlag.FORWARDED,
    )
    callers.outbox.flush()
    (_, expired), (_, reused), (_, done) = callers.answers
    assert expired == (Status.SESSION_EXPIRED, 0, 0, status_message(Status.SESSION_EXPIRED))
    assert reused[:3] == (Status.INVALID_REQUEST, 0, 0)
    assert b"already used for another command" in reused[3]
    assert done == (Status.OK, FrameFlag.FORWARDED, 4, b"")


def test_a_new_session_is_answered_with_its_id(callers: Callers) -> None:
    callers.waiters("a", opcode=Opcode.SESSION).deliver(result(Status.OK, 0, 123), 0)
    callers.outbox.flush()
    assert callers.answers == [("a", (Status.OK, 0, 123, b""))]


@pytest.mark.parametrize(("results", "start"), [(bytes(32), 2), (bytes(64), 0), (bytes(16), -1)])
def test_results_that_do_not_match_the_waiters(callers: Callers, results: bytes, start: int) -> None:
    waiters = callers.waiters("a", "b", "c")
    with pytest.raises(AssertionError, match="do not fit 3 waiters"):
        waiters.deliver(results, start)
    callers.outbox.flush()
    assert callers.answers == []


@pytest.mark.parametrize("results", [bytes(17), bytes(15), result(Status.OK, 0, 1, b"long")[:-1]])
def test_truncated_results(callers: Callers, results: bytes) -> None:
    with pytest.raises(ValueError, match="truncated result"):
        count_results(results)
    with pytest.raises(ValueError, match="truncated result"):
        callers.waiters("a").deliver(results, 0)


def test_a_response_may_have_any_length(callers: Callers) -> None:
    results = b"".join(result(Status.OK, 0, 1 + number, b"x" * size) for number, size in enumerate((0, 100_000, 3)))
    assert count_results(results) == 3
    callers.waiters("a", "b", "c").deliver(results, 0)
    callers.outbox.flush()
    assert [(name, len(answer[3])) for name, answer in callers.answers] == [("a", 0), ("b", 100_000), ("c", 3)]


def test_failing_answers_every_waiter(callers: Callers) -> None:
    waiters = callers.waiters(*"abcdefghijklmnopqrstuvwxyz")
    assert len(waiters) == 26
    waiters.fail(Status.NO_LEADER)
    callers.outbox.flush()
    assert [name for name, _ in callers.answers] == list("abcdefghijklmnopqrstuvwxyz")
    assert {answer for _, answer in callers.answers} == {(Status.NO_LEADER, 0, 0, status_message(Status.NO_LEADER))}


def test_several_sinks_in_one_batch() -> None:
    one, other = Callers(), Callers()
    waiters = Waiters()
    for number in range(4):
        callers = (one, other)[number % 2]
        waiters.append(callers.sink, callers.expect(str(number)), Opcode.PUT)
    waiters.deliver(b"".join(result(Status.OK, 0, number) for number in range(4)), 0)
    one.outbox.flush()
    assert [name for name, _ in one.answers] == ["0", "2"]
    assert other.answers == []
    other.outbox.flush()
    assert [name for name, _ in other.answers] == ["1", "3"]


def test_waiters_own_their_sinks() -> None:
    callers = Callers()
    before = sys.getrefcount(callers.sink)
    waiters = callers.waiters("a", "b")
    during = sys.getrefcount(callers.sink)
    del waiters
    after = sys.getrefcount(callers.sink)
    assert (during, after) == (before + 2, before)


# -- the sink of callbacks -------------------------------------------------------------------------------------------


def test_a_callback_that_raises_does_not_affect_others(callers: Callers) -> None:
    waiters = callers.waiters("a")

    def broken(*answer: Any) -> None:
        raise ZeroDivisionError("a bug of this caller")

    waiters.append(callers.sink, callers.sink.expect(broken), Opcode.PUT)
    waiters.append(callers.sink, callers.expect("c"), Opcode.PUT)
    waiters.fail(Status.NO_LEADER)
    callers.outbox.flush()
    assert [name for name, _ in callers.answers] == ["a", "c"]
    assert [type(error) for error in callers.errors] == [ZeroDivisionError]


def test_a_response_added_during_a_flush_is_flushed_too(callers: Callers) -> None:
    again = callers.expect("again")
    first = callers.sink.expect(lambda *answer: callers.sink.reply(again, Opcode.GET, Status.OK, 0, b"record"))
    callers.sink.reply(first, Opcode.GET, Status.OK, 0, b"")
    assert len(callers.outbox) == 1
    callers.outbox.flush()
    assert callers.answers == [("again", (Status.OK, 0, 0, b"record"))]
    assert len(callers.outbox) == 0


def test_a_flush_defers_what_exceeds_one_iteration() -> None:
    outbox = Outbox()
    answered: list[int] = []
    for number in range(2_500):
        sink = CallbackSink(outbox, pytest.fail)
        sink.reply(sink.expect(lambda *answer, n=number: answered.append(n)), Opcode.GET, Status.OK, 0, b"")
    assert outbox.flush()
    assert 1_000 <= len(answered) < 1_100
    assert outbox.flush()
    assert not outbox.flush()
    assert answered == list(range(2_500))


def test_a_sink_is_in_the_outbox_once(callers: Callers) -> None:
    for _ in range(5):
        callers.sink.reply(callers.expect("a"), Opcode.GET, Status.OK, 0, b"")
    assert len(callers.outbox) == 1
    callers.outbox.flush()
    assert len(callers.answers) == 5
    callers.sink.reply(callers.expect("a"), Opcode.GET, Status.OK, 0, b"")
    assert len(callers.outbox) == 1


def test_no_request_is_answered_twice(callers: Callers) -> None:
    request_id = callers.expect("a")
    callers.sink.reply(request_id, Opcode.GET, Status.OK, 0, b"")
    with pytest.raises(KeyError):
        callers.sink.reply(request_id, Opcode.GET, Status.OK, 0, b"")


def test_an_abstract_sink_raises_an_error() -> None:
    with pytest.raises(NotImplementedError, match="Sink"):
        Sink(Outbox()).reply(1, Opcode.GET, Status.OK, 0, b"")


# -- texts -----------------------------------------------------------------------------------------------------------

CARRY_MORE_THAN_A_TEXT = {Status.OK, Status.KEY_NOT_FOUND, Status.PRECONDITION_FAILED}
SAID_IN_THEIR_PLACE = {Status.UNSUPPORTED_VERSION, Status.FRAME_TOO_LARGE, Status.UNAUTHENTICATED, Status.WRONG_CLUSTER}


@pytest.mark.parametrize("status", sorted(set(Status) - CARRY_MORE_THAN_A_TEXT - SAID_IN_THEIR_PLACE))
def test_every_error_has_a_message(status: Status) -> None:
    assert status_message(status).decode().strip()


def test_error_messages_state_the_outcome() -> None:
    """Correctness 28: "not done" and "unknown" are different answers."""
    for status in (Status.NO_LEADER, Status.NOT_LEADER, Status.OVERLOADED, Status.SHUTTING_DOWN):
        assert b"nothing was done" in status_message(status)
    assert b"may or may not" in status_message(Status.OUTCOME_UNKNOWN)
    assert status_message(12345) == b""
