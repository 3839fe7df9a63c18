"""Many large requests at the same time succeed on every API, and stay within the smallest memory budget."""

from __future__ import annotations

import base64
import json
import re
import socket
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import grpc
import pytest
import redis

import fastkv
from fastkv.chaos.ports import free_ports
from fastkv.net.ca import CertificateAuthority
from fastkv.net.certificates import WILDCARD_NODE
from tests.api.etcd.client import EtcdClient
from tests.e2e import tls
from tests.e2e.capacity import MIB, client, metric
from tests.framework.cluster import Cluster, paused, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

BUDGET_BYTES = 256 * MIB
SETTINGS = f"limits: {{memory_bytes: {BUDGET_BYTES}, request_timeout_ms: 60000, leader_wait_ms: 30000}}"
CLIENTS = 80
TIMEOUT_S = 300
VALUE = b"v" * (7 * MIB)
RAW = {"Content-Type": "application/octet-stream"}
BASE64_VALUE = base64.b64encode(VALUE).decode()
JSON_PUT = json.dumps({"key": "aw==", "value": BASE64_VALUE}).encode()


def put_grpc(node, etcd_url, compression=None):
    with EtcdClient(etcd_url) as etcd:      # grpcio shares one connection among them
        etcd.stub("KV/Put")(etcd.request("KV/Put", key=b"k", value=VALUE), TIMEOUT_S, compression=compression)


def put_gzip(node, etcd_url):
    put_grpc(node, etcd_url, grpc.Compression.Gzip)


def put_gateway(node, etcd_url):
    urllib.request.urlopen(f"{etcd_url}/v3/kv/put", JSON_PUT, TIMEOUT_S).close()


def put_http(node, etcd_url):
    url = f"{'https' if node.tls else 'http'}://127.0.0.1:{node.http_port}/kv/k"
    request = urllib.request.Request(url, VALUE, RAW, method="PUT")
    urllib.request.urlopen(request, timeout=TIMEOUT_S, context=node.tls).close()


def put_redis(node, etcd_url):
    with client(node, timeout_s=TIMEOUT_S) as connection:
        connection.set("k", VALUE)


def put_binary(node, etcd_url):
    with fastkv.connect(node.endpoint, timeout=TIMEOUT_S) as kv:
        kv.put("k", VALUE)


def get_grpc(node, etcd_url):
    options = [("grpc.max_receive_message_length", -1), ("grpc.use_local_subchannel_pool", 1)]
    with grpc.insecure_channel(etcd_url.removeprefix("http://"), [*options, ("grpc.enable_http_proxy", 0)]) as channel:
        request = EtcdClient.request("KV/Range", key=b"k").SerializeToString()
        assert VALUE in channel.unary_unary("/etcdserverpb.KV/Range")(request, TIMEOUT_S)


def get_gateway(node, etcd_url):
    with urllib.request.urlopen(f"{etcd_url}/v3/kv/range", b'{"key": "aw=="}', TIMEOUT_S) as response:
        assert json.load(response)["kvs"][0]["value"] == BASE64_VALUE


def get_http(node, etcd_url):
    with urllib.request.urlopen(f"http://127.0.0.1:{node.http_port}/kv/k", timeout=TIMEOUT_S) as response:
        assert len(response.read()) > len(VALUE)


def get_redis(node, etcd_url):
    with client(node, timeout_s=TIMEOUT_S) as connection:
        assert connection.get("k") == VALUE


def get_binary(node, etcd_url):
    with fastkv.connect(node.endpoint, timeout=TIMEOUT_S) as kv:
        assert kv.get("k")


def peak_bytes(node):
    """Return the highest resident memory so far, without mapped files, which the kernel can drop."""
    status = Path(f"/proc/{node.process.pid}/status").read_text()
    peak_kib, files_kib = (int(re.search(rf"{name}:\s*(\d+)", status)[1]) for name in ("VmHWM", "RssFile"))
    return (peak_kib - files_kib) << 10


def check_within_budget(directory, node_count, requests, certs=None):
    settings = tls.settings(certs, "") + SETTINGS if certs else SETTINGS
    with closing(Cluster(directory, node_count, extra=settings)) as cluster, ThreadPoolExecutor(CLIENTS) as pool:
        targets = []
        for node, port in zip(cluster, free_ports(node_count), strict=True):
            node.tls = certs and tls.context(certs)
            node.start(environment={"KV_ETCD_PORT": str(port)})
            targets.append((node, f"http://127.0.0.1:{port}"))
        assert cluster.leader().request("PUT", "/kv/k", VALUE, RAW)[0] < 300
        calls = [pool.submit(requests[i % len(requests)], *targets[i % node_count]) for i in range(CLIENTS)]
        failures = [repr(error) for call in calls if (error := call.exception())]
        assert max(map(peak_bytes, cluster)) < BUDGET_BYTES
        assert not failures
        assert not any(metric(node, "clients_evicted_total") for node in cluster)


@pytest.mark.long
@pytest.mark.parametrize("put", [put_grpc, put_gzip, put_gateway, put_http, put_redis, put_binary])
def test_writes_on_one_api(tmp_path, put):
    check_within_budget(tmp_path, 1, [put])


@pytest.mark.long
@pytest.mark.parametrize("get", [get_grpc, get_gateway, get_http, get_redis, get_binary])
def test_reads_on_one_api(tmp_path, get):
    check_within_budget(tmp_path, 1, [get])


@pytest.mark.parametrize("node_count", [1, pytest.param(3, marks=pytest.mark.long)])
def test_writes_on_all_apis_and_nodes(tmp_path, node_count):
    check_within_budget(tmp_path, node_count, [put_grpc, put_gzip, put_http, put_redis, put_binary])


@pytest.mark.long
def test_writes_with_tls(tmp_path):
    certs = tmp_path / "certs"
    ca = certs / "ca.crt"
    authority = CertificateAuthority.create(certs, "tests", days=1)
    authority.node(f"test-{tmp_path.name}", WILDCARD_NODE, ["127.0.0.1"], days=1)

    def over_grpc(node, etcd_url):
        with EtcdClient(etcd_url, grpc.ssl_channel_credentials(ca.read_bytes())) as etcd:
            etcd.stub("KV/Put")(etcd.request("KV/Put", key=b"k", value=VALUE), TIMEOUT_S)

    def over_redis(node, etcd_url):
        with redis.Redis("127.0.0.1", node.raft_port, ssl=True, ssl_ca_certs=ca, socket_timeout=TIMEOUT_S) as secure:
            secure.set("k", VALUE)

    def over_binary(node, etcd_url):
        with fastkv.connect(node.endpoint, tls=node.tls, timeout=TIMEOUT_S) as kv:
            kv.put("k", VALUE)

    check_within_budget(tmp_path, 1, [over_grpc, over_redis, over_binary, put_http], certs)


def test_clients_that_stop_sending_block_no_others(tmp_path):
    with running_cluster(tmp_path, 1, extra=SETTINGS) as cluster, ExitStack() as stack:
        (node,) = cluster
        beginnings = {
            node.raft_port: b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n",
            node.http_port: b"PUT /kv/k HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n",
        }
        for port, beginning in 2 * list(beginnings.items()):
            stalled = stack.enter_context(socket.create_connection(("127.0.0.1", port), TIMEOUT_S))
            stalled.sendall(beginning % len(VALUE) + VALUE[:-1])
        for put in (put_redis, put_http, put_binary):
            put(node, None)


@pytest.mark.parametrize("consistency", [b"stale", pytest.param(b"linearizable", marks=pytest.mark.long)])
def test_reads_that_arrive_in_the_same_iteration(tmp_path, consistency):
    def response_bytes(connection):
        with connection, connection.makefile("rb") as response:
            return len(response.read())

    with running_cluster(tmp_path, 1, extra=SETTINGS) as cluster, ThreadPoolExecutor(CLIENTS) as pool:
        (node,) = cluster
        put_redis(node, None)
        connections = [socket.create_connection(("127.0.0.1", node.http_port), TIMEOUT_S) for _ in range(CLIENTS)]
        assert metric(node, 'connections{kind="http"}') >= CLIENTS
        with paused(node):
            for connection in connections:
                connection.sendall(b"GET /kv/k?consistency=%b HTTP/1.0\r\n\r\n" % consistency)
        assert min(pool.map(response_bytes, connections)) > len(VALUE)
        assert peak_bytes(node) < BUDGET_BYTES
