"""nginx with Debian's Nchan, and HAProxy. They search INFO for `role:master` in ways that exclude each other."""

import json
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

import pytest

from fastkv.chaos.local.ports import free_ports
from tests.framework.clients import redis_client, wait_for_port
from tests.framework.cluster import Cluster, Node, eventually, running_cluster
from tests.programs import CACHE

pytestmark = [pytest.mark.e2e, pytest.mark.long]

HOST = "127.0.0.1"
PATIENCE_S = 60
HAPROXY = "/usr/sbin/haproxy"
UNPACKED = CACHE / "nginx/usr"
"""Where scripts/provide.sh unpacks nginx and the module."""
NGINX = str(UNPACKED / "sbin/nginx")
NGINX_CONFIG = """
load_module {unpacked}/lib/nginx/modules/ngx_nchan_module.so;
user www-data;      # as root, nginx gives /var/lib/nginx/body to this user, who is its usual owner
daemon off;
master_process off;
pid nginx.pid;
error_log error.log notice;
events {{}}
http {{
    access_log off;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    upstream fastkv {{ nchan_redis_server {host}:{node}; nchan_redis_accurate_subscriber_count on; }}
    server {{
        listen {host}:{port};
        location /pub {{ nchan_publisher; nchan_redis_pass fastkv; nchan_channel_id $arg_id; }}
        location /sub {{ nchan_subscriber eventsource; nchan_redis_pass fastkv; nchan_channel_id $arg_id; }}
    }}
}}
"""


@contextmanager
def running(port: int, *command: object) -> Iterator[int]:
    with subprocess.Popen(list(map(str, command))) as process:
        try:
            wait_for_port(port)
            yield port
        finally:
            process.kill()


def nginx(directory: Path, node: Node):
    """Run nginx. Nchan 1.3.6 discovers the other nodes, and may abort if its configuration lists them too."""
    (port,) = free_ports(1)
    directory.mkdir()
    config = NGINX_CONFIG.format(unpacked=UNPACKED, host=HOST, node=node.raft_port, port=port)
    (directory / "nginx.conf").write_text(config)
    return running(port, NGINX, "-p", directory, "-c", "nginx.conf", "-e", "error.log")


def publisher(port: int, method: str, channel: str, message: str | None = None, wait_s: float = PATIENCE_S):
    """Return the channel's description, or None if Nchan has failed."""
    with closing(HTTPConnection(HOST, port, timeout=wait_s)) as connection:
        connection.request(method, f"/pub?id={channel}", message, {"Accept": "text/json"})
        response = connection.getresponse()
        return json.loads(response.read()) if response.status < 300 else None


def check_delivery(sender: int, receiver: int, channel: str) -> None:
    for port in sender, receiver:
        probe = partial(publisher, port, "POST", "probe", "x", wait_s=3)     # unanswered until Nchan has connected
        eventually(probe, ignoring=TimeoutError, within_s=PATIENCE_S, what="Nchan to connect")
    assert publisher(sender, "POST", channel, "stored")["messages"] == 1
    with closing(HTTPConnection(HOST, receiver, timeout=PATIENCE_S)) as connection:
        connection.request("GET", f"/sub?id={channel}", headers={"Accept": "text/event-stream"})
        messages = (line for line in connection.getresponse() if line.startswith(b"data:"))
        assert next(messages) == b"data: stored\n"
        # Nchan's scripts count a subscriber only if PUBSUB NUMSUB finds its worker.
        eventually(lambda: publisher(sender, "GET", channel)["subscribers"] == 1, within_s=PATIENCE_S, what="the count")
        assert publisher(sender, "POST", channel, "live")["messages"] == 2
        assert next(messages) == b"data: live\n"


def master_and_replicas(cluster: Cluster) -> list[Node]:
    def sort() -> list[Node] | None:
        roles = {}
        for node in cluster:
            with redis_client(node) as client:
                roles[node] = client.role()[0]
        return sorted(roles, key=roles.get) if sorted(roles.values()) == [b"master", b"slave", b"slave"] else None

    return eventually(sort, within_s=PATIENCE_S, what="one master")


@pytest.mark.needs(NGINX)
def test_nchan_delivers_between_servers_also_after_the_master_has_died(tmp_path: Path) -> None:
    with running_cluster(tmp_path / "nodes") as cluster, ExitStack() as stack:
        master, *replicas = master_and_replicas(cluster)
        first = stack.enter_context(nginx(tmp_path / "first", replicas[1]))
        second = stack.enter_context(nginx(tmp_path / "second", replicas[0]))
        check_delivery(first, second, "before")
        master.kill()
        cluster.leader(among=replicas)
        check_delivery(second, first, "after")


@pytest.mark.sample
@pytest.mark.needs(HAPROXY)
def test_a_replica_passes_the_check_of_haproxy_and_does_not_trap_nchan(tmp_path: Path) -> None:
    with running_cluster(tmp_path / "nodes", in_process=True) as cluster:
        replica = master_and_replicas(cluster)[1]
        with redis_client(replica) as client:
            client.set_response_callback("INFO", bytes)
            everything = client.execute_command("INFO", "ALL")
        assert b"\nrole:slave\r\n" in everything
        assert b"role:master" not in everything, "Nchan never returns from its search if that is inside a line"

        ports = dict(zip(free_ports(2), (r"info\ replication", "info"), strict=True))
        (tmp_path / "haproxy.cfg").write_text("".join(
            f"listen port-{port}\n bind {HOST}:{port}\n mode http\n timeout connect 1m\n timeout client 1m\n"
            f" timeout server 1m\n stats enable\n stats uri /\n option tcp-check\n tcp-check send {command}\\r\\n\n"
            f" tcp-check expect string role:master\n server replica {HOST}:{replica.raft_port} check inter 500ms\n"
            for port, command in ports.items()
        ))  # fmt: skip

        def passed_checks() -> int:
            with socket.create_connection((HOST, max(ports)), PATIENCE_S) as stats, stats.makefile("rb") as lines:
                stats.sendall(b"GET /;csv HTTP/1.0\r\n\r\n")
                return sum(b"L7OK" in line for line in lines)

        with running(max(ports), HAPROXY, "-db", "-f", tmp_path / "haproxy.cfg"):
            eventually(lambda: passed_checks() == len(ports), within_s=PATIENCE_S, what="HAProxy's checks")
