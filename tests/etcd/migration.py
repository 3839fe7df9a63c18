"""Helpers that move a real etcd's data to fastkv."""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

from fastkv.chaos.ports import HOST, free_ports
from tests.e2e.cluster import Cluster


def etcdctl(url: str, *arguments: object) -> str:
    """Run etcdctl and return its output."""
    command = ["etcdctl", "--endpoints", url, "--dial-timeout=60s", "--command-timeout=60s", *map(str, arguments)]
    environment = {**os.environ, "ETCDCTL_API": "3"}
    return subprocess.run(command, env=environment, check=True, stdout=subprocess.PIPE, text=True).stdout


@contextlib.contextmanager
def serving(cluster: Cluster) -> Iterator[list[str]]:
    """Start restored nodes with etcd ports, wait for a leader, and yield the URLs."""
    ports = free_ports(len(cluster.nodes))
    try:
        for node, port in zip(cluster, ports, strict=True):
            node.start(environment={"KV_ETCD_PORT": str(port)})
        cluster.leader()
        yield [f"http://{HOST}:{port}" for port in ports]
    finally:
        cluster.close()


def save_snapshot(url: str, path: Path) -> Path:
    """Save a snapshot of an etcd."""
    etcdctl(url, "snapshot", "save", path)
    return path
