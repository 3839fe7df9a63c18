"""The record of a run, from which verdict, timeline and chart are made. Times count from its start."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

from fastkv.chaos import resources
from fastkv.chaos.convergence import Convergence
from fastkv.chaos.workload import OperationSample


class InjectedFault(NamedTuple):
    """A fault that was carried out."""

    kind: str
    who: str
    began: float
    ended: float
    """When it was undone and the cluster had a leader that all knew."""
    withheld: int
    counts: bool
    """Whether it did anything: a cut link over which nothing was sent meanwhile is no fault."""


class LeaderPeriod(NamedTuple):
    """The time from which a node led; an empty name if none did."""

    t: float
    leader: str
    term: int


class LeaderKill(NamedTuple):
    """A leader was killed, and started again."""

    killed: float
    restarted: float


@dataclass
class RunRecord:
    """The record of one run."""

    mode: str
    seed: int
    nodes: list[str]
    network: str
    seconds: float = 0.0
    """How long clients and faults were at work."""
    samples: list[OperationSample] = field(default_factory=list)
    injected: list[InjectedFault] = field(default_factory=list)
    kills: list[LeaderKill] = field(default_factory=list)
    leaders: list[LeaderPeriod] = field(default_factory=list)
    resources: list[resources.ResourceSample] = field(default_factory=list)
    overlapping: int = 0
    convergence: Convergence = field(default_factory=Convergence)
    linearizable: bool | None = None
    """None: the search did not come to an end."""
    explanation: str = ""
    """Of a history that is not linearizable: the smallest part of it that shows so."""
    changes_told: int = 0
    past_reads: int = 0
    watch_violations: list[str] = field(default_factory=list)
    """How watches, and reads of the past, have broken their promises."""
    unexpected_exits: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    """What kept the run from going on as it was meant to."""
