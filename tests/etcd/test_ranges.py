"""Range over many keys and at past revisions."""

from __future__ import annotations

import contextlib
import itertools
import random

import grpc
import pytest

from fastkv.api.etcd.ranges import select
from fastkv.api.etcd.schema import pb
from fastkv.testing import TemporaryCluster
from tests.etcd.client import EtcdClient

LIMIT_BYTES = 256 << 10
KEYS = [b"\0", b"a", b"a\0", b"ab", b"b", b"b" * 600, b"c", b"d", b"\xff", b"\xff\xff"]
"""Few enough that Go's sort keeps equal items in order."""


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


def random_request(rng, revision):
    fields = {"key": rng.choice([b"\0", b"\0", b"a", b"", *KEYS]), "range_end": rng.choice([b"\0"] * 9 + [b"", *KEYS])}
    for name, chance, values in [
        ("limit", 0.6, [-1, 1, 2, 3, 9, 1000]),
        ("revision", 0.4, range(-1, revision + 3)),
        ("sort_order", 0.5, range(3)),
        ("sort_target", 0.5, range(5)),
        *((name, 0.15, [True]) for name in ("keys_only", "count_only", "serializable")),
        *((f"{side}_{of}_revision", 0.1, range(-1, revision)) for side in ("min", "max") for of in ("mod", "create")),
    ]:
        if rng.random() < chance:
            fields[name] = rng.choice(values)
    return fields


@pytest.mark.needs("etcd")
def test_random_requests_get_the_responses_of_etcd(real_etcd_url):
    rng = random.Random(1)
    with (
        TemporaryCluster(etcd=True) as cluster,
        EtcdClient(cluster.nodes[0].etcd_url) as ours,
        EtcdClient(real_etcd_url) as real,
    ):
        for _ in range(60):
            key, value, deletes = rng.choice(KEYS), rng.randbytes(rng.randrange(3)), rng.random() < 0.15
            for client in (ours, real):
                if deletes:
                    client.call("KV/DeleteRange", key=key)
                else:
                    done = client.call("KV/Put", key=key, value=value)
        for client in (ours, real):
            client.call("KV/Compact", revision=10)
        for _ in range(600):
            fields = random_request(rng, done.header.revision)
            expected = outcome(real, **fields)
            assert outcome(ours, **fields) == expected, fields
            if isinstance(expected[0], int):
                whole = real.call("KV/Range", **{name: fields.get(name) for name in ("key", "range_end", "revision")})
                assert select(list(whole.kvs), pb.RangeRequest(**fields)) == expected[1:3], fields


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


def test_a_response_over_the_limit_is_refused_and_its_memory_is_released(small):
    whole = {"key": b"large/", "range_end": b"large0"}
    with EtcdClient(small.nodes[0].etcd_url) as client:
        put_all(client, [b"large/%d" % number for number in range(8)], bytes(LIMIT_BYTES // 5))
        for _ in range(5):
            code, text = outcome(client, **whole)
            assert code == grpc.StatusCode.RESOURCE_EXHAUSTED
            assert "larger than limits.etcd_range_bytes" in text
            assert len(client.call("KV/Range", **whole, limit=4).kvs) == 4
        assert len(client.call("KV/Range", **whole, keys_only=True).kvs) == 8
