"""Configures, observes and restores nodes that use PostgreSQL."""

from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Any

import psycopg

from tests.e2e.backup_helpers import snapshot
from tests.framework.cluster import Cluster, Node, eventually
from tests.storage.postgres.mirrors import until_released
from tests.storage.postgres.server import Server


def storage(server: Server, **more: object) -> str:
    """The section of a configuration file."""
    lines = "".join(f"  {key}: {value}\n" for key, value in {"checkpoint_age_s": 1, **more}.items())
    return f"storage:\n{lines}  engine: postgres\n  postgres: {{host: 127.0.0.1, port: {server.port}}}\n"


def shown(server: Server, node: Node) -> dict[str, str]:
    """What people see of a node; nothing before its first checkpoint."""
    schema = node.node_id.replace("-", "_")
    try:
        return dict(server.ask(f"SELECT key, value FROM {schema}.kv"))  # type: ignore[arg-type]
    except psycopg.errors.UndefinedTable:
        return {}


def until_shown(server: Server, nodes: Iterable[Node], wanted: dict[str, str]) -> None:
    """Wait until each of these nodes has written that."""
    for node in nodes:
        same = partial(lambda node: shown(server, node) == wanted, node)
        eventually(same, within_s=60, what=f"the table of {node.node_id}")


def refusal_of(node: Node) -> str:
    """The last words of a node that does not start."""
    node.start()
    assert node.exit_status() == 1
    return node.log_text().splitlines()[-1]


SCHEMA_1 = Path(__file__).with_name("schema_1.sql")
"""A dump of the tables that commit d3a7bfe wrote after `fill`."""


def restore_from(schema: str, cluster: Cluster, node_id: str, *more: str) -> tuple[int, dict[str, Any]]:
    return snapshot("restore", "--from-postgres", schema, "--config", str(cluster.config), "--node-id", node_id, *more)


def kill(server: Server, *nodes: Node) -> None:
    """Kill the last running nodes, wait until the server has noticed, and let their leases expire."""
    for node in nodes:
        node.kill()
    until_released(server)
    for node in nodes:
        server.execute(f"UPDATE {node.node_id.replace('-', '_')}.writer SET expires_at = now()")
