"""The queue checker accepts what a correct queue can do, and names each kind of violation."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from fastkv.chaos.checks.queue_checker import QueueOperation, QueueReport, check_queues
from fastkv.chaos.checks.run_checker import FAIL, NOT_ENOUGH, check_run
from fastkv.cli.chaos import chaos
from tests.chaos.runs import good


def history(text: str) -> list[QueueOperation]:
    """Return operations that follow each other, from `f ev job…, …`."""
    steps = [step.split() for step in text.split(",")]
    return [QueueOperation("c", "q", f, jobs, ev, 2 * n, 2 * n + 1) for n, (f, ev, *jobs) in enumerate(steps)]


@pytest.mark.parametrize("text", [
    "pop ok, push ok a, push ok b, pop ok a, rest ok b",
    "push info a, push info b, push fail c, pop ok b, rest ok",
    "push info a, push ok b, pop ok b, pop ok, pop ok a, rest ok",
    "push ok a, push ok b, pop info, pop ok b, rest ok",
])  # fmt: skip
def test_a_correct_history_passes(text: str) -> None:
    assert check_queues(history(text)).violations == []


def test_concurrent_pops_may_return_in_any_order() -> None:
    ops = history("push ok a, push ok b, pop ok b, pop ok a, rest ok")
    ops[3] = ops[3]._replace(called=ops[2].called)
    assert check_queues(ops).violations == []


@pytest.mark.parametrize(("text", "says"), [
    ("push ok a, push ok b, pop ok b, rest ok", "'a' was acknowledged, and is lost"),
    ("push ok a, pop fail, rest ok", "'a' was acknowledged, and is lost"),
    ("push ok a, push ok b, pop info, rest ok", "'b' was acknowledged, and is lost"),
    ("push ok a, push ok b, pop ok b, pop info, rest ok", "'a' was acknowledged, and is lost"),
    ("push ok a, pop ok a, pop ok a, rest ok", "'a' was delivered twice"),
    ("push info a, pop ok a, rest ok a", "'a' was delivered twice"),
    ("push ok a, push ok b, pop ok b, pop ok a, rest ok", "'a' was delivered after a job that was pushed later"),
    ("push fail a, rest ok a", "reported as not done"),
    ("pop ok a, rest ok", "had not been pushed"),
    ("push ok a, pop ok, rest ok a", "found no job, although 'a' was waiting"),
    ("push ok a, rest fail", "were not read"),
])  # fmt: skip
def test_a_violation_is_named(text: str, says: str) -> None:
    (violation,) = check_queues(history(text)).violations
    assert says in violation


def kept_history(text: str, *, step_s: int = 1) -> list[QueueOperation]:
    """Return a history with kept pops, in which the word after `fault ok` is the fault's kind."""
    ops = [op._replace(client=op.jobs[0], jobs=[]) if op.f == "fault" else op for op in history(text)]
    ns = step_s * 500_000_000
    return [op._replace(called=op.called * ns, returned=op.returned * ns, kept=op.f == "pop") for op in ops]


@pytest.mark.parametrize(("text", "says"), [
    ("push ok a, push ok b, pop info, pop ok b, pop ok, pop ok a, rest ok", None),
    ("push ok a, push ok b, pop ok a, pop ok b, fault ok kill-leader, pop ok a, rest ok b", None),
    ("push ok a, pop info, fault ok kill-leader, rest ok", "'a' was acknowledged, and is lost"),
    ("push ok a, pop ok a, pop ok a, rest ok", "'a' was delivered twice"),
    ("push ok a, pop ok a, fault ok kill-leader, pop ok a, pop ok a, rest ok", "'a' was delivered twice"),
    ("push ok a, push ok b, pop ok b, pop info, pop ok a, rest ok", "'a' was delivered after a job"),
    ("push ok a, push ok b, pop info, pop ok, rest ok a b", "found no job, although 'b' was waiting"),
])  # fmt: skip
def test_kept_pops_lose_no_job_and_repeat_one_only_after_a_fault(text: str, says: str | None) -> None:
    violations = check_queues(kept_history(text)).violations
    assert [says in violation for violation in violations] == [True] if says else violations == []


def test_a_fault_does_not_repeat_a_job_that_was_delivered_long_before() -> None:
    text = "push ok a, pop ok a, fault ok kill-leader, rest ok a"
    assert check_queues(kept_history(text)) == QueueReport(1, 1, 0, [], repeated=1)
    assert "delivered twice" in check_queues(kept_history(text, step_s=10)).violations[0]


@pytest.mark.parametrize(("kind", "violations"), [("half-open", 0), ("kill-leader", 1)])
def test_only_a_discarded_reply_explains_the_loss_of_a_kept_pop(kind: str, violations: int) -> None:
    ops = kept_history(f"push ok a, pop info, fault ok {kind}, rest ok")
    ops[2] = ops[2]._replace(called=ops[1].called)
    assert len(check_queues(ops).violations) == violations


def test_the_queues_decide_the_verdict_of_a_run() -> None:
    record = good()
    record.queues = QueueReport(5, 4, 0, ["a job is lost"])
    assert (check_run(record).outcome, check_run(record).violations) == (FAIL, ["a job is lost"])
    record.queues = QueueReport(0, 0, 0, [])
    assert check_run(record).outcome == NOT_ENOUGH


@pytest.mark.parametrize(("text", "status", "says"), [
    ("push ok a, pop ok a, rest ok", 0, "queues correct: yes"),
    ("push ok a, rest ok", 1, "is lost"),
    ("push ok a, peek ok", 2, "line 2"),
])  # fmt: skip
def test_the_command_checks_a_queue_history(tmp_path: Path, text: str, status: int, says: str) -> None:
    path = tmp_path / "queues.jsonl"
    path.write_text("".join(json.dumps(op._asdict()) + "\n" for op in history(text)))
    result = CliRunner().invoke(chaos, ["check", str(path)])
    assert result.exit_code == status
    assert says in result.output
