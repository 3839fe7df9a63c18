"""What the cluster port does for clients that ask only their primary for the slots."""

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import redis
from redis.exceptions import ExecAbortError, MovedError

from fastkv.chaos.local.ports import free_ports
from tests.framework.clients import wait_for_port
from tests.framework.cluster import eventually
from tests.redis.clients.scenario import FAULTS
from tests.redis.clients.writers import Writer
from tests.redis.cluster_port import HOST, PATIENCE_S, announced, leading_primary, serving

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("redis clients")]

HAPROXY = "/usr/sbin/haproxy"


def connect(stack: ExitStack, port: int) -> redis.Connection:
    connection = redis.Connection(HOST, port, socket_timeout=PATIENCE_S, decode_responses=True)
    stack.callback(connection.disconnect)
    return connection


def call(connection: redis.Connection, command: str):
    connection.send_command(*command.split())
    return connection.read_response()


def test_a_stopping_primary_redirects_its_clients_until_they_have_left(tmp_path: Path) -> None:
    with serving(tmp_path, extra="server: {redis_cluster_redirect_s: 3600}") as (cluster, ports), ExitStack() as stack:
        primary = leading_primary(cluster, ports)
        port = ports[primary.node_id]
        idle, watching, queueing, blocked = (connect(stack, port) for _ in range(4))
        standalone = connect(stack, primary.raft_port)
        assert [call(idle, "INCR n"), call(standalone, "GET n"), call(watching, "WATCH w")] == [1, "1", "OK"]
        assert [call(queueing, "MULTI"), call(queueing, "INCR q")] == ["OK", "QUEUED"]
        blocked.send_command("BLPOP", "jobs", 0)
        eventually(lambda: "blocked_clients:1" in call(idle, "INFO clients"), within_s=PATIENCE_S, what="BLPOP")

        primary.process.terminate()
        assert blocked.read_response() is None
        with pytest.raises(redis.ConnectionError):
            standalone.read_response()
        successor, *replicas = announced(port)
        assert (HOST, port) in replicas, "phpredis reloads the slots only if MOVED names a replica that it knows"
        for connection, command in (idle, "INCR n"), (blocked, "BLPOP jobs 0"), (connect(stack, port), "GET n"):
            with pytest.raises(MovedError) as moved:
                call(connection, command)
            assert moved.value.node_addr == successor
        assert call(idle, "MULTI") == "OK"
        for command, error in ("INCR n", MovedError), ("INCR n", MovedError), ("EXEC", ExecAbortError):
            with pytest.raises(error):
                call(idle, command)

        assert [call(watching, each) for each in ("GET w", "MULTI", "INCR w", "EXEC")] == [None, "OK", "QUEUED", [1]]
        assert [call(queueing, "INCR q"), call(queueing, "EXEC")] == ["QUEUED", [1, 2]]
        assert call(idle, "DBSIZE") == 3
        assert call(connect(stack, successor[1]), "MGET n w q") == ["1", "1", "2"]
        stack.close()
        assert primary.exit_status() == 0


def test_an_election_keeps_the_primary_and_an_idle_client_does_not_keep_it_running(tmp_path: Path) -> None:
    with serving(tmp_path, extra="server: {redis_cluster_redirect_s: 1}") as (cluster, ports), ExitStack() as stack:
        primary = leading_primary(cluster, ports)
        cluster.transfer_leadership(cluster.followers()[0])
        assert {announced(port)[0] for port in ports.values()} == {(HOST, ports[primary.node_id])}
        assert call(connect(stack, ports[primary.node_id]), "INCR n") == 1
        assert primary.stop() == 0
        assert "redirecting Redis Cluster clients" in primary.log_text()


def start_writers(stack: ExitStack, directory: Path, ports: list[int]) -> list[Writer]:
    """Start one long-lived client of Ruby and one of PHP."""
    urls, seeds = [f"redis://{HOST}:{port}" for port in ports], [f"{HOST}:{port}" for port in ports]
    codes = {
        "redis-cluster-client": f"RedisClient.cluster(nodes: {urls}).new_client",
        "phpredis": f"new RedisCluster(null, {seeds})",
    }
    writers = [stack.enter_context(Writer(name, code, directory)) for name, code in codes.items()]
    wait_for_writes(writers)
    return writers


def wait_for_writes(writers: list[Writer]) -> None:
    for writer in writers:
        writer.wait_for_writes()


def check_acknowledged(port: int, writers: list[Writer]) -> None:
    keys = [key for writer in writers for key in writer.acknowledged]
    with redis.Redis(HOST, port) as client:
        assert client.exists(*keys) == len(keys)


@pytest.mark.long
@pytest.mark.needs("php", "ruby")
def test_ruby_and_php_follow_a_rolling_restart_with_default_settings(tmp_path: Path) -> None:
    with serving(tmp_path) as (cluster, ports), ExitStack() as stack:
        writers = start_writers(stack, tmp_path, list(ports.values()))
        for _ in range(3):
            primary = leading_primary(cluster, ports)
            assert primary.stop() == 0
            wait_for_writes(writers)
            primary.start(environment={"KV_REDIS_CLUSTER_PORT": str(ports[primary.node_id])})
            cluster.leader()
        check_acknowledged(ports["node-1"], writers)
        assert [writer.errors for writer in writers] == [[], []]


@contextmanager
def load_balancer(directory: Path, port: int, backends: list[int]) -> Iterator[None]:
    """Run HAProxy, which sends connections to the first backend that answers PING."""
    config = directory / "haproxy.cfg"
    config.write_text(
        f"listen redis\n bind {HOST}:{port}\n balance first\n option redis-check\n option redispatch 1\n"
        " timeout connect 5s\n timeout client 1h\n timeout server 1h\n"
        " default-server check inter 1s on-marked-down shutdown-sessions\n"
        + "".join(f" server port-{backend} {HOST}:{backend}\n" for backend in backends)
    )
    with subprocess.Popen([HAPROXY, "-db", "-f", config]) as process:
        try:
            wait_for_port(port)
            yield
        finally:
            process.kill()


@pytest.mark.long
@pytest.mark.needs("php", "ruby", HAPROXY)
@pytest.mark.parametrize("fault", FAULTS)
def test_ruby_and_php_need_no_setting_if_all_nodes_announce_one_address(tmp_path: Path, fault: str) -> None:
    (shared,) = free_ports(1)
    extra = f"server: {{redis_cluster_advertise_address: '{HOST}:{shared}'}}"
    with serving(tmp_path, extra=extra, addresses=1) as (cluster, ports), ExitStack() as stack:
        leader = cluster.leader()
        backends = [ports[node.node_id] for node in (leader, *cluster.followers())]
        stack.enter_context(load_balancer(tmp_path, shared, backends))
        for port in backends:
            assert (announced(port), call(connect(stack, port), "WATCH w")) == ([(HOST, shared)], "OK")
        writers = start_writers(stack, tmp_path, [shared])
        leader.process.send_signal(FAULTS[fault])
        if fault != "frozen":
            leader.exit_status()
        wait_for_writes(writers)
        check_acknowledged(backends[-1], writers)
