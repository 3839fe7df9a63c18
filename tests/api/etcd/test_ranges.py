"""Range over many keys and at past revisions."""

import contextlib
import itertools

import grpc
import pytest

from fastkv.api.etcd.schema import pb
from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import EtcdClient

LIMIT_BYTES = 256 << 10


@pytest.fixture(scope="module")
def small():
    """One node with a low limit on responses."""
    with TemporaryCluster(etcd=True, settings={"limits": {"etcd_range_bytes": LIMIT_BYTES}}) as running:
        yield running


def outcome(client, **fields):
    try:
        response = client.call("KV/Range", **fields)
    except grpc.RpcError as error:
        return error.code(), error.details()
    return response.header.revision, list(response.kvs), response.more, response.count


def put_all(client, keys, value=b"v"):
    for at in range(0, len(keys), 100):
        puts = [pb.RequestOp(request_put=pb.PutRequest(key=key, value=value)) for key in keys[at : at + 100]]
        client.call("KV/Txn", success=puts)


@pytest.mark.integration
def test_pages_from_all_nodes_show_one_revision_while_writes_continue(cluster, etcd):
    keys = [b"pages/%05d" % number for number in range(5000)]
    put_all(etcd, keys)
    with contextlib.ExitStack() as stack:
        clients = itertools.cycle([stack.enter_context(EtcdClient(node.etcd_url)) for node in cluster.nodes])
        listed, start, revision, written = [], b"pages/", 0, 0
        while len(listed) < len(keys):
            page = next(clients).call("KV/Range", key=start, range_end=b"pages0", limit=700, revision=revision)
            assert page.count == len(keys) - len(listed)
            assert page.header.revision >= written
            listed += [(kv.key, kv.value) for kv in page.kvs]
            assert page.more == (len(listed) < len(keys))
            start, revision = listed[-1][0] + b"\0", revision or page.header.revision
            etcd.call("KV/DeleteRange", key=keys[-len(listed) // 700])
            etcd.call("KV/Put", key=keys[-100], value=b"changed")
            written = etcd.call("KV/Put", key=start + b"new").header.revision
    assert listed == [(key, b"v") for key in keys]


def test_sorting_and_filters_span_chunks(etcd):
    keys = [b"sorted/%05d" % number for number in range(4500)]
    put_all(etcd, keys)
    changed = [etcd.call("KV/Put", key=keys[index]).header.revision for index in (4400, 7, 2500)]
    whole = {"key": b"sorted/", "range_end": b"sorted0"}
    newest = etcd.call("KV/Range", **whole, sort_target="MOD", sort_order="DESCEND", limit=3)
    assert ([kv.mod_revision for kv in newest.kvs], newest.more, newest.count) == (changed[::-1], True, 4500)
    filtered = etcd.call("KV/Range", **whole, min_mod_revision=changed[0], limit=2)
    assert ([kv.key for kv in filtered.kvs], filtered.more, filtered.count) == ([keys[7], keys[2500]], True, 4500)
    assert [kv.key for kv in etcd.call("KV/Range", **whole, sort_order="DESCEND").kvs] == keys[::-1]


def test_an_invalid_sort_option_is_refused(etcd):
    expected = grpc.StatusCode.INVALID_ARGUMENT, "etcdserver: invalid sort option"
    assert outcome(etcd, key=b"a", range_end=b"b", sort_target=9) == expected


@pytest.mark.integration
def test_a_sorted_response_over_the_limit_is_refused_and_its_memory_is_released(small):
    whole = {"key": b"large/", "range_end": b"large0"}
    with EtcdClient(small.nodes[0].etcd_url) as client:
        put_all(client, [b"large/%d" % number for number in range(8)], bytes(LIMIT_BYTES // 5))
        for _ in range(5):
            code, text = outcome(client, **whole, sort_order=2)
            assert code == grpc.StatusCode.RESOURCE_EXHAUSTED
            assert "limits.etcd_range_bytes)" in text
            assert len(client.call("KV/Range", **whole).kvs) == 8
        assert len(client.call("KV/Range", **whole, keys_only=True).kvs) == 8
