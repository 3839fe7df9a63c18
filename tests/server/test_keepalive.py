"""TCP keepalive closes the connections of a client whose machine has vanished."""

import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis
import yaml

from fastkv.chaos.local.ports import free_ports
from tests.e2e.shell import MAY_HAVE_NONE
from tests.framework.cluster import Node, eventually, running_cluster

pytestmark = pytest.mark.e2e

NAMESPACE = ("unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh")
KEEPALIVE_TIMER = "02"


@contextmanager
def serving(directory: Path, **settings: int) -> Iterator[Node]:
    with running_cluster(directory, 1, extra=yaml.safe_dump({"server": settings})) as cluster:
        yield cluster.leader()


def timer_of_accepted(connection: socket.socket) -> str:
    """Return the kernel's code of the timer that runs for the other end of a connection."""
    ends = [f"0100007F:{address[1]:04X}" for address in (connection.getpeername(), connection.getsockname())]
    rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines())
    return next((row[5][:2] for row in rows if row[1:3] == ends), "")


def test_every_port_probes_its_connections_by_default(tmp_path: Path) -> None:
    ports = dict(zip(("redis_port", "sentinel_port", "redis_cluster_port", "etcd_port"), free_ports(4), strict=True))
    with serving(tmp_path, **ports) as node:
        for name, port in {**ports, "raft_port": node.raft_port, "http_port": node.http_port}.items():
            with socket.create_connection(("127.0.0.1", port)) as connection:
                eventually(lambda: timer_of_accepted(connection) == KEEPALIVE_TIMER, within_s=4, what=name)


def lose_a_worker(directory: Path) -> None:
    """Drop all packets of a blocked worker, and then push a job. This runs in a network namespace of its own."""
    with (
        serving(directory, tcp_keepalive_s=1) as node,
        redis.Redis("127.0.0.1", node.raft_port, socket_timeout=60) as producer,
        socket.create_connection(("127.0.0.1", node.raft_port)) as worker,
    ):
        assert producer.rpush("other", "job") == 1      # waits until the new cluster serves lists
        worker.sendall(b"BLPOP jobs 0\r\n")
        eventually(lambda: producer.info()["blocked_clients"] == 1, within_s=60, what="BLPOP")
        port = worker.getsockname()[1]
        chain = f"type filter hook input priority 0; tcp sport {port} drop; tcp dport {port} drop;"
        subprocess.run(["nft", f"table inet test {{ chain input {{ {chain} }}; }}"], check=True)
        eventually(lambda: producer.info()["blocked_clients"] == 0, within_s=60, what="the end of BLPOP")
        producer.rpush("jobs", "job")
        assert producer.lrange("jobs", 0, -1) == [b"job"]


@pytest.mark.long
@pytest.mark.skipif(not MAY_HAVE_NONE, reason="cannot create a network namespace")
def test_a_vanished_worker_takes_no_later_job(tmp_path: Path) -> None:
    program = f"import pathlib, sys, {__name__} as test; test.lose_a_worker(pathlib.Path(sys.argv[1]))"
    subprocess.run([*NAMESPACE, sys.executable, "-c", program, tmp_path], check=True, cwd=Path(__file__).parents[2])
