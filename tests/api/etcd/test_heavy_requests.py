"""Heavy etcd requests cause no election at the default timeouts. It needs a quiet machine."""

from __future__ import annotations

import http.client
import json
from contextlib import closing, contextmanager
from itertools import islice

import pytest
from google.protobuf.json_format import MessageToJson

from fastkv.api.etcd.schema import METHODS, pb
from fastkv.client.transaction import Transaction
from fastkv.config.settings import RaftSettings, StorageSettings
from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import TIMEOUT_S, EtcdClient
from tests.api.etcd.watch_stream import WatchStream

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(300)]

MAX_OPERATIONS = 128
RANGE_KEYS = 25_000
TXN_BYTES = 16 << 20
LISTED_KEYS = 100_000
WATCHES = 10_000
VALUE = b"v" * 100


@pytest.fixture(scope="module")
def cluster():
    raft = {name: getattr(RaftSettings(), name) for name in ("election_timeout_ms", "heartbeat_timeout_ms")}
    settings = {"raft": raft, "storage": {"segment_bytes": StorageSettings().segment_bytes}}
    with TemporaryCluster(3, etcd=True, settings=settings) as running:
        yield running


@pytest.fixture(scope="module")
def listed(cluster):
    fill(cluster, "list", LISTED_KEYS)


@pytest.fixture(params=["grpc", "json"])
def transport(request):
    return request.param


def fill(cluster, prefix, count):
    with cluster.connect(timeout=TIMEOUT_S) as kv:
        for start in range(0, count, 1000):
            transaction = Transaction()
            for number in range(start, start + 1000):
                transaction.put(f"{prefix}/{number:06}", VALUE)
            kv.commit(transaction)


@contextmanager
def same_term(cluster):
    """Yield the leader's URL."""
    url = cluster.leader().etcd_url
    with EtcdClient(url) as etcd:
        term = etcd.call("KV/Put", key=b"before").header.raft_term
        assert term > 0
        yield url
        assert etcd.call("KV/Put", key=b"after").header.raft_term == term


@contextmanager
def post(url, name, requests):
    body = "".join(MessageToJson(request, preserving_proto_field_name=True, indent=None) for request in requests)
    with closing(http.client.HTTPConnection(url.removeprefix("http://"), timeout=TIMEOUT_S)) as connection:
        connection.request("POST", f"/v3/{METHODS[name].route}", body)
        with connection.getresponse() as response:
            assert response.status == 200, response.read()
            yield response


def count_in_response(transport, url, name, field, **fields):
    """Make a call, and return the length of a repeated field of its response."""
    if transport == "json":
        with post(url, name, [METHODS[name].request(**fields)]) as response:
            return len(json.load(response)[field])
    with EtcdClient(url) as etcd:
        return len(getattr(etcd.call(name, **fields), field))


def test_a_txn_with_many_bytes(cluster, transport):
    total_bytes = TXN_BYTES if transport == "grpc" else TXN_BYTES * 3 // 4
    value = b"v" * (total_bytes // MAX_OPERATIONS - 1024)
    puts = [{"request_put": {"key": b"big/%d" % n, "value": value, "prev_kv": True}} for n in range(MAX_OPERATIONS)]
    with same_term(cluster) as url:
        for _ in range(2):
            assert count_in_response(transport, url, "KV/Txn", "responses", success=puts) == MAX_OPERATIONS


@pytest.mark.usefixtures("listed")
def test_a_txn_with_many_keys(cluster, transport):
    steps = [{"request_put": {"key": b"written"}}] + [
        {"request_range": {"key": b"list/%06d" % start, "range_end": b"list/%06d" % (start + RANGE_KEYS)}}
        for start in range(0, LISTED_KEYS, RANGE_KEYS)
    ]
    with same_term(cluster) as url:
        assert count_in_response(transport, url, "KV/Txn", "responses", success=steps) == len(steps)


def test_a_large_delete_with_previous_values(cluster, transport):
    fill(cluster, "delete", RANGE_KEYS)
    fields = {"key": b"delete/", "range_end": b"delete0", "prev_kv": True}
    with same_term(cluster) as url:
        assert count_in_response(transport, url, "KV/DeleteRange", "prev_kvs", **fields) == RANGE_KEYS


@pytest.mark.usefixtures("listed")
@pytest.mark.parametrize("order", [{}, {"sort_order": 2, "sort_target": 3}], ids=["by key", "newest first"])
def test_a_range_without_a_limit(cluster, transport, order):
    fields = {"key": b"list/", "range_end": b"list0", **order}
    with same_term(cluster) as url:
        assert count_in_response(transport, url, "KV/Range", "kvs", **fields) == LISTED_KEYS


def test_thousands_of_watches_on_a_grpc_stream(cluster):
    with same_term(cluster) as url, EtcdClient(url) as etcd, WatchStream(etcd) as stream:
        for _ in range(WATCHES):
            stream.send(create_request={"key": b"grpc", "prev_kv": True})
        assert sum(response.created and not response.canceled for response in islice(stream, WATCHES)) == WATCHES
        for _ in range(3):
            etcd.call("KV/Put", key=b"grpc", value=VALUE)
        assert len(stream.events(3 * WATCHES)) == 3 * WATCHES


def test_thousands_of_watches_on_a_json_stream(cluster):
    requests = [pb.WatchRequest(create_request={"key": b"json", "prev_kv": True})] * WATCHES
    with same_term(cluster) as url, EtcdClient(url) as etcd, post(url, "Watch/Watch", requests) as response:
        results = (json.loads(line)["result"] for line in response)
        assert sum(result["created"] and "canceled" not in result for result in islice(results, WATCHES)) == WATCHES
        for _ in range(3):
            etcd.call("KV/Put", key=b"json", value=VALUE)
        events = (event for result in results for event in result["events"])
        assert len(list(islice(events, 3 * WATCHES))) == 3 * WATCHES
