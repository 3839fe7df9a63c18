"""Checks that the loss of a leader only delays the writes at the other nodes (docs/adr/0183)."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

LEADER_FAULTS = frozenset({"kill-leader", "pause-leader", "isolate-leader"})
TIMED_OUT_S = 4.0
"""A write that has taken this long may have reached the default of `limits.request_timeout_ms`."""


class UnknownOutcome(NamedTuple):
    """A node's own response that a write may or may not have been applied. Times are from `time.monotonic`."""

    address: str
    began: float
    ended: float


class LeaderLoss(NamedTuple):
    """The duration of one of LEADER_FAULTS. Times are from `time.monotonic`."""

    kind: str
    began: float
    ended: float
    survivors: dict[str, str]
    """The names by address of the nodes that kept running and installed no snapshot, so that they saw the whole log."""


def check_elections(losses: Iterable[LeaderLoss], responses: Sequence[UnknownOutcome]) -> list[str]:
    """Describe each fault during which a survivor has given up a write before its timeout."""
    violations = []
    for loss in losses:
        nodes = [
            loss.survivors[address] for address, began, ended in responses
            if address in loss.survivors and loss.began <= began and ended <= min(loss.ended, began + TIMED_OUT_S)
        ]  # fmt: skip
        if nodes:
            names = " and ".join(sorted(set(nodes)))
            violations.append(f"{names} reported an unknown outcome for {len(nodes)} writes during {loss.kind}")
    return violations
