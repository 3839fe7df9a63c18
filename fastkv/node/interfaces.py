"""A node's external interfaces and parameters, and the status that it receives from peers."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

from fastkv.model.sites import Promotion
from fastkv.storage.interfaces import Disk
from fastkv.version import PROTOCOL_VERSION


class Transport(Protocol):
    """The links to the other nodes. Each link carries frames to one peer, and may lose any of them.

    Frames arrive in order, except that Raft messages of the kinds in `raft.messages.URGENT` may overtake others.
    """

    def send(self, node_id: str, frame: bytes) -> bool:
        """Queue a frame. Return False if the link is down, in which case the frame was certainly not sent."""

    def flush(self) -> None:
        """Send the queued frames, with one write per link."""

    def is_responsive(self, node_id: str) -> bool:
        """Return whether the link to a peer is up, and its frames are known to arrive."""

    @property
    def reached(self) -> Mapping[str, str]:
        """The address of each peer whose link is up."""


class LagRecord(Protocol):
    """Persists how far cluster time lags this node's wall clock; see `cluster_time`."""

    @property
    def lag_ms(self) -> int | None:
        """The last value that was saved, or None."""

    def save(self, lag_ms: int) -> None:
        """Start persisting a new value, without blocking."""


@dataclass(slots=True)
class MemoryLagRecord:
    """An in-memory `LagRecord`."""

    lag_ms: int | None = None

    def save(self, lag_ms: int) -> None:
        """Store the value."""
        self.lag_ms = lag_ms


Addresses = dict[str, tuple[str, ...]]
"""The candidate addresses of each node: from the membership, from the node itself, and from the configuration.

No source is always right. A node that moves reports its address before the membership has it. A node that was down for
a long time replays old memberships. And if all nodes moved at the same time, none has received another's address.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Listeners:
    """What a node calls in the services and the APIs. None of them is called before the node is constructed."""

    on_auth_change: Callable[[], bool]
    """Called when an auth change is applied. Returns whether the requests in flight must be rejected."""
    admit_reply: Callable[[int], bool]
    """Counts a large reply, or returns False if it has to wait."""
    on_message: Callable[[bytes, bytes, bool, int], object]
    """Receives the channel and the message of each PUBLISH by a script, whether it was SPUBLISH, and its index."""
    relay: Callable[[bytes, bytes, bool], object]
    """Receives the messages of the scripts that this node has executed, without their index, for the other shards."""
    on_entries_skipped: Callable[[], object]
    """Called when a snapshot has replaced entries, whose messages are then never delivered."""
    has_subscribers: Callable[[], bool]
    """While it returns True, a follower polls the commit index, as for its watches."""
    count_subscribers: Callable[[bytes, bool], int]
    """Returns the reply to a script's PUBLISH or, with True, SPUBLISH."""
    redirect: Callable[[int], bytes]
    """Returns the Redis error for a slot that this shard does not serve."""
    server_commands: Callable[..., bytes]
    """Executes a script's command about the server."""
    on_cursor: Callable[[bytes], None]
    """Receives the key of each SCAN cursor that this node issues."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Host:
    """What a node needs from the process that runs it."""

    transport: Transport
    listeners: Listeners
    run_soon: Callable[[], None]
    """Calls `Node.run_iteration` once, after all available input is read."""
    run_now: Callable[[], None]
    """Like `run_soon`, but may do so before it returns."""
    count_ticks: Callable[[], None]
    """Reports the ticks that have elapsed while the node was asleep."""
    clock: Callable[[], int]
    """Returns monotonic nanoseconds, which also advance while the process is paused or the machine is suspended."""
    wall_ms: Callable[[], int]
    lag_record: LagRecord
    disk: Disk | None
    on_members: Callable[[Addresses], None]
    """Receives the peers and their addresses, whenever they change."""
    on_removed: Callable[[str], None]
    """Receives the reason when the cluster has removed this node."""
    on_bootstrap_rejected: Callable[[], None]
    """Persists that the cluster rejects this node as an initial member, although its configuration lists it as one."""
    report: Callable[[], dict[str, Any]]
    """Returns extra data for the node's status."""
    checks_every_event: bool
    """Whether the node checks all its invariants after every event, instead of the cheap ones at each maintenance."""


@dataclass(frozen=True, slots=True)
class NodeParameters:
    """The identity and limits of one node."""

    node_id: str
    disk: int
    """The disk ID of this node's data directory; see `peer_identities`."""
    tick_ms: float
    request_timeout_ticks: int
    """After this timeout, a write fails with OUTCOME_UNKNOWN and a read with TIMEOUT."""
    leader_wait_ticks: int
    """How long a request may wait for a leader before it fails with NO_LEADER."""
    read_retry_ticks: int
    """How long to wait for a read index before retrying with a new context."""
    status_ticks: int
    """The interval between status broadcasts. A change of role or term is broadcast immediately."""
    status_expiry_ticks: int
    """A peer that sends no status for this long is shown as Unknown."""
    value_limit_bytes: int
    open_limit_bytes: int
    """The maximum size of a batch. Further writes go to the next one, and further reads fail with OVERLOADED."""
    waiting_limit_bytes: int
    """The maximum size of the writes waiting for a leader or its reply. Further writes fail with OVERLOADED.

    Half as much may wait in the full batches of each ingress.
    """
    log_memory_bytes: int
    """The size of the log kept in memory for lagging followers. Older entries are read from disk."""
    snapshot_log_bytes: int
    """The size of the log kept on disk for lagging members. A member that needs older entries fetches a snapshot."""
    snapshot_chunk_bytes: int
    snapshot_window_bytes: int
    """The maximum snapshot bytes that are requested but not yet received."""
    snapshot_timeout_ticks: int
    """How long a snapshot fetch waits for a reply before it retries. The other waits of a transfer are multiples."""
    member_update_ticks: int = 1
    """The interval at which a busy node checks for membership updates to propose."""
    loaded_ticks: int = 1
    """The interval of maintenance under load."""
    sparse_ticks: int = 1
    """The interval of maintenance while requests are few and small."""
    idle_ticks: int = 1
    """The maintenance interval of an idle node."""
    clock_drift: float = 0.001
    """The fraction by which two nodes' clock rates may differ without early expiry; see `cluster_time`."""
    max_disk_lag_ticks: int = 150
    """How long a leader's disk may lack entries that a majority has before it transfers leadership."""
    lease_reads: bool = False
    """Whether the leader serves all linearizable reads from its lease, not only those that request it."""
    redis_lease_reads: bool = False
    """Whether it serves those of Redis clients from its lease."""
    raft_address: str = ""
    http_address: str = ""
    configured: Mapping[str, str] = field(default_factory=dict)
    """The nodes' binary protocol addresses from this node's configuration."""
    site: str = ""
    """This node's site in its configuration, if that names one."""
    watches: int = 16_384
    """The maximum number of open watches."""
    prompt_watches: bool = False
    """Whether a follower with watches asks for the commit index instead of waiting for it."""
    peer_frame_bytes: int = 64 << 20
    """The largest frame that a peer accepts."""
    command_slice_bytes: int = 4 << 20
    """No further Redis request joins an entry of this size. Twice this and the largest request must fit a frame."""
    client_reply_bytes: int = 32 << 20
    """Pipelined Redis commands are refused once the replies to a client within one batch exceed this."""
    reserve_bytes: int = 0
    """The disk space that is kept for deletions; 0 for a default that depends on the disk. See `disk_budget`."""
    recency_bytes: int = 64 << 20
    """The maximum memory for the read times of LRU eviction."""
    databases: int = 16
    """Clients may use the databases with lower numbers."""
    watch_unread_bytes: int = 1 << 20
    """A watch with more unread bytes than this is terminated."""
    watch_progress_ticks: int = 1000
    """The maximum time without events before a watch receives a progress notification."""
    protocol_version: int = PROTOCOL_VERSION
    """The newest protocol version that this node may use."""


class ClockReading(NamedTuple):
    """A node's clocks at the moment when it sent a status; see `peer_clocks`."""

    run: str
    """Identifies the process, because monotonic clocks of different runs cannot be compared."""
    steady_ns: int
    wall_ms: int
    echoes: dict[str, int]
    """A lower bound on each peer's monotonic clock."""


class SiteReport(NamedTuple):
    """What a member of a cluster with sites adds to its status."""

    age_ms: int | None
    """The time since its state had all acknowledged writes; None if that is unknown."""
    is_superseded: bool
    promotions: tuple[Promotion, ...]


@dataclass(slots=True)
class PeerStatus:
    """The latest status that a peer reported."""

    role: int
    term: int
    commit_index: int
    applied_index: int
    leader: str
    raft_address: str
    http_address: str
    received_tick: int
    disks: dict[str, int]
    """The members' disk IDs in the membership that the peer has applied."""
    has_space: bool
    """Whether the peer's disk has room for more data."""
    protocol: int = PROTOCOL_VERSION
    """The newest protocol version that the peer supports."""
    release: str = ""
    """The peer's fastkv version."""
    report: dict[str, Any] = field(default_factory=dict)
    """The unvalidated report of the peer's server; see `fastkv.server.monitoring.overview`."""
    time: tuple[int, int] | None = None
    """Cluster time, and the term from which it derives; see `cluster_time`."""
    reached: dict[str, str] = field(default_factory=dict)
    """The address of each node to which the peer has a link."""
    clocks: ClockReading | None = None
    disk_state: int = 0
    """The peer's `DiskState`."""
    is_mostly_store: bool = False
    """Whether the peer's store takes most of its disk."""
    needs_pause: bool = False
    """Whether the peer's log is outgrowing its disk, because it applies entries more slowly than they arrive."""
    has_long_work: bool = False
    """Whether the peer is making progress with a long request; see `long_work`."""
    limits: tuple[int, ...] = ()
    """The `RequestLimits` of the peer's settings."""
    catching_up: dict[str, int] = field(default_factory=dict)
    """For each member that is catching up, how many milliseconds it may yet be silent; see `catch_up`."""
    snapshot_attempts: int = 0
    """The number of snapshots that the peer has begun to fetch since it last caught up."""
    site: SiteReport | None = None
    stored: dict[int, tuple[int, int]] = field(default_factory=dict)
    """For each member's disk ID, the term and index of a committed entry that has been on it; see `reverts`."""
