"""Helpers that move a real etcd's data to fastkv, and back."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

from fastkv.chaos.local.ports import free_ports
from tests.api.etcd.conftest import running_etcd
from tests.framework.cluster import Cluster


def etcdctl(url: str, *arguments: object) -> str:
    """Run etcdctl and return its output."""
    command = ["etcdctl", "--endpoints", url, "--dial-timeout=60s", "--command-timeout=60s", *map(str, arguments)]
    environment = {**os.environ, "ETCDCTL_API": "3"}
    return subprocess.run(command, env=environment, check=True, stdout=subprocess.PIPE, text=True).stdout


@contextlib.contextmanager
def serving(cluster: Cluster) -> Iterator[list[str]]:
    """Start restored nodes with etcd ports, wait for a leader, and yield the URLs."""
    for node in cluster:
        (node.etcd_port,) = free_ports(1)
    with cluster:
        cluster.start()
        yield [node.etcd_url for node in cluster]


def save_snapshot(url: str, path: Path) -> Path:
    """Save a snapshot of an etcd."""
    etcdctl(url, "snapshot", "save", path)
    return path


@contextlib.contextmanager
def restored_etcd(snapshot: Path, directory: Path, *options: str) -> Iterator[str]:
    """Check and restore a snapshot with etcdutl, start an etcd on it, and yield its URL."""
    subprocess.run(["etcdutl", "snapshot", "status", snapshot], check=True)     # verifies the pages
    subprocess.run(["etcdutl", "snapshot", "restore", snapshot, "--data-dir", directory / "data", *options], check=True)
    with running_etcd(directory) as url:
        yield url
