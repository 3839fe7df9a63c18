"""Txns as large and as deep as those for which applications raise etcd's `--max-txn-ops`."""

import json
from contextlib import nullcontext

import grpc
import pytest
from google.protobuf import json_format

from fastkv import PermissionDenied, Transaction
from fastkv._core.log.txn_codec import MAX_LEVELS
from fastkv.api.etcd import errors
from fastkv.api.etcd.json_codec import encode_message
from fastkv.api.etcd.schema import deep_messages, pb
from tests.api.etcd.client import EtcdClient, error_of, etcd_client
from tests.api.etcd.gateway import fetch
from tests.framework.clients import binary_client, login_of
from tests.framework.cluster import running_cluster
from tests.framework.security import add_user, running_secure_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(600)]

COUNT = 100_000
PATIENT = {"raft": {"election_timeout_ms": 5000}, "limits": {"request_timeout_ms": 60_000}}


def over_grpc(url, client, request):
    response = client.channel.unary_unary("/etcdserverpb.KV/Txn")(request.SerializeToString(), timeout=300)
    with deep_messages():
        return pb.TxnResponse.FromString(response)


def over_json(url, client, request):
    status, body = fetch(url, "/v3/kv/txn", b"".join(encode_message(request)))
    assert status == 200, body
    return json_format.Parse(body, pb.TxnResponse(), max_recursion_depth=4 * MAX_LEVELS)


def count(client, prefix):
    return client.call("KV/Range", key=prefix, range_end=prefix + b"\xff", count_only=True).count


@pytest.fixture(scope="module")
def follower(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("large"), 3, etcd=True, settings=PATIENT) as nodes:
        leader = nodes.leader()
        node = next(each for each in nodes if each is not leader)
        with etcd_client(node) as client:
            yield node.etcd_url, client


@pytest.mark.parametrize("send", [over_grpc, over_json])
def test_a_txn_compares_and_writes_100000_keys(follower, send):
    prefix = send.__name__.encode()
    keys = [b"%b/%06d" % (prefix, number) for number in range(COUNT)]
    request = pb.TxnRequest(
        compare=[{"key": key, "version": 0} for key in keys],
        success=[{"request_put": {"key": key, "value": key}} for key in keys],
    )
    response = send(*follower, request)
    assert (response.succeeded, len(response.responses), count(follower[1], prefix)) == (True, COUNT, COUNT)
    assert not send(*follower, request).succeeded


def test_many_ranges_are_checked_against_many_puts(follower):
    _, client = follower
    keys = [b"ranges/%06d" % number for number in range(COUNT // 2)]
    puts = [{"request_put": {"key": key + b"/a"}} for key in keys]
    client.call("KV/Txn", success=puts)
    deletes = [{"request_delete_range": {"key": key + b"/", "range_end": key + b"0", "prev_kv": True}} for key in keys]
    assert error_of(client, "KV/Txn", success=[*deletes, puts[31_415]]) == errors.DUPLICATE_KEY
    response = client.call("KV/Txn", success=[*deletes, *({"request_put": {"key": key}} for key in keys)], failure=puts)
    deleted = [each.response_delete_range.prev_kvs[0].key for each in response.responses[: len(keys)]]
    assert deleted == [key + b"/a" for key in keys]
    assert count(client, b"ranges/") == len(keys)


def test_each_of_many_nested_txns_takes_its_own_branch(follower):
    _, client = follower
    client.call("KV/Put", key=b"condition", value=b"1")
    operations = [
        {"request_txn": {
            "compare": [{"key": b"condition", "target": "VALUE", "value": b"%d" % (number % 3)}],
            "success": [{"request_put": {"key": b"nested/%d" % number}}],
        }}
        for number in range(COUNT)
    ]  # fmt: skip
    response = client.call("KV/Txn", success=operations)
    assert [each.response_txn.succeeded for each in response.responses] == [at % 3 == 1 for at in range(COUNT)]
    assert count(client, b"nested/") == COUNT // 3


def test_a_txn_reads_many_keys_at_a_past_revision(follower):
    _, client = follower
    keys = [b"past/%d" % number for number in range(2000)]
    old = client.call("KV/Txn", success=[{"request_put": {"key": key, "value": key}} for key in keys]).header.revision
    client.call("KV/DeleteRange", key=b"past/", range_end=b"past0")
    response = client.call("KV/Txn", success=[{"request_range": {"key": key, "revision": old}} for key in keys])
    assert [each.response_range.kvs[0].value for each in response.responses] == keys


def nested(levels, *operations):
    outermost = request = pb.TxnRequest()
    for _ in range(levels - 1):
        request = request.success.add().request_txn
    request.SetInParent()
    for operation in operations:
        request.success.add(**operation)
    return outermost


def innermost(response):
    for _ in range(MAX_LEVELS - 1):
        response = response.responses[0].response_txn
    return response


@pytest.mark.sample
@pytest.mark.parametrize("send", [over_grpc, over_json])
@pytest.mark.parametrize("sort_target", ["KEY", "MOD"])
def test_the_deepest_txn_returns_its_results(cluster, etcd, send, sort_target):
    url = cluster.nodes[0].etcd_url
    read = {"request_range": {"key": b"deep", "sort_target": sort_target}}
    for value in (b"v", bytes(14_000), bytes(100_000)):        # the lengths of the levels take one to three bytes
        response = send(url, etcd, nested(MAX_LEVELS, {"request_put": {"key": b"deep", "value": value}}, read))
        assert innermost(response).responses[1].response_range.kvs[0].value == value
    with pytest.raises((grpc.RpcError, AssertionError), match=f"{MAX_LEVELS} levels"):
        send(url, etcd, nested(MAX_LEVELS + 1, read))


def test_the_deepest_txn_fails_on_a_future_revision(etcd):
    request = nested(MAX_LEVELS, {"request_range": {"key": b"deep", "revision": 1 << 40}})
    with pytest.raises(grpc.RpcError, match=errors.FUTURE_REVISION.text):
        over_grpc(None, etcd, request)


@pytest.mark.needs("etcd")
def test_a_real_etcd_nests_as_deeply(real_etcd_url):
    with EtcdClient(real_etcd_url) as client:
        assert innermost(over_grpc(None, client, nested(MAX_LEVELS))).succeeded
        with pytest.raises(grpc.RpcError, match=errors.TOO_MANY_OPERATIONS.text):
            over_grpc(None, client, nested(MAX_LEVELS + 1))


def test_a_restricted_user_sends_the_deepest_transaction_with_a_lease_to_a_follower(tmp_path):
    with running_secure_cluster(tmp_path, 3) as nodes:
        add_user(nodes, "web", read=["web:*"], write=["web:*"])
        node = nodes.followers()[0]
        with binary_client(node, login_of(node, "web")) as kv:
            lease = kv.grant(600)
            for key in ("web:deep", "secret"):
                outer = Transaction()
                outer.put(key, "v", lease=lease)
                for _ in range(MAX_LEVELS - 1):
                    inner, outer = outer, Transaction()
                    outer.transaction(inner)
                with pytest.raises(PermissionDenied) if key == "secret" else nullcontext():
                    kv.commit(outer)
            assert kv.leases(lease).keys == [b"web:deep"]
        nodes.wait_until_equal()


def test_the_smallest_node_takes_100000_puts_and_refuses_what_exceeds_its_memory(tmp_path):
    settings = {"limits": {"memory_bytes": 256 << 20, "request_timeout_ms": 60_000}}
    puts = pb.TxnRequest(success=[{"request_put": {"key": b"small/%d" % number}} for number in range(COUNT)])
    with running_cluster(tmp_path, 1, etcd=True, settings=settings) as (node,), etcd_client(node) as client:
        for send in (over_grpc, over_json):
            assert len(send(node.etcd_url, client, puts).responses) == COUNT
        with pytest.raises(grpc.RpcError, match=errors.TOO_MANY_OPERATIONS.text):
            over_grpc(node.etcd_url, client, pb.TxnRequest(compare=[{"key": b"k"}] * 300_000))
        status, body = fetch(node.etcd_url, "/v3/kv/txn", b'{"compare": [%b{}]}' % (b"{}," * 5_000_000))
        assert status == 400
        assert "limits.request_memory_bytes" in json.loads(body)["message"]
        assert not node.metric("clients_evicted_total")


def test_a_range_sorts_more_than_200000_keys(follower):
    _, client = follower
    keys = [b"sorted/%06d" % number for number in range(250_000)]
    for part in (keys[1::2], keys[::2]):
        client.call("KV/Txn", success=[{"request_put": {"key": key}} for key in part])
    response = client.call("KV/Range", key=b"sorted/", range_end=b"sorted0", sort_target="MOD", sort_order="ASCEND")
    assert [each.key for each in response.kvs] == keys[1::2] + keys[::2]
