"""Transactions and keys that end: recorded, read as operations of single keys, and judged."""

from collections.abc import Callable
from pathlib import Path

import pytest

from fastkv.chaos.checks.linearizability import Verdict, check
from fastkv.chaos.history import HistoryError, Recorder, read_history

Record = Callable[[Recorder, "Clock"], None]
MS = 1_000_000


class Clock:
    """What the recorder's lines are stamped with, in milliseconds."""

    def __init__(self) -> None:
        self.now_ms = 0

    def __call__(self) -> int:
        self.now_ms += 1
        return self.now_ms * MS


def judged(path: Path, record: Record) -> Verdict:
    clock = Clock()
    with Recorder(path, clock=clock) as recorder:
        record(recorder, clock)
    return check(read_history(path)).verdict


def read(recorder: Recorder, key: str, value: str | None, revision: int) -> None:
    recorder.ok(recorder.invoke("reader", "get", key), value, rev=revision)


def ends(recorder: Recorder, clock: Clock, *, seen_gone_at_ms: int, again: bool = False) -> None:
    recorder.ok(recorder.invoke("c", "ttl", "k", [100, "v"]), True, rev=1)
    read(recorder, "k", "v", 1)
    clock.now_ms = seen_gone_at_ms
    read(recorder, "k", None, 0)
    if again:
        read(recorder, "k", "v", 1)


def stays(recorder: Recorder, clock: Clock) -> None:
    """A plain put has ended the deadline."""
    recorder.ok(recorder.invoke("c", "ttl", "k", [100, "v"]), True, rev=1)
    recorder.ok(recorder.invoke("c", "put", "k", "w"), True, rev=2)
    clock.now_ms = 500
    read(recorder, "k", None, 0)


def transacts(recorder: Recorder, *, a: int = 5, b: int = 5, answered: bool = True, between: int = 1) -> None:
    """`a` and `b` are written at revision 5, and `c` read; then others see `a` and `b` at these revisions."""
    for key, revision in ("a", 1), ("b", 2), ("c", 3):
        recorder.ok(recorder.invoke("c0", "put", key, "old"), True, rev=revision)
    other = recorder.invoke("c2", "put", "c", "new")
    op = recorder.invoke("c1", "txn", "", {"a": "x", "b": "x", "c": None})
    if answered:
        recorder.ok(op, {"c": ["old", 3]}, rev=5)
    else:
        recorder.info(op)
    recorder.ok(other, True, rev=5 + between)
    read(recorder, "a", "x" if a == 5 else "old", a)
    read(recorder, "b", "x" if b == 5 else "old", b)


def refuses(recorder: Recorder, *writes: dict[str, str]) -> None:
    """Only refused swaps show that `a` and `b` have the same revision."""
    for number, keys in enumerate(writes):
        recorder.info(recorder.invoke(f"c{number}", "txn", "", keys))
    for key in "ab":
        recorder.ok(recorder.invoke("c", "cas", key, [1, "new"]), False, rev=5)


@pytest.mark.parametrize(
    ("record", "verdict"),
    [
        (lambda recorder, clock: ends(recorder, clock, seen_gone_at_ms=101), Verdict.LINEARIZABLE),
        (lambda recorder, clock: ends(recorder, clock, seen_gone_at_ms=80), Verdict.VIOLATION),
        (lambda recorder, clock: ends(recorder, clock, seen_gone_at_ms=101, again=True), Verdict.VIOLATION),
        (stays, Verdict.VIOLATION),
        (lambda recorder, clock: transacts(recorder), Verdict.LINEARIZABLE),
        (lambda recorder, clock: transacts(recorder, b=2), Verdict.VIOLATION),
        (lambda recorder, clock: transacts(recorder, between=-1), Verdict.VIOLATION),
        (lambda recorder, clock: transacts(recorder, answered=False), Verdict.LINEARIZABLE),
        (lambda recorder, clock: transacts(recorder, answered=False, a=1, b=2), Verdict.LINEARIZABLE),
        (lambda recorder, clock: transacts(recorder, answered=False, b=2), Verdict.VIOLATION),
        (lambda recorder, clock: refuses(recorder, {"a": "x", "b": "x"}), Verdict.LINEARIZABLE),
        (lambda recorder, clock: refuses(recorder, {"a": "x"}, {"b": "y"}), Verdict.VIOLATION),
    ],
    ids=[
        "gone in time", "gone early", "back after it was gone", "gone although a plain put came later",
        "a transaction", "half of one", "a write between what it read and what it wrote",
        "without an answer", "never done", "half of one without an answer",
        "seen only by refusals", "two at one revision",
    ],
)  # fmt: skip
def test_verdicts(record: Record, verdict: Verdict, tmp_path: Path) -> None:
    assert judged(tmp_path / "history.jsonl", record) is verdict


def test_what_was_not_done_has_no_part(tmp_path: Path) -> None:
    def record(recorder: Recorder, clock: Clock) -> None:
        recorder.fail(recorder.invoke("c", "ttl", "k", [1, "v"]))
        recorder.fail(recorder.invoke("c", "txn", "", {"k": "v", "l": None}))
        clock.now_ms = 100
        read(recorder, "k", None, 0)

    assert judged(tmp_path / "good.jsonl", record) is Verdict.LINEARIZABLE


@pytest.mark.parametrize("out", [{}, {"a": ["x", 1]}, {"b": ["x", 1], "c": [None, 0]}])
def test_a_txn_has_read_what_it_was_to_read(out: dict[str, list[str | int | None]], tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    with Recorder(path) as recorder:
        recorder.ok(recorder.invoke("c", "txn", "", {"a": "x", "b": None}), out, rev=2)
    with pytest.raises(HistoryError, match=r"line 2: missing or unexpected txn read result for key '[abc]'"):
        read_history(path)


def test_a_recorder_refuses_what_no_answer_can_be(tmp_path: Path) -> None:
    with Recorder(tmp_path / "history.jsonl") as recorder:
        for f, value in ("txn", {}), ("txn", {"a": 1}), ("ttl", "v"):
            with pytest.raises(ValueError, match=f"invalid 'in' for {f}"):
                recorder.invoke("c", f, "k", value)  # type: ignore[arg-type]
        op = recorder.invoke("c", "txn", "", {"a": None})
        with pytest.raises(ValueError, match="invalid read result for txn"):
            recorder.ok(op, {"a": ["v"]}, rev=1)
