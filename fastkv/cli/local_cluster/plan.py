"""Determines a local cluster's nodes, ports and configuration file, and checks that it can start."""

from __future__ import annotations

import contextlib
import errno
import shlex
import shutil
import socket
import sys
from collections.abc import Mapping
from dataclasses import dataclass, is_dataclass
from pathlib import Path
from typing import Any

import yaml

from fastkv.cli.local_cluster.postgres import postgres_settings
from fastkv.config import NodeConfig, config_path, data_dir_override, load_config, load_file
from fastkv.config.fields import rules
from fastkv.config.settings import HTTP_PORT_OFFSET
from fastkv.config.yaml_source import read_document
from fastkv.errors import ConfigError, FastKVError

DEFAULT_CLUSTER: dict[str, Any] = {
    "cluster": {
        "name": "distributed-kv-cluster",
        "bootstrap_id": "node-1",
        "data_dir": "./data/cluster",
        "nodes": {"node-1": "localhost:9001", "node-2": "localhost:9002", "node-3": "localhost:9003"},
    },
    "raft": {"election_timeout_ms": 100, "heartbeat_timeout_ms": 25},
    "logging": {"level": "info"},
}
"""A copy of config/multi-node-cluster.yaml, for installations without that file. A test compares the two."""

GENERATED_CONFIG = "cluster.yaml"
MEMBERS = "members"
HEADER = "# Written by `fastkv cluster up`, which writes it anew at every start.\n"
NOT_INHERITED = ("RAFT_NODE_ID", "KV_CONFIG", "KV_DATA_DIR", "KV_HTTP_PORT", "KV_RAFT_PORT", "KV_HOST", "KV_DB_SCHEMA")
"""Variables that would give every node the same identity or the same port."""


class CannotStartError(FastKVError):
    """The local cluster cannot be started."""

    code = "CANNOT_START"


@dataclass(frozen=True)
class ClusterPlan:
    """A local cluster whose node configurations have been loaded and validated."""

    config: Path
    data_dir: Path
    nodes: Mapping[str, NodeConfig]
    serve_options: tuple[str, ...] = ()

    @property
    def quorum(self) -> int:
        """The number of nodes in a majority."""
        return len(self.nodes) // 2 + 1

    def command(self, node_id: str) -> list[str]:
        """Return the command that runs one node. It does not depend on the working directory or environment."""
        return [
            sys.executable, "-m", "fastkv", "serve",
            "--config", str(self.config), "--node-id", node_id, "--data-dir", str(self.data_dir),
            *self.serve_options,
        ]  # fmt: skip

    def command_line(self, node_id: str) -> str:
        """Return `command` quoted for a shell."""
        return shlex.join(self.command(node_id))


def node_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return `environ` without the variables that are specific to one node."""
    return {key: value for key, value in environ.items() if key not in NOT_INHERITED}


def make_plan(
    environ: Mapping[str, str],
    *,
    config: Path | None = None,
    data_dir: Path | None = None,
    nodes: int | None = None,
    base_http_port: int | None = None,
    base_raft_port: int | None = None,
    postgres: str | None = None,
    serve_options: tuple[str, ...] = (),
) -> ClusterPlan:
    """Build the plan. If there is no configuration file or options override it, write one to the data directory.

    `postgres` is the connection string of a database for the nodes' stores. Raises ConfigError for an invalid
    configuration, and DataElsewhere if the directory belongs to a single node.
    """
    from fastkv.offline.bootstrap_check import check_not_nested  # only `up` needs these imports

    source = config_path(config, environ)
    content = _content(source)
    directory = (data_dir_override(data_dir, environ) or Path(content["cluster"]["data_dir"])).absolute()
    known = content["cluster"].get("nodes", {})
    changed = base_http_port is not None or base_raft_port is not None or (nodes is not None and nodes != len(known))
    if changed:
        content["cluster"]["nodes"] = _addresses(nodes or len(known), base_raft_port or 9001, base_http_port)
        content["cluster"]["bootstrap_id"] = "node-1"
    if postgres is not None:
        content["storage"] = {**content.get("storage", {}), **postgres_settings(postgres, directory)}
        changed = True
    for name in content["cluster"]["nodes"]:
        check_not_nested(directory / name)
    if changed or source is None:
        source = _write(directory, content)
    path = source.absolute()
    flags = {"data_dir": directory}
    names = list(content["cluster"]["nodes"])
    loaded = {name: load_config(path, node_environment(environ), {**flags, "node_id": name}) for name in names}
    if any(node.auth.enabled or node.tls.enforced for node in loaded.values()):
        raise CannotStartError(
            "`fastkv cluster up` asks its nodes for a leader in clear text and without a name, and these would not "
            "answer: start each with `fastkv serve --config FILE --node-id NAME`"
        )
    return ClusterPlan(path, directory, loaded, serve_options)


def _content(source: Path | None) -> dict[str, Any]:
    """Validate the configuration file and return its content as plain values."""
    if source is None:
        return yaml.safe_load(yaml.safe_dump(DEFAULT_CLUSTER))  # type: ignore[no-any-return]
    settings, origins = load_file(source)
    root = read_document(source)
    written: dict[str, Any] = root.content() if root else {}
    content = {section: _values(getattr(settings, section), texts or {}) for section, texts in written.items()}
    cluster = content.setdefault("cluster", {})
    cluster["data_dir"] = str(settings.cluster.data_dir)
    if "cluster.nodes" not in origins:
        raise ConfigError(f"{source}: cluster.nodes is missing, so there is no cluster to start")
    return content


def _values(section: Any, texts: Mapping[str, Any]) -> dict[str, Any]:
    """Return the parsed values of the settings in a section of the file. Complex settings are returned as written."""
    plain, values = rules(type(section)), {}
    for key, text in texts.items():
        value = getattr(section, key)
        values[key] = value if key in plain else _values(value, text or {}) if is_dataclass(value) else text
    return values


def _addresses(count: int, base_raft_port: int, base_http_port: int | None) -> dict[str, dict[str, str]]:
    if base_http_port is None:
        base_http_port = base_raft_port - HTTP_PORT_OFFSET
    for option, base in (("--base-raft-port", base_raft_port), ("--base-http-port", base_http_port)):
        if not 1 <= base <= 65536 - count:
            raise ConfigError(f"{option}: {count} nodes from port {base} on do not fit into 1 to 65535")
    if abs(base_raft_port - base_http_port) < count:
        raise ConfigError(
            f"--base-http-port {base_http_port} and --base-raft-port {base_raft_port}: "
            f"{count} nodes need {count} ports each, and these overlap"
        )
    return {
        f"node-{i + 1}": {"raft": f"localhost:{base_raft_port + i}", "http": f"localhost:{base_http_port + i}"}
        for i in range(count)
    }


def _write(directory: Path, content: Mapping[str, Any]) -> Path:
    content = {**content, "cluster": {**content["cluster"], "data_dir": str(directory)}}
    path = directory / GENERATED_CONFIG
    try:
        directory.mkdir(parents=True, exist_ok=True)
        path.write_text(HEADER + yaml.safe_dump(dict(content), sort_keys=False))
    except OSError as error:
        raise CannotStartError(f"cannot write {path}: {error.strerror}") from None
    return path


# -- existing data -----------------------------------------------------------------------------------------------------


def check_members(plan: ClusterPlan) -> None:
    """Raise CannotStartError if the existing data belongs to other members; otherwise record the members.

    Different nodes on old data could form quorums that never saw the writes that the old nodes acknowledged.
    """
    path = plan.data_dir / MEMBERS
    names = sorted(plan.nodes)
    try:
        old = path.read_text().split()
    except FileNotFoundError:
        old = names
    if old != names:
        raise CannotStartError(
            f"{plan.data_dir} has the data of a cluster of {', '.join(old)}, not of {', '.join(names)}: start with "
            f"--nodes {len(old)}, choose another --data-dir, or remove that data with --clean"
        )
    plan.data_dir.mkdir(parents=True, exist_ok=True)
    path.write_text("\n".join(names) + "\n")


def clean(plan: ClusterPlan) -> list[Path]:
    """Remove the data, logs and member list of any cluster in the data directory. Return the removed directories."""
    removed: list[Path] = []
    directory = plan.data_dir
    for path in sorted(directory.iterdir()) if directory.is_dir() else []:
        if path.is_dir() and _is_node_data(path):
            shutil.rmtree(path)
            path.with_name(path.name + ".log").unlink(missing_ok=True)
            removed.append(path)
    with contextlib.suppress(FileNotFoundError):
        (directory / MEMBERS).unlink()
    return removed


def clean_postgres(plan: ClusterPlan) -> list[str]:
    """Delete the PostgreSQL rows written from the nodes' data directories. Return descriptions of what was removed."""
    from fastkv.offline.postgres import discard  # only `up` needs these imports

    return [
        f"the rows of schema {node.storage.postgres.schema_of(name)} at {node.storage.postgres.location}"
        for name, node in plan.nodes.items()
        if discard(node)
    ]


def _is_node_data(path: Path) -> bool:
    """Return whether `path` is a node's data directory rather than an unrelated one."""
    return not path.is_symlink() and (path / "wal").is_dir()


# -- ports -----------------------------------------------------------------------------------------------------------


def check_ports(plan: ClusterPlan) -> None:
    """Raise CannotStartError, listing each port of the plan that cannot be bound."""
    taken = []
    for node_id, node in plan.nodes.items():
        for what, port in (("raw TCP", node.server.raft_port), ("HTTP", node.server.http_port)):
            problem = _listen_problem(node.server.host, port)
            if problem:
                taken.append(f"{node.server.host}:{port} ({what} of {node_id}): {problem}")
    if taken:
        raise CannotStartError(
            "cannot listen on " + "; ".join(taken) + ". Is a cluster running already? Stop it (`fastkv cluster stop`, "
            "or Ctrl-C where it runs), or choose other ports with --base-http-port and --base-raft-port"
        )


def _listen_problem(host: str, port: int) -> str:
    try:
        family, kind, protocol, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
        with socket.socket(family, kind, protocol) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind(address)
            probe.listen(1)
    except OSError as error:
        return "already in use" if error.errno == errno.EADDRINUSE else str(error.strerror)
    return ""
