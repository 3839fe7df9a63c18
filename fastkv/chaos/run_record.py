"""The observations of a run, which yield its verdict, timeline and chart. Times are relative to its start."""

from dataclasses import dataclass, field
from typing import NamedTuple

from fastkv.chaos import resources
from fastkv.chaos.checks.convergence import Convergence
from fastkv.chaos.checks.queue_checker import QueueReport
from fastkv.chaos.workloads.workload import OperationSample


class InjectedFault(NamedTuple):
    """A fault that was injected. The field names appear in `timeline.json`."""

    kind: str
    who: str
    began: float
    ended: float
    """When the fault had been reverted and all nodes agreed on a leader."""
    withheld: int
    counts: bool
    """Whether the fault had an effect. A partition that blocked no traffic does not count."""


class LeaderPeriod(NamedTuple):
    """The start of a period with one leader. `leader` is empty for a period without a leader."""

    t: float
    leader: str
    term: int


class LeaderKill(NamedTuple):
    """The times at which a leader was killed and restarted."""

    killed: float
    restarted: float


@dataclass
class RunRecord:
    """The observations of one run."""

    mode: str
    seed: int
    nodes: list[str]
    network: str
    seconds: float = 0.0
    """The duration of the workload and faults."""
    samples: list[OperationSample] = field(default_factory=list)
    injected: list[InjectedFault] = field(default_factory=list)
    kills: list[LeaderKill] = field(default_factory=list)
    leaders: list[LeaderPeriod] = field(default_factory=list)
    resources: list[resources.ResourceSample] = field(default_factory=list)
    overlapping: int = 0
    convergence: Convergence = field(default_factory=Convergence)
    linearizable: bool | None = None
    """None if the check was inconclusive."""
    explanation: str = ""
    """The checker's report with its counterexample, if the history did not pass."""
    changes_told: int = 0
    past_reads: int = 0
    watch_violations: list[str] = field(default_factory=list)
    """Violations found in watch events and historical reads."""
    election_violations: list[str] = field(default_factory=list)
    """The losses of a leader that were more than a pause for the other nodes' clients."""
    queues: QueueReport | None = None
    unexpected_exits: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    """Errors that aborted the fault schedule, and violations after the loss of a site."""
