"""Many large requests at the same time succeed on every API, and stay within the smallest memory budget."""

import socket
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import cache
from itertools import cycle, islice

import grpc
import pytest

from fastkv.errors import NotDone
from tests.api.etcd.client import etcd_client
from tests.e2e.capacity import MIB
from tests.framework.apis import APIS, Binary, Etcd, Gateway, Http, Redis
from tests.framework.cluster import paused, running_cluster
from tests.framework.security import running_secure_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600), pytest.mark.real_start]

BUDGET_BYTES = 256 * MIB
SETTINGS = {"limits": {"memory_bytes": BUDGET_BYTES, "request_timeout_ms": 60_000, "leader_wait_ms": 30_000}}
CLIENTS = 80
TIMEOUT_S = 300
VALUE = b"v" * (7 * MIB)


class Multiplexed(Etcd):
    """A client that shares one connection with all others of its class."""

    compression = grpc.Compression.NoCompression

    def _open(self):
        options = {"use_local_subchannel_pool": 0, "default_compression_algorithm": self.compression}
        self._etcd = self.enter_context(etcd_client(self.node, **options))


class Gzip(Multiplexed):
    compression = grpc.Compression.Gzip


class Encoded(Gateway):
    """A client whose put is encoded once. Eighty encoders would hold the GIL until the senders count as stalled."""

    def put(self, key, value):
        super().put(key, b"")

    def _encode(self, request):
        return encoded_put(request.key)


@cache
def encoded_put(key):
    return b'{"key": "%s", "value": "%s"}' % (b64encode(key), b64encode(VALUE))


def put(api, node):
    with api(node, timeout_s=TIMEOUT_S) as client:
        client.put("k", VALUE)


def put_with_retries(api, node):
    """Each node paces only its own clients, so three can overfill the queue of a leader whose disk is slow."""
    for _ in range(5):
        with suppress(NotDone):
            return put(api, node)
    return put(api, node)


def get(api, node):
    with api(node, timeout_s=TIMEOUT_S) as client:
        assert client.get("k") == VALUE


def peak_bytes(node):
    """Return the highest resident memory so far, without mapped files, which the kernel can drop."""
    return node.memory_bytes("VmHWM") - node.memory_bytes("RssFile")


def check_within_budget(directory, request, apis, nodes=1, *, tls=False):
    with running_secure_cluster(directory, nodes, tls=tls, auth=False, etcd=True, settings=SETTINGS) as cluster:
        put(Redis, cluster.leader())
        with ThreadPoolExecutor(CLIENTS) as pool:
            list(pool.map(request, islice(cycle(apis), CLIENTS), cycle(cluster)))
        get(Redis, cluster.leader())
        assert max(map(peak_bytes, cluster)) < BUDGET_BYTES
        assert not any(node.metric("clients_evicted_total") for node in cluster)


@pytest.mark.long
@pytest.mark.parametrize("api", [Binary, Http, Redis, Etcd, Multiplexed, Gzip, Encoded])
def test_writes_on_one_api(tmp_path, api):
    check_within_budget(tmp_path, put, [api])


@pytest.mark.long
@pytest.mark.parametrize("api", APIS)
def test_reads_on_one_api(tmp_path, api):
    check_within_budget(tmp_path, get, [api])


@pytest.mark.long
@pytest.mark.parametrize(("nodes", "tls"), [(3, False), (1, True)])
def test_writes_on_all_apis_and_nodes(tmp_path, nodes, tls):
    request = put if nodes == 1 else put_with_retries
    check_within_budget(tmp_path, request, [Multiplexed, Gzip, Http, Redis, Binary], nodes, tls=tls)


def test_clients_that_stop_sending_block_no_others(tmp_path):
    with running_cluster(tmp_path, 1, settings=SETTINGS) as (node,), ExitStack() as stack:
        beginnings = {
            node.raft_port: b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n",
            node.http_port: b"PUT /kv/k HTTP/1.1\r\nHost: [::1]\r\nContent-Length: %d\r\n\r\n",
        }
        for port, beginning in 2 * list(beginnings.items()):
            stalled = stack.enter_context(socket.create_connection(("127.0.0.1", port), TIMEOUT_S))
            stalled.sendall(beginning % len(VALUE) + VALUE[:-1])
        for api in Redis, Http, Binary:
            put(api, node)


@pytest.mark.parametrize("consistency", [b"stale", pytest.param(b"linearizable", marks=pytest.mark.long)])
def test_reads_that_arrive_in_the_same_iteration(tmp_path, consistency):
    def response_bytes(connection):
        with connection, connection.makefile("rb") as response:
            return len(response.read())

    with running_cluster(tmp_path, 1, settings=SETTINGS) as (node,), ThreadPoolExecutor(CLIENTS) as pool:
        put(Redis, node)
        connections = [socket.create_connection(("127.0.0.1", node.http_port), TIMEOUT_S) for _ in range(CLIENTS)]
        assert node.metric('connections{kind="http"}') >= CLIENTS
        with paused(node):
            for connection in connections:
                connection.sendall(b"GET /kv/k?consistency=%b HTTP/1.0\r\n\r\n" % consistency)
        assert min(pool.map(response_bytes, connections)) > len(VALUE)
        assert peak_bytes(node) < BUDGET_BYTES
