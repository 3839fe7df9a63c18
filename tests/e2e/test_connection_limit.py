"""Leaked clients at `limits.connections` lock out other clients, but no peer, probe or administrator."""

import http.client
import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import partial

import pytest
import redis

import fastkv
from fastkv.api.etcd.schema import pb
from tests.api.etcd.raw import RawClient, framed
from tests.cli.in_process import run
from tests.framework.clients import binary_client, cli_environment, redis_client
from tests.framework.cluster import Cluster, Node, eventually
from tests.framework.security import add_user, running_secure_cluster

pytestmark = pytest.mark.e2e

LIMIT = 8
PATIENCE_S = 60
FEW_FILES = ("bash", "-c", 'ulimit -Sn 100; exec "$@"', "limited")
"""The node then has only the file descriptors that it plans for."""


@pytest.fixture(scope="module", params=[False, True], ids=["plain", "secure"])
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Start two nodes, so that a write needs the links in both directions."""
    settings = {"limits": {"connections": LIMIT}, "raft": {"election_timeout_ms": 1000}}
    options = {"tls": request.param, "auth": request.param, "etcd": True, "wrap": FEW_FILES}
    with running_secure_cluster(tmp_path_factory.mktemp("limit"), 2, settings=settings, **options) as started:
        if request.param:
            add_user(started, "app", read=["*"])
        yield started


@pytest.fixture
def node(cluster: Cluster) -> Node:
    return cluster.nodes["node-1"]


@pytest.fixture
def leaked() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def await_room(node: Node, api: str, count: int = LIMIT) -> None:
    name = f'connections_available{{api="{api}"}}'
    eventually(lambda: node.metric(name) == count, within_s=20, what=f"{name} to be {count}")


def leak_redis_clients(node: Node, leaked: ExitStack) -> None:
    await_room(node, "binary")
    for _ in range(LIMIT):
        assert leaked.enter_context(redis_client(node)).ping()


def leak_silent_clients(port: int, leaked: ExitStack, count: int) -> None:
    for _ in range(count):
        leaked.enter_context(socket.create_connection(("127.0.0.1", port), PATIENCE_S))


@pytest.mark.long
def test_a_restarted_peer_links_to_a_full_node(cluster: Cluster, node: Node, leaked: ExitStack) -> None:
    peer = cluster.nodes["node-2"]
    peer.kill()
    for _ in range(LIMIT):      # not Redis clients, which a node without a leader disconnects
        leaked.enter_context(binary_client(node, node.tls and "app"))
    leak_silent_clients(node.raft_port, leaked, 700)      # more than the node has file descriptors
    peer.start()
    cluster.leader()
    eventually(lambda: peer.put("k", "v")[0] in (200, 201), within_s=PATIENCE_S, what="a write")
    assert "limits.connections (8) is reached for binary and Redis clients" in node.problems()
    assert "Too many open files" not in node.log_text()
    leaked.close()
    await_room(node, "binary")
    assert "limits.connections" not in node.problems()


def test_an_administrator_kills_leaked_redis_clients(node: Node, leaked: ExitStack) -> None:
    leak_redis_clients(node, leaked)
    with redis_client(node) as application, pytest.raises(redis.ConnectionError, match="max number of clients reached"):
        application.set("refused", "v")
    assert node.metric('connections_refused_total{api="binary"}') > 0
    with redis_client(node) as administrator:
        assert len(administrator.client_list()) > LIMIT
        own_id = administrator.client_id()
        for _ in range(40):
            assert leaked.enter_context(redis_client(node)).info("clients")["maxclients"] == LIMIT
        assert administrator.client_kill_filter(_type="normal") >= LIMIT
        await_room(node, "binary")
        assert administrator.get("refused") is None
        assert administrator.client_id() == own_id
        await_room(node, "binary", LIMIT - 1)


def test_the_command_line_reaches_a_full_node(node: Node, leaked: ExitStack) -> None:
    leak_redis_clients(node, leaked)
    for command in (["inspect", "clients"], ["snapshot", "save", "-"]):
        result = run(*command, env=cli_environment(node))
        assert result.exit_code == 0, result.output
    with pytest.raises(fastkv.FastKVError, match=r"limits\.connections"):
        binary_client(node, node.tls and "app", timeout=1, use_reserve=bool(node.tls)).get("k")


@pytest.mark.parametrize("api", ["http", "etcd_http"])
def test_probes_and_metrics_reach_a_full_port(node: Node, leaked: ExitStack, api: str) -> None:
    port, administrative, ordinary = {
        "http": (node.http_port, "GET /cluster/members", "GET /kv"),
        "etcd_http": (node.etcd_port, "POST /v3/maintenance/status", "POST /v3/lease/leases"),
    }[api]
    connect = partial(http.client.HTTPSConnection, context=node.tls) if node.tls else http.client.HTTPConnection

    def status_of(request: str) -> int:
        connection = leaked.enter_context(closing(connect("127.0.0.1", port, timeout=PATIENCE_S)))
        connection.request(*request.split(), headers=node.headers)
        return connection.getresponse().status

    assert [status_of(ordinary) for _ in range(LIMIT + 1)] == [200] * LIMIT + [429]
    leak_silent_clients(port, leaked, 100)
    assert [status_of(each) for each in ("GET /livez", "GET /metrics", administrative)] == [200] * 3
    await_room(node, api, 0)


def test_an_etcd_administrator_reaches_a_full_port(node: Node, leaked: ExitStack) -> None:
    headers = {name.lower(): value for name, value in node.headers.items()}
    await_room(node, "etcd")
    for _ in range(LIMIT + 1):
        client = leaked.enter_context(RawClient(f"http://127.0.0.1:{node.etcd_port}", node.tls))
        answered = client.start("Maintenance/Status", framed(b""), headers)
        assert client.status_of(answered) == (0, "")
    for _ in range(2):
        client.start("KV/Put", framed(pb.PutRequest(key=b"refused").SerializeToString()), headers)
    client.read_until(lambda: client.goaway)
    assert b"limits.connections" in client.goaway[1]
    assert client.last_stream == answered, "the client may resend the other calls"
    assert node.get("refused")[0] == 404
