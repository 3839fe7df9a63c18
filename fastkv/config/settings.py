"""All settings of a node, with units, defaults and bounds. They are frozen: a running node is never reconfigured.

Each setting that can appear in the file has a `Rule` (see `parsers`) with its allowed values and its description. The
loader, the error messages and docs/configuration.md all use that rule, so they cannot disagree.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from operator import attrgetter
from pathlib import Path
from typing import Any, NamedTuple

from fastkv.config.fields import OFF, integer, optional_path, setting
from fastkv.config.parsers import Rule, read_host, read_verbatim
from fastkv.version import OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION

KIB = 1024
MIB = 1024 * KIB
GIB = 1024 * MIB

HTTP_PORT_OFFSET = 920
"""The default HTTP port is the binary protocol port minus this offset: 9001 gives 8081."""

APPENDS_PER_ITERATION = 16
"""One event-loop iteration accepts writes for this many full-size APPENDs; more are rejected as OVERLOADED."""

AUTO = "auto"
"""The value of a setting that is derived from others."""


class HostPort(NamedTuple):
    """A host name or address, and a port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class NodeAddress:
    """The addresses of one node. `raft` is the binary protocol port, used by both peers and clients."""

    raft: HostPort
    http: HostPort


@dataclass(frozen=True, slots=True)
class ClusterSettings:
    """The cluster's name and members."""

    name: str = setting(
        "fastkv",
        Rule(
            str,
            "A node refuses nodes, clients and data directories that belong to another cluster.",
            read=read_verbatim,
        ),
    )
    bootstrap_id: str = setting(
        "node-1",
        Rule(str, "The node that calls the first election of a new cluster at once. Default: the first node."),
    )
    join: bool = setting(
        False,
        Rule(
            bool,
            "Whether this node, while its data directory is empty, waits to be added to an existing cluster instead of "
            "founding one with `cluster.nodes`. Also `--join`, `KV_JOIN`.",
        ),
    )
    protocol_version: int = integer(
        PROTOCOL_VERSION, "version", OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION,
        "The newest version of the protocol that this node speaks. While one node is held at that of the former "
        "release, the cluster speaks it, and can go back to that release ([upgrades](upgrades.md)). Also "
        "`--protocol-version`, `KV_PROTOCOL_VERSION`.",
    )
    data_dir: Path = Path("data")
    """The parent of the data directories: each node uses `data_dir`/`node_id`."""
    nodes: Mapping[str, NodeAddress] = field(
        default_factory=lambda: {"node-1": NodeAddress(HostPort("127.0.0.1", 9001), HostPort("127.0.0.1", 8081))}
    )


@dataclass(frozen=True, slots=True)
class ServerSettings:
    """The address and ports that this node listens on. After loading, these are the effective values."""

    host: str = setting(
        "127.0.0.1",
        Rule(
            str,
            "The address to listen on; `0.0.0.0` is every IPv4 address of the machine, `::` every address. Default: "
            "the host in the node's own address, 127.0.0.1 for localhost.",
            read=read_host,
        ),
    )
    raft_port: int = integer(
        9001, "port", 1, 65_535,
        "The port to listen on, if others reach the node by another one. Default: that of its address.",
    )
    http_port: int = integer(8081, "port", 1, 65_535, "The same for HTTP.")
    redis_port: int = integer(
        0, "port", 0, 65_535,
        "One more port for Redis clients, such as 6379, which the raw-TCP port serves as well. 0: none.",
    )
    redis_reads: str = setting(
        "linearizable",
        Rule(
            str,
            "How Redis clients read until they say READONLY or READWRITE. A stale read is answered from what this "
            "node has, and may miss what other connections have written.",
            choices=("linearizable", "stale"),
        ),
    )


@dataclass(frozen=True, slots=True)
class RaftSettings:
    """Raft timing and flow control."""

    election_timeout_ms: int = integer(
        100, "ms", 15, 600_000,
        "How long a follower waits for a leader before it calls an election; each wait is drawn from one to two times "
        "this. At least 3 × heartbeat_timeout_ms.",
    )
    heartbeat_timeout_ms: int = integer(25, "ms", 5, 200_000, "How often a leader tells its followers that it is there.")
    max_append_bytes: int = integer(1 * MIB, "bytes", 4 * KIB, 8 * MIB, "The most that one message carries.")
    max_append_entries: int = integer(16_384, "entries", 1, 1_000_000, "The most entries that one message carries.")
    max_inflight_bytes: int = integer(
        8 * MIB, "bytes", 4 * KIB, 1 * GIB, "The most that is on its way to one follower before the leader waits."
    )
    max_uncommitted_bytes: int = integer(
        64 * MIB, "bytes", 1 * MIB, 4 * GIB,
        "The most that waits to be committed. Beyond it, writes are refused as OVERLOADED.",
    )
    log_memory_bytes: int = integer(
        64 * MIB, "bytes", 1 * MIB, 16 * GIB,
        "Log entries kept in memory for followers that lag; older ones are read from disk.",
    )
    snapshot_log_bytes: int = integer(
        256 * MIB, "bytes", 64 * KIB, 1024 * GIB,
        "Log kept on disk for members that lag; one that needs older entries is sent a snapshot instead. Until it has "
        "caught up, more is kept: four times this, or twice the size of the store.",
    )
    snapshot_chunk_bytes: int = integer(
        256 * KIB, "bytes", 4 * KIB, 8 * MIB, "How much of a snapshot one message carries."
    )
    snapshot_window_bytes: int = integer(
        2 * MIB, "bytes", 4 * KIB, 256 * MIB, "How much of a snapshot may be on its way to a node that fetches one."
    )
    snapshot_timeout_ms: int = integer(
        1000, "ms", 10, 600_000, "A node that fetches a snapshot asks another member after so long without an answer."
    )
    reads: str = setting(
        "read-index",
        Rule(
            str,
            "How linearizable reads are confirmed: by a round of messages, or by the leader's lease, which saves "
            "each read on the leader that round trip. The round assumes nothing. The lease needs "
            "clocks that run at rates within 10 % of each other and never stand still, so it is not for virtual "
            "machines that are paused or migrated while they run.",
            choices=("read-index", "lease"),
        ),
    )
    spares: bool = setting(
        True,
        Rule(
            bool,
            "Under load, a follower that the majority does not need gets its entries together, five times in a "
            "heartbeat. That saves work and syncs; if another node stalls, requests wait so long for it to step in.",
        ),
    )

    @property
    def open_limit_bytes(self) -> int:
        """The maximum bytes of writes that a node batches in one event-loop iteration."""
        return APPENDS_PER_ITERATION * self.max_append_bytes


@dataclass(frozen=True, slots=True)
class PostgresSettings:
    """The PostgreSQL connection, for `storage.engine: postgres`."""

    host: str = setting("localhost", Rule(str, "The server: a name, an address, or the directory of its socket."))
    port: int = integer(5432, "port", 1, 65_535, "The server's port.")
    database: str = setting("fastkv", Rule(str, "The database. It has to exist, with the encoding UTF8."))
    user: str = setting("fastkv", Rule(str, "The role to log in as. It may make schemas in the database."))
    password_file: str = optional_path(
        "A file with the role's password. `off`: `KV_DB_PASSWORD`, or what libpq knows, such as `~/.pgpass`.",
        secret=True,
    )
    ssl_mode: str = setting(
        AUTO,
        Rule(
            str,
            "Whether the connection is encrypted, and the server's certificate checked. `auto`: as `PGSSLMODE` or "
            "libpq's other settings specify, otherwise `prefer`.",
            choices=(AUTO, "disable", "allow", "prefer", "require", "verify-ca", "verify-full"),
        ),
    )
    schema: str = setting(
        AUTO,
        Rule(str, "The schema that this node has for itself. `auto`: its id, with `_` for all but letters and digits."),
    )
    password: str = field(default="", repr=False)
    """From `KV_DB_PASSWORD`. It cannot be set in the file and is never displayed."""

    @property
    def location(self) -> str:
        """`host:port/database`, for messages."""
        return f"{HostPort(self.host, self.port)}/{self.database}"

    def schema_of(self, node_id: str) -> str:
        """Return the schema name for a node."""
        return re.sub(r"[^a-z0-9]", "_", node_id.lower()) if self.schema == AUTO else self.schema


@dataclass(frozen=True, slots=True)
class StorageSettings:
    """The write-ahead log, the memtables and the store."""

    engine: str = setting(
        "lmdb",
        Rule(
            str,
            "Where checkpoints go: into LMDB's file in the data directory, or into PostgreSQL as well, first "
            "([PostgreSQL](postgres.md)).",
            choices=("lmdb", "postgres"),
            aliases={"postgresql": "postgres"},
        ),
    )
    segment_bytes: int = integer(
        64 * MIB, "bytes", 64 * KIB, 1 * GIB,
        "Size of one file of the write-ahead log; a multiple of 4096.",
        multiple=4096,
    )
    memtable_bytes: int = integer(
        64 * MIB, "bytes", 64 * KIB, 4 * GIB,
        "A checkpoint begins when this much has changed since the last one. A store of several million keys gets up to "
        "as much for each half a million, up to a 20th of the memory.",
    )
    cache_bytes: int = integer(
        0, "bytes", 0, 64 * GIB,
        "The most memory for copies of the store's records, which spare the node a search in the store's file. 0: an "
        "eighth of the memory; less than 32 KiB: none.",
    )
    checkpoint_age_s: int = integer(30, "s", 1, 86_400, "A checkpoint begins when the oldest change is this old.")
    checkpoint_wal_bytes: int = integer(
        256 * MIB, "bytes", 1 * MIB, 64 * GIB,
        "A checkpoint begins when this much log would have to be replayed, or as much as the memtable may have.",
    )
    lmdb_map_bytes: int = integer(
        64 * GIB, "bytes", 16 * MIB, 16_384 * GIB,
        "Address space for LMDB's file, neither memory nor disk. A store that outgrows it is given twice as much.",
    )
    verify_bytes: int = integer(
        256 * MIB, "bytes", 0, 16_384 * GIB,
        "How large the content of a store may be for a start to compare all of it with its hash. Of a larger store, a "
        "start checks only the pages of the trees; `fastkv check` reads all.",
    )
    postgres: PostgresSettings = field(default_factory=PostgresSettings)


@dataclass(frozen=True, slots=True)
class Limits:
    """Resource limits per request, per client and per node."""

    value_bytes: int = integer(1 * MIB, "bytes", 1, 16 * MIB, "The longest value.")
    client_frame_bytes: int = integer(4 * MIB, "bytes", 64 * KIB, 64 * MIB, "The longest frame that a client may send.")
    peer_frame_bytes: int = integer(
        64 * MIB, "bytes", 1 * MIB, 256 * MIB,
        "The longest frame that another node may send, and the most that waits to be sent to it.",
    )
    hello_bytes: int = integer(4096, "bytes", 512, 64 * KIB, "The longest frame before a connection has said who it is.")
    http_body_bytes: int = integer(8 * MIB, "bytes", 1 * KIB, 256 * MIB, "The longest body of an HTTP request.")
    connections: int = integer(16_384, "connections", 8, 1_000_000, "Connections at a time, on each of the two ports.")
    output_bytes: int = integer(
        8 * MIB, "bytes", 64 * KIB, 1 * GIB,
        "Replies that may wait for a client that does not read them. Beyond it, the node executes none of its "
        "requests, and closes the connection after 30 s without progress.",
    )
    request_timeout_ms: int = integer(
        5000, "ms", 100, 600_000, "A write without a result by then is answered OUTCOME_UNKNOWN, a read TIMEOUT."
    )
    leader_wait_ms: int = integer(
        1000, "ms", 0, 600_000,
        "How long a request waits for a leader before it is answered NO_LEADER. A write waits half as long for a store "
        "that is behind, and is then answered OVERLOADED.",
    )
    scan_page_items: int = integer(1000, "items", 1, 100_000, "The most items on one page of a scan.")
    scan_page_bytes: int = integer(1 * MIB, "bytes", 1 * KIB, 32 * MIB, "The most bytes on one page of a scan.")
    snapshots: int = integer(64, "snapshots", 1, 10_000, "States that open scans may show at a time; scans share them.")
    snapshot_ttl_s: int = integer(30, "s", 1, 3600, "A scan whose next page is not asked for in this time is closed.")
    user_requests_per_s: int = integer(
        0, "requests", 0, 1_000_000,
        "How much a user may ask of this node in a second, where users [sign in](security.md#sign-in). More is refused "
        "as OVERLOADED. 0: no limit.",
    )
    user_requests_in_flight: int = integer(
        0, "requests", 0, 1_000_000,
        "How many requests of a user this node may have to answer at a time, watches not counted. More is refused as "
        "OVERLOADED. 0: no limit.",
    )
    address_requests_per_s: int = integer(
        0, "requests", 0, 1_000_000,
        "As `user_requests_per_s`, for all clients at one address, whoever they are. The first 64 bits of IPv6 count "
        "as one address. Clients behind a balancer have its address.",
    )
    address_requests_in_flight: int = integer(
        0, "requests", 0, 1_000_000, "As `user_requests_in_flight`, for all clients at one address."
    )
    sessions: int = integer(
        4096, "sessions", 1, 65_536,
        "Sessions that clients may have open; the one unused longest makes room. Each takes up to 16 KiB.",
    )
    watches: int = integer(16_384, "watches", 0, 1_000_000, "Watches that a node may have at a time.")
    watch_bytes: int = integer(
        1 * MIB, "bytes", 4 * KIB, 1 * GIB,
        "Changes that may wait for a watcher that does not read them. Beyond it, its watch ends.",
    )
    pipeline_bytes: int = integer(
        64 * MIB, "bytes", 64 * KIB, 1 * GIB,
        "Commands of a Redis client that may wait to be executed. If a client sends more without reading its replies, "
        "the waiting commands [fail](redis.md#pipelines).",
    )


@dataclass(frozen=True, slots=True)
class HistorySettings:
    """The in-memory history of changes, used for historical reads and for watches from a past revision."""

    bytes: int = integer(64 * MIB, "bytes", 0, 64 * GIB, "How many bytes of changes are kept, former values included.")
    age_s: int = integer(600, "s", 1, 86_400 * 30, "How long a change is kept, if there is room.")


@dataclass(frozen=True, slots=True)
class LoggingSettings:
    """Logging to stderr."""

    level: str = setting(
        "info",
        Rule(
            str,
            "The least important line that is logged.",
            choices=("debug", "info", "warning", "error"),
            aliases={"warn": "warning"},
        ),
    )
    format: str = setting(
        "console", Rule(str, "For a person, or one JSON object a line.", choices=("console", "json"))
    )


@dataclass(frozen=True, slots=True)
class SecuritySettings:
    """Protection against exposing an unsecured node."""

    insecure: bool = setting(
        False,
        Rule(
            bool,
            "Must be true to listen beyond this machine, unless every connection is encrypted and every client signs "
            "in (`auth.enabled`) or has a certificate (`tls.verify_clients`).",
        ),
    )


@dataclass(frozen=True, slots=True)
class PeerTlsSettings:
    """Certificates for connections between nodes, if they differ from those for clients."""

    cert: str = optional_path("This node's certificate for other nodes. `off`: that of `tls`.")
    key: str = optional_path("Its key. `off`: in the same file.", secret=True)
    ca: str = optional_path("Who signs the certificates of nodes. `off`: `tls.ca`.")


@dataclass(frozen=True, slots=True)
class TlsSettings:
    """TLS encryption and certificate verification."""

    cert: str = optional_path("This node's certificate, in PEM, with those between it and the authority. `off`: no TLS.")
    key: str = optional_path("The certificate's key. `off`: it is in the same file.", secret=True)
    ca: str = optional_path("Who signs the certificates of nodes and clients. A cluster of several nodes needs it.")
    required: bool = setting(
        True,
        Rule(
            bool,
            "Whether connections in clear text are refused. `false` is for the time in which a running cluster is "
            "changed over.",
        ),
    )
    verify_clients: bool = setting(
        False,
        Rule(bool, "Whether clients need a certificate that `tls.ca` has signed. Health checks need none."),
    )
    peers: PeerTlsSettings = field(default_factory=PeerTlsSettings)

    @property
    def enabled(self) -> bool:
        """Whether this node has a certificate."""
        return self.cert != OFF

    @property
    def enforced(self) -> bool:
        """Whether TLS is enabled and plaintext connections are rejected."""
        return self.enabled and self.required


@dataclass(frozen=True, slots=True)
class AuthSettings:
    """Client authentication."""

    enabled: bool = setting(
        False,
        Rule(bool, "Whether clients have to say who they are, and may do only what their [roles](security.md) allow."),
    )
    admin_file: str = optional_path(
        "A file with the first user, as `NAME:PASSWORD`. A cluster that has no users yet makes them its administrator.",
        secret=True,
    )


@dataclass(frozen=True, slots=True)
class TracingSettings:
    """Request tracing."""

    enabled: bool = setting(
        False,
        Rule(
            bool,
            "Spans of requests go to the OpenTelemetry collector that OTEL_* variables name. Needs fastkv-raft[otel].",
        ),
    )


@dataclass(frozen=True, slots=True)
class ConsoleSettings:
    """The web console at `/console`."""

    enabled: bool = setting(True, Rule(bool, "Whether there is a console at `/console`."))
    writes: bool = setting(
        False,
        Rule(
            bool,
            "Whether the console offers to edit, create and delete keys. If not, everybody who reaches the port can "
            "still write by `/kv`.",
        ),
    )


@dataclass(frozen=True, slots=True)
class BackupSettings:
    """Log archiving for point-in-time restore, and the backup rate limit."""

    archive_dir: str = optional_path(
        "The directory, best on another disk, to which this node copies its log. With it and a backup, any state "
        "since the backup can be restored. Each node has its own part of it. `off`: no archive."
    )
    archive_interval_s: int = integer(
        10, "s", 1, 3600, "How often the log is archived. The writes of that time may be missing after a loss."
    )
    max_bytes_per_s: int = integer(
        152 * MIB, "bytes", 1 * MIB, 64 * GIB,
        "How fast this node sends backups in a second, all of them together.",
    )  # fmt: skip


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """The complete configuration of one node."""

    node_id: str = "node-1"
    cluster: ClusterSettings = field(default_factory=ClusterSettings)
    server: ServerSettings = field(default_factory=ServerSettings)
    raft: RaftSettings = field(default_factory=RaftSettings)
    storage: StorageSettings = field(default_factory=StorageSettings)
    limits: Limits = field(default_factory=Limits)
    history: HistorySettings = field(default_factory=HistorySettings)
    logging: LoggingSettings = field(default_factory=LoggingSettings)
    security: SecuritySettings = field(default_factory=SecuritySettings)
    tls: TlsSettings = field(default_factory=TlsSettings)
    auth: AuthSettings = field(default_factory=AuthSettings)
    tracing: TracingSettings = field(default_factory=TracingSettings)
    console: ConsoleSettings = field(default_factory=ConsoleSettings)
    backup: BackupSettings = field(default_factory=BackupSettings)

    def section(self, name: str) -> Any:
        """Return the settings of one of `SECTIONS`."""
        return attrgetter(name)(self)

    @property
    def data_dir(self) -> Path:
        """This node's data directory."""
        return self.cluster.data_dir / self.node_id


SECTIONS: dict[str, type] = {
    "cluster": ClusterSettings,
    "server": ServerSettings,
    "raft": RaftSettings,
    "storage": StorageSettings,
    "storage.postgres": PostgresSettings,
    "limits": Limits,
    "history": HistorySettings,
    "logging": LoggingSettings,
    "security": SecuritySettings,
    "tls": TlsSettings,
    "tls.peers": PeerTlsSettings,
    "auth": AuthSettings,
    "tracing": TracingSettings,
    "console": ConsoleSettings,
    "backup": BackupSettings,
}
"""The sections of the configuration file, in the order of docs/configuration.md."""
