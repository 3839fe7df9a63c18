"""A real cluster for tests of unmodified Redis clients."""

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from tests.framework.cluster import Cluster, running_cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("cluster")) as started:
        yield started


@pytest.fixture(scope="module")
def nodes(cluster: Cluster) -> Iterator[list[redis.Redis]]:
    """Connect one client to each node."""
    clients = [redis.Redis(port=node.raft_port) for node in cluster]
    yield clients
    for client in clients:
        client.close()


@pytest.fixture(scope="session")
def modules(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Install ioredis and node-redis beside copies of the test programs, and return the directory."""
    assert shutil.which("npm"), "npm is not installed: run `scripts/provide.sh npm`"
    directory = tmp_path_factory.mktemp("node")
    for program in Path(__file__).parent.glob("*.mjs"):
        shutil.copy(program, directory)
    install = ["npm", "install", "--no-fund", "--no-audit", "--silent", "ioredis@6", "redis@6"]
    subprocess.run(install, cwd=directory, check=True, timeout=280)
    return directory
