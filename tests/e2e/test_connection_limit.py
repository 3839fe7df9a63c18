"""Leaked clients at `limits.connections` lock out other clients, but no peer, probe or administrator."""

from __future__ import annotations

import http.client
import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import fastkv
from fastkv.api.etcd.schema import pb
from fastkv.chaos.ports import free_ports
from fastkv.net.ca import CertificateAuthority
from fastkv.net.certificates import WILDCARD_NODE
from tests.api.etcd.raw import RawClient, framed
from tests.cli.in_process import run
from tests.e2e import tls, users
from tests.e2e.capacity import metric, problems
from tests.e2e.credentials import PASSWORD, authorization
from tests.framework.cluster import Cluster, Node, eventually

pytestmark = pytest.mark.e2e

LIMIT = 8
PATIENCE_S = 60
FEW_FILES = ("bash", "-c", 'ulimit -Sn 100; exec "$@"', "limited")
"""The node then has only the file descriptors that it plans for."""


class LimitedCluster(Cluster):
    """Two nodes, so that a write needs the links in both directions. The clients connect to `node`."""

    def __init__(self, directory: Path, *, is_secure: bool) -> None:
        extra, certs = f"limits: {{connections: {LIMIT}}}\nraft: {{election_timeout_ms: 1000}}\n", directory / "certs"
        if is_secure:
            (directory / "admin").write_text(f"admin:{PASSWORD}\n")
            authority = CertificateAuthority.create(certs, "tests", days=1)
            authority.node(f"test-{directory.name}", WILDCARD_NODE, ["127.0.0.1"], days=1)
            extra += tls.settings(certs, "") + f'auth: {{enabled: true, admin_file: "{directory / "admin"}"}}\n'
        super().__init__(directory, 2, extra=extra)
        self.node, self.peer = self
        (self.etcd_port,) = free_ports(1)
        self.ca = str(certs / "ca.crt") if is_secure else None
        for node in self if is_secure else ():
            node.tls, node.headers = tls.context(certs), {"Authorization": authorization("admin")}

    def redis(self) -> redis.Redis:
        secure = {"ssl": True, "ssl_ca_certs": self.ca, "username": "admin", "password": PASSWORD} if self.ca else {}
        retry = Retry(NoBackoff(), 0)
        return redis.Redis("127.0.0.1", self.node.raft_port, socket_timeout=PATIENCE_S, retry=retry, **secure)

    def http(self, port: int) -> http.client.HTTPConnection:
        if self.ca:
            return http.client.HTTPSConnection("127.0.0.1", port, timeout=PATIENCE_S, context=self.node.tls)
        return http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)


@pytest.fixture(scope="module", params=["plain", "secure"])
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LimitedCluster]:
    with closing(LimitedCluster(tmp_path_factory.mktemp("limit"), is_secure=request.param == "secure")) as cluster:
        cluster.node.start(wrap=FEW_FILES, environment={"KV_ETCD_PORT": str(cluster.etcd_port)})
        cluster.peer.start()
        cluster.leader()
        if cluster.ca:
            users.change(cluster, set="role", name="app", read=["*"])
            users.add_user(cluster, "app", "app")
        yield cluster


@pytest.fixture
def leaked() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def await_room(node: Node, api: str, count: int = LIMIT) -> None:
    name = f'connections_available{{api="{api}"}}'
    eventually(lambda: metric(node, name) == count, within_s=20, what=f"{name} to be {count}")


def leak_redis_clients(cluster: LimitedCluster, leaked: ExitStack) -> None:
    await_room(cluster.node, "binary")
    for _ in range(LIMIT):
        assert leaked.enter_context(cluster.redis()).ping()


def leak_silent_clients(port: int, leaked: ExitStack, count: int) -> None:
    for _ in range(count):
        leaked.enter_context(socket.create_connection(("127.0.0.1", port), PATIENCE_S))


def test_a_restarted_peer_links_to_a_full_node(cluster: LimitedCluster, leaked: ExitStack) -> None:
    secure = {"tls": cluster.ca, "token": "app.secret"} if cluster.ca else {}
    cluster.peer.kill()
    for _ in range(LIMIT):      # not Redis clients, which a node without a leader disconnects
        leaked.enter_context(fastkv.connect(cluster.node.endpoint, follow_leader=False, timeout=PATIENCE_S, **secure))
    leak_silent_clients(cluster.node.raft_port, leaked, 700)      # more than the node has file descriptors
    cluster.peer.start()
    cluster.leader()
    eventually(lambda: cluster.peer.put("k", "v")[0] in (200, 201), within_s=PATIENCE_S, what="a write")
    assert "limits.connections (8) is reached for binary and Redis clients" in problems(cluster.node)
    assert "Too many open files" not in cluster.node.log_text()
    leaked.close()
    await_room(cluster.node, "binary")
    assert "limits.connections" not in problems(cluster.node)


def test_an_administrator_kills_leaked_redis_clients(cluster: LimitedCluster, leaked: ExitStack) -> None:
    leak_redis_clients(cluster, leaked)
    with cluster.redis() as application, pytest.raises(redis.ConnectionError, match="max number of clients reached"):
        application.set("refused", "v")
    assert metric(cluster.node, 'connections_refused_total{api="binary"}') > 0
    with cluster.redis() as administrator:
        assert len(administrator.client_list()) > LIMIT
        own_id = administrator.client_id()
        for _ in range(40):
            assert leaked.enter_context(cluster.redis()).info("clients")["maxclients"] == LIMIT
        assert administrator.client_kill_filter(_type="normal") >= LIMIT
        await_room(cluster.node, "binary")
        assert administrator.get("refused") is None
        assert administrator.client_id() == own_id
        await_room(cluster.node, "binary", LIMIT - 1)


def test_the_command_line_reaches_a_full_node(cluster: LimitedCluster, leaked: ExitStack, monkeypatch) -> None:
    leak_redis_clients(cluster, leaked)
    if cluster.ca:
        for name, value in {"CA": cluster.ca, "USER": "admin", "PASSWORD": PASSWORD}.items():
            monkeypatch.setenv(f"FASTKV_{name}", value)
    for command in (["inspect", "clients"], ["snapshot", "save", str(cluster.directory / "backup")]):
        result = run(*command, "--endpoints", cluster.node.endpoint)
        assert result.exit_code == 0, result.output
    application = {"token": "app.secret", "use_reserve": True} if cluster.ca else {}
    with pytest.raises(fastkv.FastKVError, match=r"limits\.connections"):
        fastkv.connect(cluster.node.endpoint, from_env=True, timeout=1, **application).get("k")


@pytest.mark.parametrize("api", ["http", "etcd_http"])
def test_probes_and_metrics_reach_a_full_port(cluster: LimitedCluster, leaked: ExitStack, api: str) -> None:
    port, administrative, ordinary = {
        "http": (cluster.node.http_port, "GET /cluster/members", "GET /kv"),
        "etcd_http": (cluster.etcd_port, "POST /v3/maintenance/status", "POST /v3/lease/leases"),
    }[api]

    def status_of(request: str) -> int:
        connection = leaked.enter_context(closing(cluster.http(port)))
        connection.request(*request.split(), headers=cluster.node.headers)
        return connection.getresponse().status

    assert [status_of(ordinary) for _ in range(LIMIT + 1)] == [200] * LIMIT + [429]
    leak_silent_clients(port, leaked, 100)
    assert [status_of(each) for each in ("GET /livez", "GET /metrics", administrative)] == [200] * 3
    await_room(cluster.node, api, 0)


def test_an_etcd_administrator_reaches_a_full_port(cluster: LimitedCluster, leaked: ExitStack) -> None:
    headers = {name.lower(): value for name, value in cluster.node.headers.items()}
    await_room(cluster.node, "etcd")
    for _ in range(LIMIT + 1):
        client = leaked.enter_context(RawClient(f"http://127.0.0.1:{cluster.etcd_port}", cluster.node.tls))
        answered = client.start("Maintenance/Status", framed(b""), headers)
        assert client.status_of(answered) == (0, "")
    for _ in range(2):
        client.start("KV/Put", framed(pb.PutRequest(key=b"refused").SerializeToString()), headers)
    client.read_until(lambda: client.goaway)
    assert b"limits.connections" in client.goaway[1]
    assert client.last_stream == answered, "the client may resend the other calls"
    assert cluster.node.get("refused")[0] == 404
