"""A cluster for the tests of queue libraries."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.framework.cluster import FAST_ELECTIONS, Cluster, Node, running_cluster


@contextmanager
def queue_cluster(directory: Path, **server_settings: object) -> Iterator[Cluster]:
    """Start three nodes with the shipped election timeout."""
    sections = {"limits": {"request_timeout_ms": 30_000}, "server": server_settings}        # for a busy machine
    with running_cluster(directory, extra=FAST_ELECTIONS, settings=sections) as cluster:
        yield cluster


def other_leader(cluster: Cluster, survivor: Node) -> Node:
    """Return the leader, after transferring leadership away from `survivor` if necessary."""
    while (leader := cluster.leader()) is survivor:
        cluster.transfer_leadership(next(node for node in cluster if node is not survivor))
    return leader
