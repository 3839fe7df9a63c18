"""Roles, errors and parameters of the Raft core."""

from dataclasses import dataclass
from typing import Final, NamedTuple

from fastkv.support.invariants import InvariantViolation

FOLLOWER: Final = 0
PRE_CANDIDATE: Final = 1
CANDIDATE: Final = 2
LEADER: Final = 3
LEARNER: Final = 4

REMOTE_TIMEOUTS: Final = 5
"""Whatever depends on a round trip to another site waits for this many election timeouts instead of one."""

ROLE_NAMES = ("follower", "pre-candidate", "candidate", "leader", "learner")


class ProposalRefused(Exception):
    """The proposal was not appended, so it will never be applied."""


class NotLeader(ProposalRefused):
    """This node is not the leader."""


class Transferring(ProposalRefused):
    """A leadership transfer or a switch of sites is in progress. The new leader will accept the proposal shortly."""


class Overloaded(ProposalRefused):
    """The uncommitted entries would exceed `max_uncommitted_bytes`."""


class DiskReverted(InvariantViolation):
    """This member has lost entries that were durable, and perhaps a vote. It must never act as that member again."""


class Leadership(NamedTuple):
    """This node's role and term, and the known leader ("" if there is none)."""

    role: int
    leader: str
    term: int


@dataclass(frozen=True, slots=True)
class RaftParameters:
    """The limits of one member. Durations are in ticks, except for `leader_lease_ns`."""

    node_id: str
    election_ticks: int = 20
    """A follower campaigns after a random time in [election_ticks, 2 × election_ticks) without a leader."""
    heartbeat_ticks: int = 5
    max_append_bytes: int = 1 << 20
    """The maximum size of the entries in one APPEND. A larger entry is sent alone."""
    max_append_entries: int = 16384
    max_inflight_bytes: int = 8 << 20
    """The maximum unacknowledged bytes per follower."""
    max_uncommitted_bytes: int = 64 << 20
    """The maximum bytes that the leader has appended but not committed. Further proposals are refused."""
    leader_lease_ns: int = 0
    """The leader lease that this member grants, and the longest that it uses; 0 for none. It is measured by the
    leader's clock, and must be shorter than `election_ticks`, because clocks may run fast and ticks may be late.
    """
    restart_ticks: int = 0
    """How long a restarted member neither votes nor campaigns. It must outlast any lease that it may have granted."""
    busy_ticks: int = 300
    """For how long after a member's last other message its BUSY messages count."""
    pre_vote: bool = True
    check_quorum: bool = True
    defers_followers: bool = True
    """Whether to defer followers that the quorum does not need until the next tick; see `deferred_followers`."""

    def __post_init__(self) -> None:
        if not 0 < self.heartbeat_ticks < self.election_ticks:
            raise ValueError("heartbeat_ticks must be positive and less than election_ticks")
