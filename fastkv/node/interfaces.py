"""What a node needs from outside, and its limits. All times are ticks."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

from fastkv.version import OLDEST_PROTOCOL_VERSION


class Transport(Protocol):
    """Links to the other nodes: each carries this node's frames to one peer, and may lose them all.

    Frames arrive in order, except that Raft's messages of the kinds in `raft.messages.URGENT` may overtake others.
    """

    def send(self, node_id: str, frame: bytes) -> bool:
        """Queue a frame. False when the link is down: then the frame was certainly not sent."""

    def flush(self) -> None:
        """Send what has been queued since the last flush, one write a link."""

    @property
    def reached(self) -> Mapping[str, str]:
        """The address at which each peer was reached. It has only peers whose link is up."""


class LagRecord(Protocol):
    """Keeps across restarts how far the cluster's time lags this node's wall clock; see `cluster_time`."""

    @property
    def lag_ms(self) -> int | None:
        """The last value that was saved, or None."""

    def save(self, lag_ms: int) -> None:
        """Start to make a new value durable, without blocking."""


@dataclass(slots=True)
class MemoryLagRecord:
    """A `LagRecord` without a file."""

    lag_ms: int | None = None

    def save(self, lag_ms: int) -> None:
        """Keep the value."""
        self.lag_ms = lag_ms


Addresses = dict[str, tuple[str, ...]]
"""The possible addresses of each node: from the membership, from the node itself, and from the configuration.

None of them is always right. A node that moves reports its address before the membership has it. A node that was away
for long replays old memberships. And if all nodes have moved at once, none has heard from any other.
"""


@dataclass(frozen=True, slots=True)
class NodeParameters:
    """Limits of one node; durations in ticks."""

    node_id: str
    disk: int
    """The number of this node's data directory (see `peer_identities`)."""
    tick_ms: float
    request_timeout_ticks: int
    """A write that has not been applied by then is answered OUTCOME_UNKNOWN, a read TIMEOUT."""
    leader_wait_ticks: int
    """How long a request may wait for a leader before it is answered NO_LEADER."""
    read_retry_ticks: int
    """A read confirmation that has not come by then is asked for again, with a fresh context."""
    status_ticks: int
    """How often peers are told this node's role, term and indexes; a change is told at once."""
    status_expiry_ticks: int
    """A peer not heard from for this long is shown as Unknown."""
    waiting_limit_bytes: int
    """Writes that may wait for a leader, or for the leader's answer, before more are refused as OVERLOADED."""
    log_memory_bytes: int
    """Log entries kept in memory for followers that lag; older ones are read from disk."""
    snapshot_log_bytes: int
    """Log kept on disk for members that lag; one that needs older entries fetches a snapshot."""
    snapshot_chunk_bytes: int
    snapshot_window_bytes: int
    """How much of a snapshot may be asked for and not received yet."""
    snapshot_timeout_ticks: int
    """How long a fetch waits for an answer before it asks again, and then another member."""
    member_update_ticks: int = 1
    """While it works, the node looks around among the members every so many ticks."""
    idle_ticks: int = 1
    """A node that has nothing to do looks after itself every so many ticks."""
    clock_drift: float = 0.001
    """By which part the speeds of two nodes' clocks may differ without anything ending early; see `cluster_time`."""
    max_disk_lag_ticks: int = 150
    """How long a leader's disk may lack entries that a majority has, before the leader hands over."""
    lease_reads: bool = False
    """Whether a leader answers all linearizable reads by its lease, not only those that ask for it."""
    raft_address: str = ""
    http_address: str = ""
    configured: Mapping[str, str] = field(default_factory=dict)
    """The raw-TCP addresses of nodes by this node's own configuration."""
    watches: int = 16_384
    """How many watches there may be at a time."""
    watch_unread_bytes: int = 1 << 20
    """A watcher that has not read so much of what it got is ended."""
    watch_progress_ticks: int = 1000
    """A watcher that hears nothing for so long is told up to where there is nothing for it."""
    protocol_version: int = OLDEST_PROTOCOL_VERSION
    """The newest version of the protocol that this node may speak."""


class ClockReading(NamedTuple):
    """A node's clocks at the moment when it sent a status; see `peer_clocks`."""

    run: str
    """Identifies the process: steady clocks of different runs cannot be compared."""
    steady_ns: int
    wall_ms: int
    echoes: dict[str, int]
    """A lower bound of each peer's steady clock."""


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """What a peer last said of itself."""

    role: int
    term: int
    commit_index: int
    applied_index: int
    leader: str
    raft_address: str
    http_address: str
    received_tick: int
    disks: dict[str, int]
    """The disks by which it knows the members, as of what it has applied."""
    has_space: bool
    """Whether its disk has room."""
    protocol: int = 1
    """The newest version of the protocol that it speaks."""
    release: str = ""
    """Its version of fastkv; empty if it does not send one."""
    report: dict[str, Any] = field(default_factory=dict)
    """What its server says of it, unchecked: see `fastkv.server.overview`."""
    time: tuple[int, int] | None = None
    """The cluster's time, and the term of the leader whose time it is; see `cluster_time`."""
    reached: dict[str, str] = field(default_factory=dict)
    """The address at which it has reached each node that it is linked to."""
    clocks: ClockReading | None = None
    """None if it runs an older release."""
