"""The verdict on a run. It passes only if no guarantee was violated and there were enough faults to be conclusive.

Performance is reported, but does not affect the verdict because it depends on the machine.
"""

import statistics
from bisect import bisect_right
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from itertools import pairwise
from typing import Any

from fastkv.chaos.checks.queue_checker import QueueReport
from fastkv.chaos.resources import growth
from fastkv.chaos.run_record import LeaderKill, RunRecord
from fastkv.chaos.scenarios import MODES
from fastkv.chaos.workloads.workload import OperationSample

PASS, FAIL, NOT_ENOUGH = "PASS", "FAIL", "NOT ENOUGH"
AVAILABILITY_LIMIT_S = 1.0
MIN_FAULTS = 3
SECONDS_PER_FAULT = 20.0
"""A run needs at least one fault per this many seconds."""
MIN_OVERLAPPING = 50
MIN_ACKNOWLEDGED = 50
MIN_GAP_WINDOW_S = 1.0
"""The write gap after a leader kill is measured until the restart, but for at least this long."""


@dataclass(frozen=True)
class RunStats:
    """The statistics of a run. The field names appear in JSON output."""

    seconds: float
    operations: int
    ok: int
    failed: int
    unknown: int
    acknowledged_writes: int
    acknowledged_lost: int
    linearizable: str
    availability: float
    """The fraction of operations that succeeded within `AVAILABILITY_LIMIT_S`, for clients that know all nodes."""
    availability_by_kind: dict[str, float]
    longest_write_gap_s: float
    median_gap_after_leader_kill_ms: float | None
    leader_kills: int
    leader_changes: int
    faults: dict[str, int]
    faults_without_effect: int
    overlapping: int
    settled_s: float
    keys: int
    changes_told: int
    past_reads: int
    jobs_pushed: int = 0
    jobs_popped: int = 0
    unknown_pops: int = 0
    jobs_repeated: int = 0


@dataclass(frozen=True)
class RunResult:
    """The verdict on a run, with its reasons and statistics. The field names appear in JSON output."""

    outcome: str
    figures: RunStats
    violations: list[str] = field(default_factory=list)
    missing: list[str] = field(default_factory=list)
    """The reasons why the run is inconclusive."""
    explanation: str = ""

    @property
    def passed(self) -> bool:
        """Whether the run was conclusive and found no violation."""
        return self.outcome == PASS

    def as_dict(self) -> dict[str, Any]:
        """Return the result as JSON-serializable values."""
        return asdict(self)


def check_run(record: RunRecord) -> RunResult:
    """Decide whether a run passed."""
    grown, undersampled = growth(record.resources, record.seconds)
    violations = [
        *(f"acknowledged write lost: {text}" for text in record.convergence.lost),
        *(f"nodes diverged: {text}" for text in record.convergence.divergence),
        *record.watch_violations,
        *record.election_violations,
        *(record.queues.violations if record.queues else ()),
        *record.unexpected_exits,
        *record.errors,
        *grown,
    ]
    if record.linearizable is False:
        violations.insert(0, "the history is not linearizable")
    missing = [*missing_coverage(record), *undersampled]
    if record.linearizable is None:
        missing.append("the linearizability check was inconclusive")
    if record.queues and not record.queues.delivered:
        missing.append("no job was popped from a queue")
    outcome = FAIL if violations else NOT_ENOUGH if missing else PASS
    return RunResult(outcome, _figures(record), violations, missing, record.explanation)


def missing_coverage(record: RunRecord) -> list[str]:
    """Report the faults and operations that the run still needs to be conclusive."""
    missing = []
    counted = Counter(injected.kind for injected in record.injected if injected.counts)
    least = max(MIN_FAULTS, int(record.seconds / SECONDS_PER_FAULT))
    if counted.total() < least:
        missing.append(f"{counted.total()} faults were injected; the minimum is {least}")
    missing += [f"no {kind} fault was injected" for kind in MODES[record.mode].required if not counted[kind]]
    if record.overlapping < MIN_OVERLAPPING:
        missing.append(f"{record.overlapping} operations overlapped on a key; the minimum is {MIN_OVERLAPPING}")
    if record.convergence.acknowledged < MIN_ACKNOWLEDGED and not record.convergence.lost:
        missing.append(f"{record.convergence.acknowledged} write-once keys were acknowledged; "
                       f"the minimum is {MIN_ACKNOWLEDGED}")  # fmt: skip
    return missing


def _figures(record: RunRecord) -> RunStats:
    outcomes = Counter(sample.outcome for sample in record.samples)
    acks = acknowledgements(record.samples)
    gaps = [gap_after(kill, acks) for kill in record.kills]
    by_kind = {kind: availability(record.samples, kind) for kind in sorted({s.kind for s in record.samples})}
    queues = record.queues or QueueReport(0, 0, 0, [])
    return RunStats(
        seconds=record.seconds,
        operations=len(record.samples),
        ok=outcomes["ok"],
        failed=outcomes["failed"],
        unknown=outcomes["unknown"],
        acknowledged_writes=len(acks),
        acknowledged_lost=len(record.convergence.lost),
        linearizable={True: "yes", False: "no", None: "unknown"}[record.linearizable],
        availability=by_kind.get("all", 0.0),
        availability_by_kind=by_kind,
        longest_write_gap_s=max((b - a for a, b in pairwise([0.0, *acks, record.seconds])), default=0.0),
        median_gap_after_leader_kill_ms=statistics.median(gaps) * 1000 if gaps else None,
        leader_kills=len(record.kills),
        leader_changes=max(0, len({period.term for period in record.leaders if period.leader}) - 1),
        faults=dict(Counter(injected.kind for injected in record.injected if injected.counts)),
        faults_without_effect=sum(not injected.counts for injected in record.injected),
        overlapping=record.overlapping,
        settled_s=record.convergence.settled_s,
        keys=record.convergence.keys,
        changes_told=record.changes_told,
        past_reads=record.past_reads,
        jobs_pushed=queues.acknowledged,
        jobs_popped=queues.delivered,
        unknown_pops=queues.unknown_pops,
        jobs_repeated=queues.repeated,
    )


def acknowledgements(samples: Sequence[OperationSample]) -> list[float]:
    """Return the sorted times at which writes were acknowledged."""
    return sorted(sample.ended for sample in samples if sample.outcome == "ok" and sample.f != "get")


def availability(samples: Sequence[OperationSample], kind: str) -> float:
    """Return the fraction of operations by clients of this kind that succeeded in time, or 0 if there were none."""
    own = [sample for sample in samples if sample.kind == kind]
    completed = sum(sample.outcome == "ok" and sample.ended - sample.began <= AVAILABILITY_LIMIT_S for sample in own)
    return completed / len(own) if own else 0.0


def gap_after(kill: LeaderKill, acks: Sequence[float]) -> float:
    """Return the longest time without an acknowledged write after a leader was killed."""
    until = max(kill.restarted, kill.killed + MIN_GAP_WINDOW_S)
    first = bisect_right(acks, kill.killed)
    last = bisect_right(acks, until)
    moments = [kill.killed, *acks[first:last]]
    if last == first:       # no acknowledgement in the window: extend to the next one
        moments.append(acks[last] if last < len(acks) else until)
    return max(b - a for a, b in pairwise(moments))
