"""Starts three nodes with Redis Cluster ports, and queries them."""

import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import redis

from fastkv.chaos.local.ports import free_ports
from tests.framework.cluster import Cluster, Node, eventually

HOST = "127.0.0.1"
PATIENCE_S = 60
Ports = dict[str, int]


@contextmanager
def serving(
    directory: Path, variables: Mapping[str, Mapping[str, str]] = {}, *, extra: str = "", addresses: int = 3
) -> Iterator[tuple[Cluster, Ports]]:
    """Start the nodes, and wait until they agree on that many `addresses`. `variables` are by node ID."""
    with Cluster(directory, extra=extra) as cluster:
        ports = dict(zip(cluster.nodes, free_ports(3), strict=True))
        for name, node in cluster.nodes.items():
            node.start(environment={"KV_REDIS_CLUSTER_PORT": str(ports[name]), **variables.get(name, {})})
        cluster.leader()
        _wait_for_agreement(ports, addresses)
        yield cluster, ports


def announced(port: int) -> list[tuple[str, int]]:
    """Return the addresses in CLUSTER SLOTS. The first is the primary's."""
    with redis.Redis(HOST, port, decode_responses=True) as client:
        ((_, _, *nodes),) = client.execute_command("CLUSTER", "SLOTS")
    return [(host, port) for host, port, *_ in nodes]


def _wait_for_agreement(ports: Ports, count: int) -> list[tuple[str, int]]:
    def agreed() -> list[tuple[str, int]] | None:
        first, *others = map(announced, ports.values())
        return first if len(first) == count and others == [first, first] else None

    return eventually(agreed, within_s=PATIENCE_S, what=f"{count} addresses in CLUSTER SLOTS")


def _knows_master(cluster: Cluster, node: Node) -> bool:
    with redis.Redis(HOST, node.raft_port) as client:
        return client.sentinel_masters()[cluster.name]["config-epoch"] > 0


def leading_primary(cluster: Cluster, ports: Ports) -> Node:
    """Return the primary, after making it the leader if an election has separated the two."""
    # Until a new cluster has chosen a master, its primary is whichever node leads.
    eventually(lambda: all(_knows_master(cluster, node) for node in cluster), what="a master")
    (_, port), *_ = _wait_for_agreement(ports, len(ports))
    (primary,) = (node for node in cluster if ports[node.node_id] == port)
    cluster.transfer_leadership(primary)
    return primary


def redis_cli(*arguments: object, stdin: str = "") -> str:
    command = ["redis-cli", *map(str, arguments)]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, check=True, timeout=PATIENCE_S).stdout
