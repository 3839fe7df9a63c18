"""What clients and nodes find on a cluster with TLS, and how a running cluster gets it."""

import copy
import socket
import ssl
import subprocess
from pathlib import Path

import pytest
import yaml

import fastkv
from fastkv._core.codes import Status
from fastkv.chaos.local.polling import eventually
from fastkv.loadgen import runner
from fastkv.loadgen.tls import LoadTls
from fastkv.net.ca import SHARED_CERT_NAME, CertificateAuthority
from fastkv.version import PROTOCOL_VERSION
from fastkv.wire.client import PEER_ROLE, encode_hello_body
from tests.cli.in_process import run
from tests.e2e.load import Writers
from tests.fixtures.raw_client import RawClient
from tests.framework.apis import Etcd
from tests.framework.clients import ADMIN, ANONYMOUS, Login, binary_options, cli_environment, tls_context, tls_files
from tests.framework.cluster import running_cluster
from tests.framework.security import CERTIFIED_ADMIN, authority, change, running_secure_cluster, tls_settings

pytestmark = pytest.mark.integration

HEALTH_CHECK = Path(__file__).parents[2] / "deploy" / "docker" / "healthcheck"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, launch):
    """Start two nodes without users, which serve every client that has a certificate."""
    directory, settings = tmp_path_factory.mktemp("tls"), {"tls": {"verify_clients": True}}
    with running_secure_cluster(directory, 2, auth=False, settings=settings, **launch) as started:
        yield started


@pytest.fixture
def node(cluster):
    return cluster.followers()[0]


def test_only_clients_with_a_certificate_are_served(node, api):
    with api(node, CERTIFIED_ADMIN) as client:
        client.put("large", value := bytes(1_000_000))
        assert client.get("large") == value
    with pytest.raises(fastkv.FastKVError, match="client certificate required"), api(node, ANONYMOUS) as client:
        client.get("large")
    plaintext = copy.copy(node)
    plaintext.tls = None
    with pytest.raises(fastkv.FastKVError, match=None if api is Etcd else "requires TLS"), api(plaintext) as client:
        client.get("large")


def test_a_client_refuses_a_node_of_an_unknown_ca(node, tmp_path):
    CertificateAuthority.create(tmp_path, "another", days=1)
    with pytest.raises(fastkv.FastKVError, match="certificate verification failed"):
        fastkv.connect(node.endpoint, tls=True)
    with pytest.raises(ssl.SSLError, match="check the CA bundle"):
        runner.fill(node.endpoint, keys=1, tls=LoadTls(f"{tmp_path}/ca.crt"))


def test_probes_need_no_certificate(node):
    anonymous = copy.copy(node)
    anonymous.tls = tls_context(node)
    assert 89 < anonymous.health()["certificate_days_left"] <= 90
    for path in ("/livez", "/readyz"):      # in plaintext
        subprocess.run([HEALTH_CHECK, path], env={"KV_HTTP_PORT": str(node.http_port)}, check=True, timeout=60)


def test_the_load_generator_forwarded_scans_and_backups_use_tls(cluster, node, tmp_path):
    tls = LoadTls(*tls_files(node, CERTIFIED_ADMIN))
    assert runner.fill(node.endpoint, keys=2000, value_bytes=3000, connections=4, tls=tls)["ok"] == 2000
    for kind in runner.Workload, runner.RedisWorkload:
        found = runner.run(cluster.endpoints, kind({"get": 1}, keys=2000), connections=4, depth=50, count=2000, tls=tls)
        assert (found["ok"], found["missing"]) == (2000, 0)
    cursor = node.request("GET", "/kv?limit=1")[1]["cursor"]
    assert cluster.leader().request("GET", f"/kv?limit=1&cursor={cursor}")[1]["count"] == 1
    assert run("snapshot", "save", f"{tmp_path}/backup", env=cli_environment(node, CERTIFIED_ADMIN)).exit_code == 0
    assert (tmp_path / "backup").stat().st_size > 2000 * 3000


@pytest.mark.parametrize("certificate", ["admin", SHARED_CERT_NAME])
def test_a_client_cannot_impersonate_a_node(cluster, node, certificate):
    """Even a node's certificate counts only in a handshake between nodes, because clients may have another CA."""
    peer, name = cluster.leader().node_id, cluster.name
    hello = encode_hello_body(PEER_ROLE, peer, name, disk=1, version=PROTOCOL_VERSION)
    with RawClient(node.raft_port, hello, tls_context(node, Login(certificate=certificate))) as raw:
        assert raw.hello.code == Status.UNAUTHENTICATED


def test_every_port_presents_a_renewed_certificate_and_only_etcds_prefers_http2(cluster, node):
    def handshakes(*offered):
        (context := tls_context(node)).set_alpn_protocols(offered)
        for port in node.raft_port, node.http_port, node.etcd_port:
            with context.wrap_socket(socket.create_connection(("127.0.0.1", port)), server_hostname="127.0.0.1") as tls:
                yield tls

    before = {each.getpeercert(True) for each in handshakes()}
    authority(node).node(cluster.name, "*", ["127.0.0.1"], 90)
    eventually(lambda: before.isdisjoint(each.getpeercert(True) for each in handshakes()), every_s=0.1)
    assert [each.selected_alpn_protocol() for each in handshakes("http/1.1", "h2")] == ["http/1.1", "http/1.1", "h2"]
    assert {each.selected_alpn_protocol() for each in handshakes("http/1.1")} == {"http/1.1"}
    assert {each.selected_alpn_protocol() for each in handshakes("other")} == {None}


def test_tls_and_authentication_are_enabled_without_a_failed_write(tmp_path):
    def restart_with(**settings):
        cluster.config.write_text(original + yaml.safe_dump(settings))
        for node in cluster:
            assert node.stop() == 0
            node.start()
            cluster.leader()

    with running_cluster(tmp_path, in_process=True) as cluster:
        original, tls = cluster.config.read_text(), tls_settings(tmp_path)
        with Writers(cluster.endpoints, 2):
            restart_with(tls=tls | {"required": False})
            change(cluster, set="user", name=ADMIN.name, password=ADMIN.password, roles=["admin"])
        for node in cluster:
            node.tls, node.headers = tls_context(node), ADMIN.headers
        with Writers(cluster.endpoints, 2, **binary_options(node)):
            restart_with(tls=tls, auth={"enabled": True})
        with pytest.raises(fastkv.Unauthenticated, match="authentication required: pass a user"):
            fastkv.connect(cluster.endpoints, tls=tls["ca"])
