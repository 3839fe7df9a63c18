"""Helpers that run `fastkv snapshot` and restore new clusters from its backups."""

import json
from pathlib import Path
from typing import Any

from click.testing import CliRunner

from fastkv.cli import cli
from tests.framework.cluster import Cluster

SMALL_SEGMENTS = "storage:\n  segment_bytes: 65536\n"


def snapshot(*arguments: str) -> tuple[int, dict[str, Any]]:
    """Run `fastkv snapshot` and return its exit status and JSON output. Runs in this process to save the startup time.
    """
    done = CliRunner().invoke(cli, ["snapshot", *arguments, "--json"])
    assert done.stdout, (done.output, done.exception)
    return done.exit_code, json.loads(done.stdout)


def save(path: Path, endpoints: str, *more: str) -> dict[str, Any]:
    """Save a backup to `path`."""
    status, result = snapshot("save", str(path), "--endpoints", endpoints, *more)
    assert status == 0, result
    return result


def new_cluster(directory: Path, nodes: int = 3) -> Cluster:
    """Create an empty cluster to restore into."""
    directory.mkdir(parents=True)
    return Cluster(directory, nodes, extra=SMALL_SEGMENTS)


def restore(path: Path, cluster: Cluster, node_id: str, *more: str) -> tuple[int, dict[str, Any]]:
    """Restore one of the cluster's nodes."""
    return snapshot("restore", str(path), "--config", str(cluster.config), "--node-id", node_id, *more)


def restored_cluster(path: Path, directory: Path, *more: str) -> tuple[Cluster, list[dict[str, Any]]]:
    """Restore three nodes from a backup without starting them. Returns the cluster and each restore's output."""
    cluster = new_cluster(directory)
    result = []
    for node in cluster:
        status, answer = restore(path, cluster, node.node_id, *more)
        assert status == 0, answer
        result.append(answer)
    return cluster, result
