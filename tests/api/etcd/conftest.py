"""Real nodes with an etcd port, and a real etcd as the reference. Tests that share them must use their own keys."""

import contextlib
import subprocess

import grpc
import pytest

from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import TIMEOUT_S, EtcdClient

SETTINGS = {"raft": {"election_timeout_ms": 2000}, "limits": {"value_bytes": 4 << 20, "client_frame_bytes": 16 << 20}}


@pytest.fixture(scope="module")
def cluster():
    with TemporaryCluster(3, etcd=True, settings=SETTINGS) as running:
        yield running


@pytest.fixture(scope="module")
def etcd(cluster):
    """A client of a follower."""
    leader = cluster.leader()
    with EtcdClient(next(node for node in cluster.nodes if node != leader).etcd_url) as client:
        yield client


@pytest.fixture(scope="module")
def real_etcd_url(tmp_path_factory):
    """The URL of a new single-node etcd. Mark the test with `needs("etcd")`."""
    with running_etcd(tmp_path_factory.mktemp("etcd")) as url:
        yield url


@contextlib.contextmanager
def running_etcd(directory):
    """Run a single-node etcd with the data in `directory`, if there is any, and yield its URL."""
    client_url, peer_url = (f"http://{HOST}:{port}" for port in free_ports(2))
    command = [
        "etcd", "--data-dir", directory / "data", "--initial-cluster", f"default={peer_url}",
        "--listen-client-urls", client_url, "--advertise-client-urls", client_url,
        "--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url,
    ]  # fmt: skip
    with (directory / "log").open("wb") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            with EtcdClient(client_url) as client:
                grpc.channel_ready_future(client.channel).result(TIMEOUT_S)
                client.call("Cluster/MemberList", linearizable=True)
            yield client_url
        finally:
            process.terminate()
