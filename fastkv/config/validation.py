"""Checks that involve several settings, and the record of each setting's source."""

import dataclasses
import errno
import ipaddress
import os
import socket
from operator import attrgetter
from typing import Any

from fastkv.config.fields import OFF
from fastkv.config.memory_budget import REQUEST_SHARES, SETTING_SHARES, MemoryBudget, fit_map
from fastkv.config.settings import APPENDS_PER_ITERATION, AUTO, KIB, MIB, NodeConfig
from fastkv.config.yaml_source import Element
from fastkv.errors import ConfigError
from fastkv.support.redaction import quote

ELECTION_HEARTBEATS = 3
"""The minimum election timeout in heartbeats, so that one late or lost heartbeat does not cause an election."""
FRAME_SLACK_BYTES = 64 * KIB
"""Space in a frame for headers and the longest key."""
MAX_MIRRORED_VALUE_BYTES = 256 * MIB
"""A binary value doubles as text, and PostgreSQL's fields have less than 1 GiB."""
ETCD_HISTORY_DISK_BYTES = 2 << 30
"""etcd's default quota, which its history counts against."""
HISTORY_NAME = "history"
"""As in `storage.directory`, which this layer cannot import."""
MIN_DEFAULT_BYTES = {"value_bytes": 1 * MIB, "client_frame_bytes": 4 * MIB, "http_body_bytes": 8 * MIB}
"""The defaults of 0.2. Other settings never lower a default below them."""


class Origins:
    """The source of each setting: a file and line, a variable or a flag. Defaults have no entry."""

    def __init__(self) -> None:
        self.locations: dict[str, str] = {}
        self.explicit_http: set[str] = set()
        """Paths of the nodes that have an explicit HTTP address."""

    def record(self, element: Element) -> None:
        """Record an element's file and line."""
        self.locations[element.path] = element.location

    def location(self, path: str) -> str:
        """Return the source of a setting, for an error message."""
        return self.locations.get(path, "default")

    def __contains__(self, path: object) -> bool:
        return path in self.locations


def fit_default_limits(config: NodeConfig, origins: Origins) -> NodeConfig:
    """Lower the size limits that are not set to what the other settings allow."""
    raft, limits = config.raft, config.limits

    def fit(name: str, allowed_bytes: int) -> int:
        size: int = getattr(limits, name)
        return size if f"limits.{name}" in origins else max(min(size, allowed_bytes), MIN_DEFAULT_BYTES[name])

    # A request can become one log entry, which must fit into a frame to another node.
    entry_bytes = min(limits.peer_frame_bytes, raft.max_uncommitted_bytes) - raft.open_limit_bytes
    frame_bytes, body_bytes = fit("client_frame_bytes", entry_bytes), fit("http_body_bytes", entry_bytes)
    value_bytes = fit("value_bytes", min(body_bytes, min(frame_bytes, entry_bytes) - FRAME_SLACK_BYTES))
    fitted = dataclasses.replace(
        limits, value_bytes=value_bytes, client_frame_bytes=frame_bytes, http_body_bytes=body_bytes
    )
    return dataclasses.replace(config, limits=fitted)


def fit_defaults_to_memory(config: NodeConfig, origins: Origins) -> NodeConfig:
    """Fit the sizes that are not set to the memory budget, and decide whether the history is on disk by default."""
    budget = MemoryBudget.of(config.limits.memory_bytes)
    defaults = {path: budget.share(fraction, attrgetter(path)(config)) for path, fraction in SETTING_SHARES.items()}
    is_set = "limits.request_memory_bytes" in origins
    request_bytes = config.limits.request_memory_bytes if is_set else defaults["limits.request_memory_bytes"]
    for path, (fraction, min_bytes) in REQUEST_SHARES.items():
        defaults[path] = min(attrgetter(path)(config), max(request_bytes // fraction, min_bytes))
    defaults["limits.watches"] = min(config.limits.watches, budget.watches)
    defaults["storage.lmdb_map_bytes"] = fit_map(config.storage.lmdb_map_bytes)
    if config.server.etcd_port or os.path.isdir(config.data_dir / HISTORY_NAME):    # a default deletes no history
        defaults["history.disk_bytes"] = ETCD_HISTORY_DISK_BYTES
    for path, value in defaults.items():
        if path not in origins:
            section, _, name = path.partition(".")
            changed: dict[str, Any] = {section: dataclasses.replace(config.section(section), **{name: value})}
            config = dataclasses.replace(config, **changed)
    return fit_default_limits(config, origins)


def validate_config(config: NodeConfig, origins: Origins) -> None:
    """Raise ConfigError if settings contradict each other."""
    raft, limits = config.raft, config.limits
    min_election_ms = ELECTION_HEARTBEATS * raft.heartbeat_timeout_ms
    if raft.election_timeout_ms < min_election_ms:
        _raise_invalid(
            origins, "raft.election_timeout_ms", raft.election_timeout_ms,
            f"at least {ELECTION_HEARTBEATS} x raft.heartbeat_timeout_ms, which is {min_election_ms}",
            also="raft.heartbeat_timeout_ms",
        )
    min_client_bytes = limits.value_bytes + FRAME_SLACK_BYTES
    if limits.client_frame_bytes < min_client_bytes:
        _raise_invalid(
            origins, "limits.client_frame_bytes", limits.client_frame_bytes,
            f"at least limits.value_bytes + {FRAME_SLACK_BYTES}, which is {min_client_bytes}",
            also="limits.value_bytes",
        )
    if limits.http_body_bytes < limits.value_bytes:
        _raise_invalid(
            origins, "limits.http_body_bytes", limits.http_body_bytes,
            f"at least limits.value_bytes, which is {limits.value_bytes}",
            also="limits.value_bytes",
        )
    min_batch_bytes = raft.open_limit_bytes + limits.value_bytes + FRAME_SLACK_BYTES
    for path, value in (
        ("limits.peer_frame_bytes", limits.peer_frame_bytes),
        ("raft.max_uncommitted_bytes", raft.max_uncommitted_bytes),
    ):
        if value < min_batch_bytes:
            _raise_invalid(
                origins, path, value,
                f"at least {APPENDS_PER_ITERATION} x raft.max_append_bytes + limits.value_bytes + "
                f"{FRAME_SLACK_BYTES}, which is {min_batch_bytes}",
                also="raft.max_append_bytes",
            )
    if config.storage.engine == "postgres" and limits.value_bytes > MAX_MIRRORED_VALUE_BYTES:
        _raise_invalid(
            origins, "limits.value_bytes", limits.value_bytes,
            f"at most {MAX_MIRRORED_VALUE_BYTES} with the PostgreSQL mirror", also="storage.engine",
        )
    _check_tls(config, origins)
    if config.auth.enabled and len(config.cluster.nodes) > 1 and not config.tls.enabled:
        raise ConfigError(
            f"{origins.location('auth.enabled')}: auth.enabled requires tls.cert, or clients could impersonate nodes"
        )
    if config.auth.enabled is None and config.auth.admin_file != OFF:
        raise ConfigError(f"{origins.location('auth.admin_file')}: auth.admin_file requires auth.enabled: true")
    _check_listen_address(config, origins)


def _check_tls(config: NodeConfig, origins: Origins) -> None:
    tls = config.tls
    if not tls.enabled:
        given = {
            "tls.key": tls.key != OFF, "tls.ca": tls.ca != OFF, "tls.verify_clients": tls.verify_clients,
            "tls.peers.cert": tls.peers.cert != OFF, "tls.peers.ca": tls.peers.ca != OFF,
        }  # fmt: skip
        if setting := next((path for path, is_given in given.items() if is_given), None):
            raise ConfigError(f"{origins.location(setting)}: {setting} requires tls.cert, this node's certificate")
    elif tls.ca == OFF and tls.verify_clients:
        raise ConfigError(f"{origins.location('tls.verify_clients')}: tls.verify_clients requires tls.ca")
    elif tls.ca == OFF and tls.peers.ca == OFF and len(config.cluster.nodes) > 1:
        raise ConfigError(f"{origins.location('tls.cert')}: tls.ca is required to verify other nodes' certificates")


def _check_listen_address(config: NodeConfig, origins: Origins) -> None:
    host = config.server.host
    server = config.server
    if server.raft_port == server.http_port:
        raise ConfigError(f"the binary and HTTP ports of {config.node_id} are both {server.raft_port}")
    used = {server.raft_port, server.http_port}
    for name in ("redis_port", "sentinel_port", "redis_cluster_port", "etcd_port"):
        if (port := getattr(server, name)) and port in used:
            location = origins.location(f"server.{name}")
            raise ConfigError(f"{location}: server.{name}: {config.node_id} already uses port {port}")
        used.add(port)
    for api in ("redis_cluster", "sentinel"):
        if getattr(server, f"{api}_advertise_address") != AUTO and not getattr(server, f"{api}_port"):
            setting = f"server.{api}_advertise_address"
            raise ConfigError(f"{origins.location(setting)}: {setting} requires server.{api}_port")
    if not is_loopback(host) and not config.security.insecure and not (
        config.tls.enforced and (config.tls.verify_clients or config.auth.enabled)
    ):
        location = origins.location("server.host")
        if location == "default":
            location = origins.location("cluster.nodes")
        raise ConfigError(
            f"{location}: server.host: {quote(host)} can be reached from other machines: set tls.cert and "
            "authenticate clients with auth.enabled or tls.verify_clients; or listen on 127.0.0.1; or set "
            "security.insecure: true in the configuration file"
        )


def is_localhost(host: str) -> bool:
    """Return whether `host` is "localhost". Host names are case-insensitive and may end with a dot."""
    return host.lower().removesuffix(".") == "localhost"


def bind_addresses(host: str) -> list[str]:
    """Return the addresses to bind for `host`. `::` means all addresses, but a socket bound to it is IPv6-only."""
    if host != "::":
        return [host]
    try:
        socket.socket(socket.AF_INET6).close()
    except OSError as error:
        if error.errno != errno.EAFNOSUPPORT:
            raise
        return ["0.0.0.0"]      # a kernel without IPv6
    return ["0.0.0.0", "::"]


def is_loopback(host: str) -> bool:
    """Return whether `host` is reachable only from this machine. No name other than localhost is trusted."""
    if is_localhost(host):
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def _raise_invalid(origins: Origins, path: str, value: int, allowed: str, *, also: str) -> None:
    location = origins.location(path)
    if location == "default":
        location = origins.location(also)
    raise ConfigError(f"{location}: {path}: {value} is invalid: must be {allowed}")
