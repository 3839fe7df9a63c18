"""etcd's KV service on a follower of a real cluster."""

from random import Random

import grpc
import pytest

from fastkv.api.etcd import errors
from fastkv.api.etcd.schema import pb
from tests.api.etcd.client import TIMEOUT_S


def outcome(client, method, request):
    """Return the error, or the response without the header fields that identify the server."""
    try:
        response = client.stub(method)(request, timeout=TIMEOUT_S)
    except grpc.RpcError as error:
        return error.code().value[0], error.details()
    for name in ("cluster_id", "member_id", "raft_term"):
        assert getattr(response.header, name)
        response.header.ClearField(name)
    return response


def put(key, **fields):
    return pb.RequestOp(request_put=pb.PutRequest(key=key, **fields))


def get(key, **fields):
    return pb.RequestOp(request_range=pb.RangeRequest(key=key, **fields))


@pytest.mark.integration
def test_a_transaction_finds_the_oldest_key_as_a_lock_does(etcd):
    for name in b"bca":
        etcd.call("KV/Put", key=b"lock/%c" % name, value=b"%c" % (255 - name))
    prefix = {"range_end": b"lock0", "limit": 1, "sort_order": pb.SortOrder.ASCEND, "keys_only": True}
    steps = [get(b"lock/", sort_target=target, **prefix) for target in (pb.SortTarget.CREATE, pb.SortTarget.VALUE)]
    response = etcd.call("KV/Txn", success=[put(b"lock/0", value=b"\xff"), *steps])
    found = [each.response_range for each in response.responses[1:]]
    assert [([(kv.key, kv.value) for kv in each.kvs], each.count, each.more) for each in found] == [
        ([(b"lock/b", b"")], 4, True),
        ([(b"lock/c", b"")], 4, True),
    ]


def test_an_unavailable_revision_fails_only_its_branch_and_writes_nothing(etcd):
    future = get(b"past", revision=1 << 50)
    nested = pb.RequestOp(request_txn=pb.TxnRequest(success=[future]))
    for step in (future, nested):
        assert outcome(etcd, "KV/Txn", pb.TxnRequest(success=[put(b"past"), step])) == errors.FUTURE_REVISION
    assert etcd.call("KV/Range", key=b"past").count == 0
    revision = etcd.call("KV/Txn", success=[put(b"past", value=b"old")], failure=[future]).header.revision
    response = etcd.call("KV/Txn", success=[put(b"past", value=b"new"), get(b"past", revision=revision)])
    read = response.responses[1].response_range
    assert (read.kvs[0].value, read.header.revision) == (b"old", revision + 1)


def test_limits_are_refused_without_writing(etcd):
    assert outcome(etcd, "KV/Put", pb.PutRequest(key=b"limit/", value=bytes(5 << 20))) == errors.REQUEST_TOO_LARGE
    assert outcome(etcd, "KV/Put", pb.PutRequest(key=b"limit/", lease=1000 - (1 << 63))) == errors.LEASE_NOT_FOUND
    assert "key too large" in outcome(etcd, "KV/Put", pb.PutRequest(key=b"limit/" + bytes(1 << 16)))[1]
    assert etcd.call("KV/Range", key=b"limit/", range_end=b"limit0").count == 0


def test_a_txn_may_have_more_operations_than_etcd_allows_by_default(etcd):
    keys = [b"many/%d" % number for number in range(1280)]
    response = etcd.call("KV/Txn", compare=[{"key": key, "version": 0} for key in keys], success=list(map(put, keys)))
    assert (response.succeeded, len(response.responses)) == (True, len(keys))
    assert etcd.call("KV/Range", key=b"many/", range_end=b"many0", count_only=True).count == len(keys)


def test_a_large_value_is_returned_at_every_level(etcd):
    value = Random(1).randbytes(3 << 20)
    etcd.call("KV/Put", key=b"large", value=value)
    assert etcd.call("KV/Range", key=b"large").kvs[0].value == value
    assert etcd.call("KV/Range", key=b"large", serializable=True).kvs[0].value == value
    delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"large", range_end=b"largf", prev_kv=True))
    response = etcd.call("KV/Txn", success=[pb.RequestOp(request_txn=pb.TxnRequest(success=[delete]))])
    assert response.responses[0].response_txn.responses[0].response_delete_range.prev_kvs[0].value == value


def test_a_key_with_its_own_ttl_has_no_lease_and_is_not_returned_once_expired(cluster, etcd):
    with cluster.connect() as client:
        client.put(b"ttl/long", b"v", ttl=3600)
        client.put(b"ttl/short", b"v", ttl=0.001)
        while client.get(b"ttl/short"):
            pass
    assert etcd.call("KV/Range", key=b"ttl/long").kvs[0].lease == 0
    assert etcd.call("KV/Txn", compare=[pb.Compare(key=b"ttl/long", target=pb.CompareTarget.LEASE, lease=0)]).succeeded
    assert etcd.call("KV/Range", key=b"ttl/short").count == 0
