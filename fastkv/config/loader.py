"""Builds one node's configuration. In order of precedence: flags, environment variables, the file, defaults.

Every error is a `ConfigError` that names the source (file and line, variable or flag), the key, the value and what is
allowed.
"""

import dataclasses
import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from fastkv.config.fields import rules
from fastkv.config.parsers import Rule, clean_text, read_path
from fastkv.config.postgres import CONNECTION_STRING_ERROR, may_contain_password
from fastkv.config.settings import (
    HTTP_PORT_OFFSET,
    PORT,
    SECTIONS,
    ClusterSettings,
    HostPort,
    LoggingSettings,
    NodeAddress,
    NodeConfig,
    ServerSettings,
    StorageSettings,
    parse_host_port,
)
from fastkv.config.validation import Origins, fit_default_limits, fit_defaults_to_memory, is_localhost, validate_config
from fastkv.config.yaml_source import Element, read_document, suggestion
from fastkv.errors import ConfigError
from fastkv.model.sites import DEFAULT_SITE, MAX_SITES
from fastkv.support.lookalikes import describe, explain, is_invisible
from fastkv.support.redaction import quote

ENVIRONMENT = {
    "config": "KV_CONFIG",
    "node_id": "RAFT_NODE_ID",
    "data_dir": "KV_DATA_DIR",
    "http_port": "KV_HTTP_PORT",
    "raft_port": "KV_RAFT_PORT",
    "etcd_port": "KV_ETCD_PORT",
    "redis_cluster_port": "KV_REDIS_CLUSTER_PORT",
    "host": "KV_HOST",
    "join": "KV_JOIN",
    "protocol_version": "KV_PROTOCOL_VERSION",
    "log_level": "KV_LOG_LEVEL",
    "log_format": "KV_LOG_FORMAT",
}
"""The environment variable for each flag (`data_dir` is `--data-dir`)."""

VARIABLES = {
    "KV_STORAGE_ENGINE": "storage.engine",
    "KV_DB_HOST": "storage.postgres.host",
    "KV_DB_PORT": "storage.postgres.port",
    "KV_DB_NAME": "storage.postgres.database",
    "KV_DB_USER": "storage.postgres.user",
    "KV_DB_SSLMODE": "storage.postgres.ssl_mode",
    "KV_DB_SCHEMA": "storage.postgres.schema",
}
"""Environment variables that override a setting and have no flag."""
LIBPQ_VARIABLES = {
    "PGHOST": "storage.postgres.host",
    "PGPORT": "storage.postgres.port",
    "PGDATABASE": "storage.postgres.database",
    "PGUSER": "storage.postgres.user",
}
"""libpq variables that replace a default. libpq reads its other variables itself."""
PASSWORD = "KV_DB_PASSWORD"
SERVER_VARIABLES = {
    "KV_REDIS_POP_RECOVERY": "redis_pop_recovery",
    "KV_REDIS_TIMEOUT": "redis_timeout_s",
    "KV_ALLOWED_HOSTS": "allowed_hosts",
    "KV_ADVERTISE_HOST": "advertise_host",
    "KV_BINARY_ADVERTISE_ADDRESS": "binary_advertise_address",
    "KV_HTTP_ADVERTISE_ADDRESS": "http_advertise_address",
    "KV_REDIS_ADVERTISE_ADDRESS": "redis_advertise_address",
    "KV_REDIS_CLUSTER_ADVERTISE_ADDRESS": "redis_cluster_advertise_address",
    "KV_SENTINEL_PORT": "sentinel_port",
    "KV_SENTINEL_ADVERTISE_ADDRESS": "sentinel_advertise_address",
    "KV_ETCD_ADVERTISE_URL": "etcd_advertise_url",
}
"""Environment variables that override a key of the `server` section and have no flag."""

MAY_BE_EMPTY = ("KV_LOG_LEVEL", "KV_LOG_FORMAT", *LIBPQ_VARIABLES)
"""Variables that count as unset if they are empty, because the default is harmless, or because libpq does so."""

SERVICE_LINK = re.compile(r"(tcp|udp|sctp)://")
"""Matches variables that Kubernetes (for a Service named kv-http) or Docker (for a link) injects, such as
KV_HTTP_PORT=tcp://10.0.0.1:80. They are not settings of this node.
"""

NODE_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
NODE_ID_ALLOWED = "1 to 64 letters, digits, dots, dashes or underscores, beginning with a letter or a digit"
FLAG_SETTINGS = {
    "data_dir": "cluster.data_dir",
    "http_port": "server.http_port",
    "raft_port": "server.raft_port",
    "etcd_port": "server.etcd_port",
    "redis_cluster_port": "server.redis_cluster_port",
    "host": "server.host",
    "join": "cluster.join",
    "protocol_version": "cluster.protocol_version",
    "log_level": "logging.level",
    "log_format": "logging.format",
}
"""The setting that each flag overrides."""

TEXT = Rule(str, "")
PATH = Rule(str, "", read=read_path)
CLUSTER_NAME_LIMIT_BYTES = 128


@dataclasses.dataclass(frozen=True, slots=True)
class Override:
    """A value from a flag or an environment variable, and its source."""

    value: str
    origin: str

    def checked(self, rule: Rule) -> Any:
        """Parse the value with `rule`. Raise ConfigError if it is invalid."""
        try:
            return rule.parse(self.value)
        except ValueError as reason:
            raise ConfigError(f"{self.origin}: {rule.problem(self.value, reason)}") from None


def load_config(path: Path | None, environ: Mapping[str, str], flags: Mapping[str, Any]) -> NodeConfig:
    """Load the configuration of this process's node. Raise ConfigError if it is invalid.

    `flags` has the keys of `ENVIRONMENT`; an unset flag is missing or None. Without a file in `path` or KV_CONFIG, the
    result is a single node on 127.0.0.1.
    """
    return load_with_origins(path, environ, flags)[0]


def load_with_origins(
    path: Path | None, environ: Mapping[str, str], flags: Mapping[str, Any]
) -> tuple[NodeConfig, Origins]:
    """Load the configuration like `load_config`, and also return the source of each setting."""
    _check_variable_names(environ)
    overrides = _overrides(environ, flags, [key for key in ENVIRONMENT if key != "config"])
    file = config_path(path, environ)
    base, origins = load_file(file)
    file_is_empty = file is not None and not origins.locations
    node_id = _own_id(base, overrides.get("node_id"), origins)
    cluster = base.cluster
    if "cluster.nodes" not in origins:
        # Without cluster.nodes, any node ID is valid: it names the single node.
        address = next(iter(cluster.nodes.values()))
        cluster = dataclasses.replace(cluster, nodes={node_id: address}, bootstrap_id=node_id)
    address = _own_address(cluster.nodes[node_id], overrides, f"cluster.nodes.{node_id}" in origins.explicit_http)
    nodes = {**cluster.nodes, node_id: address}
    known = rules(ClusterSettings)
    own = {key: overrides[key].checked(known[key]) for key in ("join", "protocol_version") if key in overrides}
    data_dir = _data_dir_override(overrides) or cluster.data_dir
    config = dataclasses.replace(
        base,
        node_id=node_id,
        cluster=dataclasses.replace(cluster, nodes=nodes, data_dir=data_dir, **own),
        server=_own_server(_with_variables(base.server, environ, origins), address, overrides, origins),
        logging=_own_logging(base.logging, overrides),
        storage=_own_storage(base.storage, environ, origins),
    )
    config = fit_defaults_to_memory(config, origins)
    validate_config(config, origins)
    if file_is_empty and "node_id" in overrides and not config.cluster.join and not os.path.exists(config.data_dir):
        # The file is probably truncated or not written yet: an explicit node ID suggests a multi-node cluster.
        raise ConfigError(
            f"{file}: the file has no settings, so {node_id} would bootstrap a new cluster: set cluster.nodes, or "
            "start a single node without a file"
        )
    origins.locations |= {FLAG_SETTINGS[key]: each.origin for key, each in overrides.items() if key in FLAG_SETTINGS}
    return config, origins


def config_path(path: Path | None, environ: Mapping[str, str]) -> Path | None:
    """Return the configuration file from the flag or KV_CONFIG, or None."""
    text, origin = (str(path), "--config") if path else (_read_variable(environ, "KV_CONFIG"), "KV_CONFIG")
    return Path(Override(text, origin).checked(PATH)) if text else None


def data_dir_override(flag: Path | None, environ: Mapping[str, str]) -> Path | None:
    """Return the data directory from --data-dir or KV_DATA_DIR, or None."""
    return _data_dir_override(_overrides(environ, {"data_dir": flag}, ["data_dir"]))


def load_file(path: Path | None) -> tuple[NodeConfig, Origins]:
    """Load a file without selecting one of its nodes. Return the defaults if `path` is None."""
    origins = Origins()
    root = read_document(path) if path else None
    if root is None:
        return NodeConfig(), origins
    sections: dict[str, Any] = {}
    for name, element in root.known_children(name for name in SECTIONS if "." not in name):
        sections[name] = _cluster(element, origins) if name == "cluster" else _section(element, origins)
    return fit_default_limits(NodeConfig(**sections), origins), origins


def _section(element: Element, origins: Origins) -> Any:
    known = rules(SECTIONS[element.path])
    within = [name.rpartition(".")[2] for name in SECTIONS if name.rpartition(".")[0] == element.path]
    return SECTIONS[element.path](**{
        key: _section(child, origins) if key in within else _value(child, known[key], origins)
        for key, child in element.known_children([*known, *within])
    })  # fmt: skip


def _value(element: Element, rule: Rule, origins: Origins) -> Any:
    if element.is_empty:
        raise element.error(f"the value is missing: must be {rule.allowed}")
    text = element.joined_text() if element.path == "server.allowed_hosts" else element.text()
    section, _, key = element.path.rpartition(".")
    if (section == "storage.postgres" or key == "engine") and not rule.secret and may_contain_password(key, text):
        raise element.error(CONNECTION_STRING_ERROR)
    origins.record(element)
    try:
        return rule.parse(text)
    except ValueError as reason:
        raise element.error(rule.problem(text, reason)) from None


def _data_dir(text: str, read: str, location: str) -> Path:
    """Return the expanded path. Raise ConfigError if only the unexpanded `text` exists, because it may hold data."""
    path, literal = Path(read), Path(text)
    if path != literal and os.path.isdir(literal) and not os.path.exists(path):
        raise ConfigError(
            f"{location}: {text!r} expands to {path}, but a directory named {text!r} exists: move it to {path}"
        )
    return path


# -- the cluster section ---------------------------------------------------------------------------------------------


def _cluster(element: Element, origins: Origins) -> ClusterSettings:
    known = rules(ClusterSettings)
    values: dict[str, Any] = {}
    for key, child in element.known_children([*known, "data_dir", "nodes"]):
        if key == "nodes":
            values[key] = _nodes(child, origins)
        elif key == "data_dir":
            values[key] = _data_dir(child.text(), _value(child, PATH, origins), child.location)
        else:
            values[key] = _value(child, known[key], origins)
        if key == "name" and len(values[key].encode()) > CLUSTER_NAME_LIMIT_BYTES:
            raise child.error(f"has {len(values[key].encode())} bytes; at most {CLUSTER_NAME_LIMIT_BYTES} are allowed")
        if key == "bootstrap_id":
            bootstrap = child
    cluster = ClusterSettings(**values)
    if "bootstrap_id" not in values:
        return dataclasses.replace(cluster, bootstrap_id=next(iter(cluster.nodes)))
    if cluster.bootstrap_id not in cluster.nodes:
        name = cluster.bootstrap_id
        raise bootstrap.error(f"unknown node {name!r}{explain(name, ascii_only=True)}{suggestion(name, cluster.nodes)}")
    return cluster


def _nodes(element: Element, origins: Origins) -> dict[str, NodeAddress]:
    nodes: dict[str, NodeAddress] = {}
    taken: dict[HostPort, str] = {}
    origins.record(element)
    for node_id, child in element.children():
        if not NODE_ID.fullmatch(node_id):
            raise child.error(_invalid_node_id(node_id))
        origins.record(child)
        address = nodes[node_id] = _node_address(child, origins)
        for what in (address.raft, address.http):
            if what in taken:
                raise child.error(f"{what} is already an address of {taken[what]}")
            taken[what] = node_id
    if not nodes:
        raise element.error('at least one node is required, such as `node-1: "localhost:9001"`')
    if len({address.site or DEFAULT_SITE for address in nodes.values()}) > MAX_SITES:
        raise element.error(f"too many sites: the limit is {MAX_SITES}")
    return nodes


def _invalid_node_id(node_id: str) -> str:
    return f"{node_id!r} is not a valid node ID: must be {NODE_ID_ALLOWED}{explain(node_id, ascii_only=True)}"


def _node_address(element: Element, origins: Origins) -> NodeAddress:
    if not element.is_mapping:
        raft = _host_port(element)
        return NodeAddress(raft, _default_http_address(raft, element))
    children = dict(element.known_children(["raft", "http", "site"]))
    site = _site(children.pop("site")) if "site" in children else ""
    parts = {key: _host_port(child) for key, child in children.items()}
    if "raft" not in parts:
        raise element.error('`raft: "host:port"` is missing')
    if "http" not in parts:
        return NodeAddress(parts["raft"], _default_http_address(parts["raft"], element), site)
    origins.explicit_http.add(element.path)
    return NodeAddress(parts["raft"], parts["http"], site)


def _site(element: Element) -> str:
    site = element.text()
    if not NODE_ID.fullmatch(site):
        raise element.error(f"{site!r} is not a valid site: must be {NODE_ID_ALLOWED}{explain(site, ascii_only=True)}")
    return site


def _default_http_address(raft: HostPort, element: Element) -> HostPort:
    if raft.port <= HTTP_PORT_OFFSET:
        raise element.error(
            f"the default HTTP port, {raft.port} - {HTTP_PORT_OFFSET}, is invalid; set it explicitly, as in "
            f'`{{raft: "{raft}", http: "{raft.host}:8081"}}`'
        )
    return HostPort(raft.host, raft.port - HTTP_PORT_OFFSET)


def _host_port(element: Element) -> HostPort:
    text = element.text()
    cause = explain(text.rpartition("@")[2])
    try:
        address = parse_host_port(clean_text(text))
    except ValueError as reason:
        raise element.error(f"{quote(text)} {reason}{cause}") from None
    if address is None:
        raise element.error(f'{quote(text)} is invalid: must be "host:port" with a port from 1 to 65535{cause}')
    return address


# -- overrides for this node -------------------------------------------------------------------------------------------


def _check_variable_names(environ: Mapping[str, str]) -> None:
    """Raise ConfigError for a variable that would be ignored only because its name has an invisible character."""
    known = {*ENVIRONMENT.values(), *VARIABLES, *SERVER_VARIABLES, PASSWORD}
    for name in environ:
        hidden = "".join(filter(is_invisible, name))
        if hidden and (meant := "".join(each for each in name if each not in hidden)) in known:
            raise ConfigError(f"{meant}: the name of the variable contains {describe(hidden[0])}")


def _read_variable(environ: Mapping[str, str], name: str) -> str | None:
    """Return a variable, or None if it is not set. Raise ConfigError if it is empty (docs/adr/0166)."""
    if environ.get(name) == "" and name not in MAY_BE_EMPTY:
        raise ConfigError(f"{name} is empty: give it a value, or unset it")
    return environ.get(name) or None


def _overrides(environ: Mapping[str, str], flags: Mapping[str, Any], keys: Iterable[str]) -> dict[str, Override]:
    overrides = {}
    for key in keys:
        variable = ENVIRONMENT[key]
        if flags.get(key) is not None:
            overrides[key] = Override(str(flags[key]), "--" + key.replace("_", "-"))
        elif (text := _read_variable(environ, variable)) and not SERVICE_LINK.match(text):
            overrides[key] = Override(text, variable)
    return overrides


def _data_dir_override(overrides: Mapping[str, Override]) -> Path | None:
    given = overrides.get("data_dir")
    return _data_dir(given.value, given.checked(PATH), given.origin) if given else None


def _own_id(base: NodeConfig, given: Override | None, origins: Origins) -> str:
    nodes = base.cluster.nodes
    if given is None:
        if len(nodes) == 1:
            return next(iter(nodes))
        raise ConfigError(
            f"{origins.location('cluster.nodes')}: the cluster has {len(nodes)} nodes, so a node ID is required: "
            f"set RAFT_NODE_ID or --node-id to one of {', '.join(nodes)}"
        )
    node_id: str = given.checked(TEXT)
    if not NODE_ID.fullmatch(node_id):
        raise ConfigError(f"{given.origin}: {_invalid_node_id(node_id)}")
    if "cluster.nodes" in origins and node_id not in nodes:
        raise ConfigError(f"{given.origin}: unknown node {node_id!r}{suggestion(node_id, nodes)}")
    return node_id


def _own_address(address: NodeAddress, overrides: Mapping[str, Override], explicit_http: bool) -> NodeAddress:
    raft, http = address.raft, address.http
    if "raft_port" in overrides:
        raft = raft._replace(port=overrides["raft_port"].checked(PORT))
        if not explicit_http and "http_port" not in overrides:
            if raft.port <= HTTP_PORT_OFFSET:
                origin = overrides["raft_port"].origin
                raise ConfigError(f"{origin}: a port below {HTTP_PORT_OFFSET + 1} requires --http-port")
            http = http._replace(port=raft.port - HTTP_PORT_OFFSET)
    if "http_port" in overrides:
        http = http._replace(port=overrides["http_port"].checked(PORT))
    return NodeAddress(raft, http, address.site)


def _own_server(
    base: ServerSettings, address: NodeAddress, overrides: Mapping[str, Override], origins: Origins
) -> ServerSettings:
    if "host" in overrides:
        host = overrides["host"].checked(rules(ServerSettings)["host"])
        origins.locations["server.host"] = overrides["host"].origin
    elif "server.host" in origins:
        host = base.host
    else:
        # Use the address, because localhost may also resolve to ::1 on a machine without IPv6.
        host = "127.0.0.1" if is_localhost(address.raft.host) else address.raft.host
        origins.locations["server.host"] = "default"
    ports = {"raft_port": address.raft.port, "http_port": address.http.port}
    for key in ports:
        if f"server.{key}" in origins and key not in overrides:
            ports[key] = getattr(base, key)
    for key in overrides.keys() & {"etcd_port", "redis_cluster_port"}:
        origins.locations[f"server.{key}"] = overrides[key].origin
        base = dataclasses.replace(base, **{key: overrides[key].checked(rules(ServerSettings)[key])})
    if base.redis_port == ports["raft_port"]:       # which serves Redis clients anyway
        base = dataclasses.replace(base, redis_port=0)
    return dataclasses.replace(base, host=host, raft_port=ports["raft_port"], http_port=ports["http_port"])


def _with_variables(base: ServerSettings, environ: Mapping[str, str], origins: Origins) -> ServerSettings:
    for variable, key in SERVER_VARIABLES.items():
        if text := _read_variable(environ, variable):
            origins.locations[f"server.{key}"] = variable
            base = dataclasses.replace(base, **{key: Override(text, variable).checked(rules(ServerSettings)[key])})
    return base


def _own_storage(base: StorageSettings, environ: Mapping[str, str], origins: Origins) -> StorageSettings:
    given: dict[str, dict[str, Any]] = {"storage": {}, "storage.postgres": {}}

    def read(variable: str, name: str) -> None:
        text = _read_variable(environ, variable)
        if text and not SERVICE_LINK.match(text):
            section, _, key = name.rpartition(".")
            if may_contain_password(key, text):
                raise ConfigError(f"{variable}: {CONNECTION_STRING_ERROR}")
            given[section][key] = Override(text, variable).checked(rules(SECTIONS[section])[key])
            origins.locations[name] = variable

    for variable, name in VARIABLES.items():
        read(variable, name)
    if given["storage"].get("engine", base.engine) == "postgres":
        for variable, name in LIBPQ_VARIABLES.items():
            if name not in origins:
                read(variable, name)
    password = environ.get(PASSWORD, base.postgres.password)
    postgres = dataclasses.replace(base.postgres, password=password, **given["storage.postgres"])
    return dataclasses.replace(base, postgres=postgres, **given["storage"])


def _own_logging(base: LoggingSettings, overrides: Mapping[str, Override]) -> LoggingSettings:
    given = {name: overrides.get(f"log_{name}") for name in ("level", "format")}
    known = rules(LoggingSettings)
    return dataclasses.replace(base, **{name: each.checked(known[name]) for name, each in given.items() if each})
