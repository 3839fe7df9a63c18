"""All settings of a node, with units, defaults and bounds.

These objects are frozen, and keep the values with which the node started. A few settings can change while it runs;
`fastkv.service.diagnostics.live_settings` lists them and holds their current values.

Each setting that can appear in the file has a `Rule` (see `parsers`) with its allowed values and its description. The
loader, the error messages and docs/configuration.md all use that rule, so they cannot disagree.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from operator import attrgetter
from pathlib import Path
from typing import Any, NamedTuple

from fastkv.config.fields import OFF, integer, optional_path, setting
from fastkv.config.parsers import Rule, clean_text, read_host, read_verbatim
from fastkv.rdb.target import normalize_target
from fastkv.support.lookalikes import find_lookalike
from fastkv.version import FINALIZE_FIRST, OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION

KIB = 1024
MIB = 1024 * KIB
GIB = 1024 * MIB

DAY_MS = 86_400_000
MAX_COUNT = (1 << 31) - 1
DEFAULT_PATTERN_STEPS = 32 << 20
MAX_REDIS_TIMEOUT_S = (1 << 31) - 1
HTTP_PORT_OFFSET = 920
"""The default HTTP port is the binary protocol port minus this offset: 9001 gives 8081."""

APPENDS_PER_ITERATION = 16
"""One event-loop iteration proposes writes for this many full-size APPENDs; more wait for the next."""

AUTO = "auto"
"""The value of a setting that is derived from others."""

PORT = Rule(int, "", minimum=1, maximum=65535)


class HostPort(NamedTuple):
    """A host name or address, and a port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def parse_host_port(text: str) -> HostPort | None:
    """Parse `host:port` or `[address]:port`. Return None for anything else."""
    host, colon, port = text.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        return None
    if not host or not colon or host.isdigit() or re.search(r"[\s@]", host) or find_lookalike(host):
        return None
    try:
        return HostPort(host, PORT.parse(port))
    except ValueError:
        return None


@dataclass(frozen=True, slots=True)
class NodeAddress:
    """The addresses of one node. `raft` is the binary protocol port, used by both peers and clients."""

    raft: HostPort
    http: HostPort
    site: str = ""
    """Empty if the configuration names none."""


@dataclass(frozen=True, slots=True)
class ClusterSettings:
    """The cluster's name and members."""

    name: str = setting(
        "fastkv",
        Rule(str, "A node rejects peers, clients and data directories with another cluster name.", read=read_verbatim),
    )
    bootstrap_id: str = setting(
        "node-1",
        Rule(str, "The node that starts a new cluster's first election immediately. Default: the first node."),
    )
    join: bool = setting(
        False,
        Rule(
            bool,
            "Whether an empty node waits to be [added](operations.md#add-a-node) instead of bootstrapping a cluster.",
        ),
    )
    protocol_version: int = setting(
        PROTOCOL_VERSION,
        Rule(
            int, "The newest protocol version that this node uses. Pin it to keep a [rollback](upgrades.md) possible.",
            "version", OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION, remedy_if_low=FINALIZE_FIRST,
        ),
    )  # fmt: skip
    data_dir: Path = Path("data")
    """The parent of the data directories: each node uses `data_dir`/`node_id`."""
    nodes: Mapping[str, NodeAddress] = field(
        default_factory=lambda: {"node-1": NodeAddress(HostPort("127.0.0.1", 9001), HostPort("127.0.0.1", 8081))}
    )


_WILDCARD_HOSTS = ("0.0.0.0", "::")
_NOT_CONNECTABLE = "is not an address that clients can connect to; use this node's host name or address"


def _read_advertised_url(text: str) -> str:
    text = text.strip().removesuffix("/")
    if text != AUTO and not re.fullmatch(r"https?://([\w.-]+|\[[0-9a-fA-F:.]+\]):[0-9]{1,5}", text):
        raise ValueError("is not a valid URL; use http://HOST:PORT, https://HOST:PORT or auto")
    return text


def _read_advertised_host(text: str) -> str:
    host = read_host(text)
    if not re.fullmatch(r"[\w.-]+|[0-9a-fA-F.]*(:[0-9a-fA-F.]*){2,}", host):
        raise ValueError("is not a valid host name or address; use one without a port, or auto")
    if host in _WILDCARD_HOSTS:
        raise ValueError(_NOT_CONNECTABLE)
    return host


def _read_allowed_hosts(text: str) -> str:
    """Return the names in lower case, separated by commas."""
    names = [name.removesuffix(".") for name in clean_text(text).lower().replace(",", " ").split()]
    if not all(re.fullmatch(r"\*|(\*\.)?[a-z0-9_-]+(\.[a-z0-9_-]+)*", name) for name in names):
        raise ValueError("is not a valid list of host names; use names without a port, as in kv.example.com,*.internal")
    return ",".join(names)


def _read_advertised_address(text: str) -> str:
    text = clean_text(text)
    address = parse_host_port(text)
    if text != AUTO and (address is None or not re.fullmatch(r"[\w.:-]+", address.host)):
        raise ValueError("is not a valid address; use HOST:PORT or auto")
    if address is not None and address.host in _WILDCARD_HOSTS:
        raise ValueError(_NOT_CONNECTABLE)
    return text


@dataclass(frozen=True, slots=True)
class ServerSettings:
    """This node's addresses and ports, and the options of its APIs. After loading, these are the effective values."""

    host: str = setting(
        "127.0.0.1",
        Rule(
            str,
            "The address to listen on: `0.0.0.0` for all IPv4 addresses, `::` for all addresses. Default: the host of "
            "the node's own address, or 127.0.0.1 for localhost.",
            read=read_host,
        ),
    )
    raft_port: int = integer(9001, "port", 1, 65_535, "The binary protocol port. Default: that of the node's address.")
    http_port: int = integer(8081, "port", 1, 65_535, "The HTTP port. Default: that of the node's address.")
    advertise_host: str = setting(
        AUTO,
        Rule(
            str,
            "The host that every API [announces](deployment.md#advertised-addresses) for this node. `auto`: that of "
            "the node's address.",
            read=_read_advertised_host,
        ),
    )
    binary_advertise_address: str = setting(
        AUTO,
        Rule(str, "The `HOST:PORT` announced to Python clients and commands.", read=_read_advertised_address),
    )
    http_advertise_address: str = setting(
        AUTO, Rule(str, "The `HOST:PORT` in HTTP redirects to this node.", read=_read_advertised_address)
    )
    allowed_hosts: str = setting(
        AUTO,
        Rule(
            str,
            "Further [host names](security.md#host-names) that HTTP accepts without TLS and authentication, separated "
            "by commas. `*.example.com` matches subdomains, and `*` any name.",
            read=_read_allowed_hosts,
        ),
    )
    redis_port: int = integer(
        0, "port", 0, 65_535, "An additional port for Redis clients. The binary protocol port also serves them."
    )
    sentinel_port: int = integer(
        0, "port", 0, 65_535,
        "The port on which the node identifies itself as a [Sentinel](redis-failover.md#sentinel).",
    )
    sentinel_advertise_address: str = setting(
        AUTO,
        Rule(
            str,
            "The `HOST:PORT` of this sentinel. `auto`: the host of `redis_advertise_address`, and `sentinel_port`.",
            read=_read_advertised_address,
        ),
    )
    sentinel_replicas: bool = setting(
        True,
        Rule(
            bool,
            "Whether the nodes other than Sentinel's master appear as [replicas](redis-failover.md#roles). Use the "
            "same value on all nodes.",
        ),
    )
    redis_advertise_address: str = setting(
        AUTO,
        Rule(
            str,
            "The `HOST:PORT` that Sentinel announces for this node. `auto`: that for Python clients.",
            read=_read_advertised_address,
        ),
    )
    redis_cluster_port: int = integer(
        0, "port", 0, 65_535, "The port for [Redis Cluster clients](redis-failover.md#redis-cluster-clients)."
    )
    redis_cluster_advertise_address: str = setting(
        AUTO,
        Rule(str, "The `HOST:PORT` announced to Redis Cluster clients.", read=_read_advertised_address),
    )
    redis_cluster_redirect_s: int = integer(
        10, "s", 0, 3600, "The longest time for which a stopping node redirects Redis Cluster clients."
    )
    etcd_port: int = integer(0, "port", 0, 65_535, "The port for [etcd clients](etcd.md).")
    etcd_advertise_url: str = setting(
        AUTO, Rule(str, "This node's URL in etcd's member list.", read=_read_advertised_url)
    )
    tcp_keepalive_s: int = integer(
        30, "s", 0, 32_767,
        "How long a connection may be silent before the node probes it. After as long again without an answer, it is "
        "closed. 0: no probes.",
    )
    redis_timeout_s: int = integer(
        0, "s", 0, MAX_REDIS_TIMEOUT_S, "How long a Redis client may be [idle](capacity.md#connections). 0: no limit."
    )
    redis_reads: str = setting(
        "linearizable",
        Rule(
            str,
            "The default consistency for Redis clients. [Lease reads](redis.md#lease-reads) rely on clocks, and "
            "[stale reads](redis.md#stale-reads) may miss writes.",
            choices=("linearizable", "lease", "stale"),
        ),
    )
    redis_rdb_target: str = setting(
        AUTO,
        Rule(
            str,
            "The server for which DUMP and RDB files are encoded, such as redis-7.2 or valkey-9.1. With auto, most "
            "data suits every server, and the rest needs a recent Redis.",
            read=normalize_target,
        ),
    )
    redis_pop_recovery: bool = setting(
        True,
        Rule(
            bool,
            "Whether to [return popped elements](job-queues.md#pop-recovery) to their key if the node fails before "
            "delivering them. An element may then be delivered twice.",
        ),
    )
    redis_semaphore_keys: str = setting(
        "*:AVAILABLE {limiter}:semaphore:*",
        Rule(
            str,
            "Glob patterns, separated by spaces, for the keys of [semaphores](job-queues.md#locks-and-semaphores). Pop "
            "recovery never returns their tokens.",
        ),
    )


@dataclass(frozen=True, slots=True)
class RaftSettings:
    """Raft timing and flow control."""

    election_timeout_ms: int = integer(
        100, "ms", 15, 600_000, "A follower without a leader starts an election after one to two times this long."
    )
    heartbeat_timeout_ms: int = integer(25, "ms", 5, 200_000, "The interval between the leader's heartbeats.")
    max_append_bytes: int = integer(
        1 * MIB, "bytes", 4 * KIB, 8 * MIB, "Advanced: the maximum size of the entries in one message."
    )
    max_append_entries: int = integer(
        16_384, "entries", 1, 1_000_000, "Advanced: the maximum number of entries in one message."
    )
    max_inflight_bytes: int = integer(
        8 * MIB, "bytes", 4 * KIB, 1 * GIB, "Advanced: the maximum data in flight to one follower."
    )
    max_uncommitted_bytes: int = integer(
        256 * MIB, "bytes", 1 * MIB, 4 * GIB,
        "Advanced: the maximum size of uncommitted entries. Beyond it, writes are rejected as OVERLOADED.",
    )
    log_memory_bytes: int = integer(
        64 * MIB, "bytes", 1 * MIB, 16 * GIB, "Advanced: the amount of log kept in memory for lagging followers."
    )
    snapshot_log_bytes: int = integer(
        256 * MIB, "bytes", 64 * KIB, 1024 * GIB,
        "The amount of log kept on disk for lagging members. A member that needs older entries receives a snapshot "
        "instead. Until it has caught up, more is kept: four times this value, or twice the size of the store.",
    )
    snapshot_chunk_bytes: int = integer(
        256 * KIB, "bytes", 4 * KIB, 8 * MIB, "Advanced: the amount of snapshot data in one message."
    )
    snapshot_window_bytes: int = integer(
        2 * MIB, "bytes", 4 * KIB, 256 * MIB, "Advanced: the maximum snapshot data in flight to one node."
    )
    snapshot_timeout_ms: int = integer(
        1000, "ms", 10, 600_000,
        "How long a node waits for snapshot data before it asks again. It tries another member after 10 to 60 times "
        "this, and is itself given up after 60 times.",
    )
    reads: str = setting(
        "read-index",
        Rule(
            str,
            "How [linearizable reads](concepts.md#read-consistency) are confirmed. `lease` saves a round trip, but is "
            "unsafe if machines are paused or live-migrated, or clock rates differ by over 10 %.",
            choices=("read-index", "lease"),
        ),
    )
    spares: bool = setting(
        True,
        Rule(
            bool,
            "Whether to defer followers that the majority does not need: they get batches, which saves CPU and disk "
            "syncs. If another node stalls, requests wait for up to two fifths of a heartbeat interval.",
        ),
    )

    @property
    def open_limit_bytes(self) -> int:
        """The maximum bytes of writes that a node batches in one event-loop iteration."""
        return APPENDS_PER_ITERATION * self.max_append_bytes


@dataclass(frozen=True, slots=True)
class PostgresSettings:
    """The PostgreSQL connection, for `storage.engine: postgres`."""

    host: str = setting("localhost", Rule(str, "The server's host name, address or socket directory."))
    port: int = integer(5432, "port", 1, 65_535, "The server's port.")
    database: str = setting("fastkv", Rule(str, "The database."))
    user: str = setting("fastkv", Rule(str, "The role to log in as."))
    password_file: str = optional_path(
        "A file with the password. `off`: use `KV_DB_PASSWORD` or libpq's sources.", secret=True
    )
    ssl_mode: str = setting(
        AUTO,
        Rule(
            str,
            "libpq's `sslmode`. `auto`: as libpq is configured, but beyond loopback, `verify-full` replaces `prefer` "
            "and `allow`.",
            choices=(AUTO, "disable", "allow", "prefer", "require", "verify-ca", "verify-full"),
        ),
    )
    schema: str = setting(
        AUTO,
        Rule(
            str,
            "This node's own schema. `auto`: the node ID in lower case, with `_` for punctuation, and `fastkv_` "
            "before a leading `pg_`.",
        ),
    )
    password: str = field(default="", repr=False)
    """From `KV_DB_PASSWORD`. It cannot be set in the file and is never displayed."""

    @property
    def location(self) -> str:
        """`host:port/database`, for messages."""
        return f"{HostPort(self.host, self.port)}/{self.database}"

    def schema_of(self, node_id: str) -> str:
        """Return the schema name for a node."""
        if self.schema != AUTO:
            return self.schema
        name = re.sub(r"[^a-z0-9]", "_", node_id.lower())
        return f"fastkv_{name}" if name.startswith("pg_") else name


@dataclass(frozen=True, slots=True)
class StorageSettings:
    """The write-ahead log, the memtables and the store."""

    engine: str = setting(
        "lmdb",
        Rule(
            str,
            "`postgres` also mirrors the store to [PostgreSQL](postgres.md).",
            choices=("lmdb", "postgres"),
            aliases={"postgresql": "postgres"},
        ),
    )
    segment_bytes: int = integer(
        64 * MIB, "bytes", 64 * KIB, 1 * GIB,
        "The size of one write-ahead log file under load; a multiple of 4096.",
        multiple=4096,
    )
    reserve_bytes: int = integer(
        0, "bytes", 0, 1024 * GIB,
        "The space kept for deletions on a [full disk](capacity.md#a-full-disk). 0: derived from the disk's size.",
    )
    auto_defrag: bool = setting(
        True,
        Rule(bool, "Whether the node [defragments](capacity.md#returning-space) its store when most of it is unused."),
    )
    memtable_bytes: int = integer(
        64 * MIB, "bytes", 64 * KIB, 4 * GIB,
        "A checkpoint starts when this much data has changed. With millions of keys or elements, the threshold can "
        "grow to this value for each million after the first, up to 1/20 of the memory budget.",
    )
    cache_bytes: int = integer(
        0, "bytes", 0, 64 * GIB,
        "The size of the record cache. 0: a tenth of the live bytes but at least 64 MiB, within its share of the "
        "memory budget; less than 32 KiB: no cache.",
    )
    checkpoint_age_s: int = integer(
        0, "s", 0, 86_400,
        "A checkpoint starts at the latest when a change is this old. 0: after 30 s if that writes little or there is "
        "a mirror, and otherwise [by size](capacity.md#checkpoints).",
    )
    checkpoint_wal_bytes: int = integer(
        256 * MIB, "bytes", 1 * MIB, 64 * GIB,
        "A checkpoint starts when a restart would replay this much log. With millions of keys, the threshold can "
        "grow.",
    )
    lmdb_map_bytes: int = integer(
        64 * GIB, "bytes", 16 * MIB, 16_384 * GIB,
        "The store's minimum address space, which uses neither memory nor disk.",
    )
    verify_bytes: int = integer(
        256 * MIB, "bytes", 0, 16_384 * GIB,
        "The largest store that is verified completely at each start. Reads are verified at any size.",
    )
    postgres: PostgresSettings = field(default_factory=PostgresSettings)


@dataclass(frozen=True, slots=True)
class Limits:
    """Resource limits per request, per client and per node."""

    memory_bytes: int = integer(
        0, "bytes", 0, 16_384 * GIB,
        "The node's [memory budget](capacity.md#memory). 0: derived from the machine, the cgroup and `ulimit`.",
    )
    request_memory_bytes: int = integer(
        1 * GIB, "bytes", 64 * MIB, 4 * GIB, "The memory that one [request](limits.md) may use on each node."
    )
    request_duration_ms: int = integer(5000, "ms", 100, DAY_MS, "How long one request may run.")
    databases: int = integer(16, "databases", 1, 255, "The number of databases.")
    value_bytes: int = integer(64 * MIB, "bytes", 1, 512 * MIB, "The maximum size of a value.")
    client_frame_bytes: int = integer(
        128 * MIB, "bytes", 64 * KIB, 768 * MIB, "The maximum size of a client's frame or Redis command."
    )
    peer_frame_bytes: int = integer(
        512 * MIB, "bytes", 1 * MIB, 1 * GIB,
        "The maximum size of a frame from another node, and of the data queued for that node.",
    )
    hello_bytes: int = integer(
        4096, "bytes", 512, 64 * KIB, "The maximum size of a frame before the handshake is complete."
    )
    header_bytes: int = integer(
        1 * MIB, "bytes", 16 * KIB, 16 * MIB,
        "The maximum size of an HTTP request's URL and headers, and of a gRPC call's metadata.",
    )
    http_body_bytes: int = integer(128 * MIB, "bytes", 1 * KIB, 768 * MIB, "The maximum size of an HTTP request body.")
    connections: int = integer(
        16_384, "connections", 8, MAX_COUNT,
        "The maximum number of clients on [each group of ports](capacity.md#connections).",
    )
    output_bytes: int = integer(
        8 * MIB, "bytes", 64 * KIB, 1 * GIB,
        "The maximum size of a client's unread replies. Beyond it, its requests wait.",
    )
    output_timeout_s: int = integer(
        30, "s", 1, MAX_REDIS_TIMEOUT_S, "How long such a client may read nothing before it is disconnected."
    )
    request_timeout_ms: int = integer(
        5000, "ms", 100, DAY_MS,
        "The request timeout. After it, a write fails with OUTCOME_UNKNOWN and a read with TIMEOUT.",
    )
    leader_wait_ms: int = integer(
        1000, "ms", 0, 600_000, "How long a request waits for a leader before it fails with NO_LEADER."
    )
    scan_page_items: int = integer(1000, "items", 1, 100_000, "The maximum number of items in one page of a scan.")
    scan_page_bytes: int = integer(1 * MIB, "bytes", 1 * KIB, 32 * MIB, "The maximum size of one page of a scan.")
    etcd_range_bytes: int = integer(
        256 * MIB, "bytes", 64 * KIB, 64 * GIB,
        "The memory for one etcd Range that is not [streamed](etcd.md#large-ranges). All Range requests together may "
        "use twice as much.",
    )
    snapshots: int = integer(64, "snapshots", 1, 10_000, "The maximum number of views that open scans share.")
    snapshot_ttl_s: int = integer(30, "s", 1, 3600, "How long a scan may pause between pages.")
    user_requests_per_s: int = integer(
        0, "requests", 0, 1_000_000, "The rate limit per authenticated user on this node. 0: no limit."
    )
    user_requests_in_flight: int = integer(
        0, "requests", 0, 1_000_000,
        "The maximum number of requests in flight per user on this node, excluding watches. 0: no limit.",
    )
    address_requests_per_s: int = integer(
        0, "requests", 0, 1_000_000,
        "Like `user_requests_per_s`, but per client address. An IPv6 /64 counts as one address. Clients behind a load "
        "balancer share its address.",
    )
    address_requests_in_flight: int = integer(
        0, "requests", 0, 1_000_000, "Like `user_requests_in_flight`, but per client address."
    )
    sessions: int = integer(
        4096, "sessions", 1, 65_536, "The maximum number of client sessions. The least recently used one is evicted."
    )
    watches: int = integer(262_144, "watches", 0, MAX_COUNT, "The maximum number of watches on one node.")
    watch_bytes: int = integer(
        1 * MIB, "bytes", 4 * KIB, 64 * GIB,
        "The maximum size of changes buffered for a watcher that is not reading. Beyond it, the watch is cancelled; "
        "an etcd watch pauses instead.",
    )
    subscriber_bytes: int = integer(
        32 * MIB, "bytes", 4 * KIB, 64 * GIB,
        "The maximum size of messages buffered for a Redis subscriber. Beyond it, the subscriber is disconnected.",
    )
    pattern_steps: int = integer(
        DEFAULT_PATTERN_STEPS, "steps", 4096, MAX_COUNT,
        "The work for matching a Redis pattern with one channel. The default blocks a node for about 0.1 s.",
    )
    tracked_keys: int = integer(
        0, "keys", 0, MAX_COUNT,
        "The maximum number of keys tracked for [client-side caching](redis.md#client-side-caching). 0: only the "
        "memory budget limits them.",
    )
    pipeline_bytes: int = integer(
        64 * MIB, "bytes", 64 * KIB, 64 * GIB,
        "The maximum size of a Redis client's [queued commands](redis.md#pipelines).",
    )

    @property
    def entry_bytes(self) -> int:
        """The maximum size of the writes and the results of one request, which must fit into a frame to a peer."""
        return max(self.client_frame_bytes, self.peer_frame_bytes // 2)


@dataclass(frozen=True, slots=True)
class HistorySettings:
    """The history of changes, used for historical reads and for watches from a past revision."""

    bytes: int = integer(
        64 * MIB, "bytes", 0, 64 * GIB,
        "The maximum size of the history in memory, including previous values. One large revision may exceed it.",
    )
    age_s: int = integer(600, "s", 1, 86_400 * 30, "The maximum age of a change in memory.")
    disk_bytes: int = integer(
        0, "bytes", 0, 1024 * GIB,
        "The maximum size of the history on disk, which survives restarts. 0 keeps none, and deletes an existing one. "
        "The default is 2 GiB with `server.etcd_port`, or if the node already has a history on disk.",
    )
    disk_age_s: int = integer(
        0, "s", 0, 86_400 * 3650,
        "The maximum age of a change on disk. The time from the last change to a restart does not count. 0: no limit.",
    )  # fmt: skip


@dataclass(frozen=True, slots=True)
class LoggingSettings:
    """Logging to stderr, and the slow log."""

    level: str = setting(
        "info",
        Rule(
            str,
            "The lowest level that is logged.",
            choices=("debug", "info", "warning", "error"),
            aliases={"warn": "warning", "notice": "info", "verbose": "debug"},
        ),
    )
    format: str = setting(
        "console",
        Rule(str, "Human-readable lines, or one JSON object per line.", choices=("console", "json")),
    )
    slow_log_us: int = integer(
        10_000, "us", -1, 3_600_000_000,
        "A request that takes this long enters the [slow log](diagnosis.md#slow-requests). -1: none does.",
    )
    slow_log_entries: int = integer(128, "entries", 0, 1000, "The length of a node's slow log for each API.")
    acl_log_entries: int = integer(128, "entries", 0, 100_000, "The length of a node's `ACL LOG`.")
    latency_spike_ms: int = integer(
        25, "ms", 0, 3_600_000, "The shortest delay that [`LATENCY`](diagnosis.md#latency-spikes) reports. 0: none."
    )


@dataclass(frozen=True, slots=True)
class SecuritySettings:
    """Protection against exposing an unsecured node."""

    insecure: bool = setting(
        False, Rule(bool, "Whether a node that is not [secured](security.md) may listen on a non-loopback address.")
    )


@dataclass(frozen=True, slots=True)
class PeerTlsSettings:
    """Certificates for connections between nodes, if they differ from those for clients."""

    cert: str = optional_path("This node's certificate for connections between nodes. `off`: use `tls.cert`.")
    key: str = optional_path("The private key of `tls.peers.cert`. `off`: it is in the certificate file.", secret=True)
    ca: str = optional_path("The CA bundle that verifies node certificates. `off`: use `tls.ca`.")


@dataclass(frozen=True, slots=True)
class TlsSettings:
    """TLS encryption and certificate verification."""

    cert: str = optional_path("This node's PEM certificate, followed by any intermediate certificates. `off`: no TLS.")
    key: str = optional_path("The private key of `tls.cert`. `off`: it is in the certificate file.", secret=True)
    ca: str = optional_path(
        "The CA bundle that verifies node and client certificates. A multi-node cluster requires it or "
        "`tls.peers.ca`."
    )
    required: bool = setting(True, Rule(bool, "Whether plaintext connections are rejected."))
    verify_clients: bool = setting(
        False,
        Rule(bool, "Whether clients must present a certificate signed by `tls.ca`. Health checks are exempt."),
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

    enabled: bool | None = setting(
        None,
        Rule(
            bool,
            "Whether clients must authenticate and are limited to what their [roles](security.md) allow. Unset: only "
            "if the data [was served with authentication](security.md#turn-authentication-off).",
        ),
    )
    admin_file: str = optional_path(
        "A file that contains `NAME:PASSWORD`. A cluster with no users creates this user as its administrator.",
        secret=True,
    )
    allow_online: bool = setting(
        True,
        Rule(bool, "Whether `etcdctl auth enable` takes effect on this node. Set it to false if you are locked out."),
    )
    login_ttl_s: int = integer(
        3600, "s", 1, 86_400 * 30,
        "An [etcd client's login](security.md#etcd-clients) ends after one to two times this long without use.",
    )


@dataclass(frozen=True, slots=True)
class TracingSettings:
    """Request tracing."""

    enabled: bool = setting(False, Rule(bool, "Whether the node exports [traces](metrics.md#traces)."))


@dataclass(frozen=True, slots=True)
class ConsoleSettings:
    """The web console at `/console`."""

    enabled: bool = setting(True, Rule(bool, "Whether the [web console](console.md) is served."))
    writes: bool = setting(
        False,
        Rule(bool, "Whether the console can change keys, and run commands that write. The APIs are unaffected."),
    )


@dataclass(frozen=True, slots=True)
class BackupSettings:
    """Log archiving for point-in-time restore, and the limits on backups."""

    archive_dir: str = optional_path(
        "Where to archive the log for [point-in-time recovery](backup.md#point-in-time-recovery). Each node uses its "
        "own subdirectory.",
    )
    archive_interval_s: int = integer(
        10, "s", 1, 3600,
        "How often the log is archived. After a data loss, the writes of the last interval may be missing.",
    )
    max_bytes_per_s: int = integer(
        152 * MIB, "bytes", 1 * MIB, 64 * GIB, "The total rate at which this node sends backups."
    )
    max_concurrent: int = integer(
        16, "backups", 1, 1024, "How many backups this node sends at a time. Each pins old pages of the store."
    )


@dataclass(frozen=True, slots=True)
class ShardSettings:
    """How this node authenticates to the other [shards](scale-out.md)."""

    user: str = setting("shards", Rule(str, "The user for requests to other shards. It needs the right `backup`."))
    password_file: str = optional_path(
        "A file with that user's password. It is read for each new connection. `off`: no credentials.", secret=True
    )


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
    shards: ShardSettings = field(default_factory=ShardSettings)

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
    "shards": ShardSettings,
}
"""The sections of the configuration file, in the order of docs/configuration.md."""
