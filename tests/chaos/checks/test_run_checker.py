"""Verdicts: a good run passes, and each thing that must not be, and each lack, makes one that does not."""

from collections.abc import Callable

import pytest

from fastkv.chaos.checks.convergence import compare_contents, compare_states, lost
from fastkv.chaos.checks.run_checker import FAIL, NOT_ENOUGH, PASS, acknowledgements, availability, check_run, gap_after
from fastkv.chaos.resources import MIN_RUN_S, ResourceSample
from fastkv.chaos.run_record import LeaderKill, RunRecord
from fastkv.chaos.workloads.workload import OperationSample
from tests.chaos.runs import good


def test_a_good_run_passes() -> None:
    verdict = check_run(good())
    assert (verdict.outcome, verdict.violations, verdict.missing) == (PASS, [], [])
    assert verdict.passed
    figures = verdict.figures
    assert (figures.operations, figures.ok, figures.failed, figures.unknown) == (200, 200, 0, 0)
    assert figures.acknowledged_writes == 200
    assert figures.leader_changes == 1
    assert figures.faults == {"kill-leader": 1, "split": 1, "one-way": 1}


def growing() -> list[ResourceSample]:
    return [ResourceSample(float(t), "node-1", (100 + t) << 20, 50, 5, 1 << 20) for t in range(int(MIN_RUN_S))]


BAD: dict[str, Callable[[RunRecord], object]] = {
    "'once/x' is missing": lambda record: record.convergence.lost.append("'once/x' is missing"),
    "state hashes differ": lambda record: record.convergence.divergence.append("state hashes differ at index 7"),
    "not linearizable": lambda record: setattr(record, "linearizable", False),
    "missed 1 of": lambda record: record.watch_violations.append("a watcher missed 1 of the changes"),
    "an unknown outcome": lambda record: record.election_violations.append("node-1 reported an unknown outcome"),
    "exited unexpectedly": lambda record: record.unexpected_exits.append("node-1 exited unexpectedly with status 70"),
    "timed out after 60 s": lambda record: record.errors.append("timed out after 60 s waiting for an agreed leader"),
}


@pytest.mark.parametrize("says", BAD)
def test_what_must_not_be_fails(says: str) -> None:
    record = good()
    BAD[says](record)
    verdict = check_run(record)
    assert verdict.outcome == FAIL
    assert not verdict.passed
    assert says in "\n".join(verdict.violations)


def test_growth_without_end_fails_a_long_run() -> None:
    record = good()
    record.seconds = MIN_RUN_S
    record.injected *= 20
    assert check_run(record).outcome == PASS
    record.resources = growing()
    verdict = check_run(record)
    assert verdict.outcome == FAIL
    assert "memory_bytes of node-1 grew" in verdict.violations[0]


LACKS: dict[str, Callable[[RunRecord], object]] = {
    "2 faults were injected": lambda record: record.injected.pop(),
    "no kill-leader fault was injected": lambda record: record.injected.__setitem__(0, record.injected[1]),
    "operations overlapped": lambda record: setattr(record, "overlapping", 10),
    "write-once keys": lambda record: setattr(record.convergence, "acknowledged", 10),
    "check was inconclusive": lambda record: setattr(record, "linearizable", None),
}


@pytest.mark.parametrize("says", LACKS)
def test_too_little_is_no_pass(says: str) -> None:
    record = good()
    LACKS[says](record)
    verdict = check_run(record)
    assert verdict.outcome == NOT_ENOUGH
    assert not verdict.passed
    assert says in "\n".join(verdict.missing)


def test_a_fault_that_met_no_traffic_does_not_count() -> None:
    record = good()
    record.injected = [injected._replace(counts=injected.kind != "split") for injected in record.injected]
    verdict = check_run(record)
    assert verdict.outcome == NOT_ENOUGH
    assert verdict.figures.faults_without_effect == 1


def test_a_long_run_needs_more_faults() -> None:
    record = good()
    record.seconds = 200.0
    assert "3 faults were injected; the minimum is 10" in check_run(record).missing


def test_a_violation_is_a_failure_also_where_too_little_was_tried() -> None:
    record = good()
    record.injected.clear()
    record.linearizable = False
    verdict = check_run(record)
    assert verdict.outcome == FAIL
    assert verdict.missing


def test_availability_is_what_was_answered_in_time() -> None:
    samples = [
        OperationSample("all", "get", 0.0, 0.5, "ok"), OperationSample("all", "get", 0.0, 1.5, "ok"),
        OperationSample("all", "put", 0.0, 0.1, "failed"), OperationSample("all", "put", 0.0, 0.1, "unknown"),
        OperationSample("http", "get", 0.0, 0.1, "ok"),
    ]  # fmt: skip
    assert availability(samples, "all") == 0.25
    assert availability(samples, "http") == 1.0
    assert availability(samples, "node-1") == 0.0


def test_acknowledgements_are_of_writes() -> None:
    samples = [OperationSample("all", f, 0.0, t, o) for f, t, o in
               (("put", 3.0, "ok"), ("get", 2.0, "ok"), ("cas", 1.0, "ok"), ("del", 4.0, "unknown"))]  # fmt: skip
    assert acknowledgements(samples) == [1.0, 3.0]


@pytest.mark.parametrize(
    ("acks", "gap"),
    [
        ([1.0, 2.0, 2.3, 2.4, 4.0], 0.3),       # up to the first one after it
        ([1.9, 2.01, 2.4, 2.5, 3.5], 0.39),     # one that was under way is no end of the gap
        ([1.0, 7.0], 5.0),                      # none until much later
        ([1.0], 1.0),                           # none at all: at least as long as was looked
    ],
)
def test_the_gap_after_a_leader_kill(acks: list[float], gap: float) -> None:
    assert gap_after(LeaderKill(2.0, 3.0), acks) == pytest.approx(gap)


# -- what it is told of the nodes --------------------------------------------------------------------------------------


def state(index: int, digest: str, *, alarm: bool = False) -> dict[str, object]:
    problems = ["this node's state at entry 5 differs"] if alarm else []
    return {"applied_index": index, "state_hash": digest, "checks": {"state": not alarm}, "problems": problems}


def test_states_that_differ_are_named() -> None:
    assert compare_states({"a": state(5, "x"), "b": state(5, "x")}) == []
    assert "state hashes differ at index 5: a x, b y" in compare_states({"a": state(5, "x"), "b": state(5, "y")})
    assert "b failed its state check" in compare_states({"a": state(5, "x"), "b": state(5, "x", alarm=True)})[0]


def test_contents_that_differ_are_named() -> None:
    same = {"k": ("v", 1)}
    assert compare_contents({"a": same, "b": dict(same), "c": dict(same)}) == []
    assert compare_contents({"a": same, "b": {}}) == ["a and b differ in 1 keys: 'k'"]
    assert compare_contents({"a": same, "b": {"k": ("v", 2)}}) == ["a and b differ in 1 keys: 'k'"]
    assert compare_contents({"a": {}, "b": same}) == ["a and b differ in 1 keys: 'k'"]


def test_lost_keys_are_named() -> None:
    written = {"once/1": "w:1:5", "once/2": "w:2:5"}
    assert lost(written, {"once/1": ("w:1:5", 1), "once/2": ("w:2:5", 2), "more": ("x", 3)}) == []
    assert lost(written, {"once/1": ("w:1:5", 1)}) == ["'once/2' is missing"]
    assert lost(written, {"once/1": ("other", 1), "once/2": ("w:2:5", 2)}) == [
        "'once/1' has the value 'other', expected 'w:1:5'"
    ]
