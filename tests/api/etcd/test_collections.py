"""Redis collections that have pages, as the native, HTTP and etcd APIs and the CLI see them."""

import json
from urllib.request import ProxyHandler, build_opener

import grpc
import pytest
import redis
from click.testing import CliRunner

from fastkv.api.etcd.schema import pb
from fastkv.cli import cli
from fastkv.errors import WrongType
from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import TIMEOUT_S, EtcdClient
from tests.api.etcd.watch_stream import WatchStream

pytestmark = pytest.mark.e2e

ELEMENTS = [b"secret %d " % number * 10 for number in range(100)]
EVERYTHING = {"key": b"\0", "range_end": b"\0"}


@pytest.fixture(scope="module")
def cluster():
    with TemporaryCluster(etcd=True, settings={"storage": {"checkpoint_age_s": 1}}) as running:
        yield running


@pytest.fixture(scope="module")
def etcd(cluster):
    with EtcdClient(cluster.nodes[0].etcd_url) as client:
        yield client


@pytest.fixture
def kv(cluster):
    with cluster.connect(timeout=TIMEOUT_S) as client:
        client.delete_all()
        yield client


@pytest.fixture
def resp(cluster, kv):
    with redis.Redis.from_url(cluster.nodes[0].redis_url, socket_timeout=TIMEOUT_S) as client:
        yield client


def http_get(cluster, path):
    with build_opener(ProxyHandler({})).open(cluster.nodes[0].http_url + path, timeout=TIMEOUT_S) as response:
        return response.read().decode()


def pairs(records):
    return [(record.key, record.value) for record in records]


def test_reads_show_the_key_but_neither_its_head_nor_pages(cluster, kv, resp, etcd):
    resp.rpush("list", *ELEMENTS)
    resp.sadd(b"\xff\xffp", *ELEMENTS)
    past = kv.get("list").revision
    resp.rpush("list", "more")
    keys = [b"list", b"\xff\xffp"]

    for item in kv.get("list"), kv.get("list", revision=past), kv.get_many(["list"])[0]:
        assert (item.type, item.value) == ("list", None)
    assert [(item.key, item.value) for item in kv.scan()] == [(key, None) for key in keys]
    assert [item.key for item in kv.scan(reverse=True)] == keys[::-1]
    assert [item.key for item in kv.scan(start=b"\xff")] == keys[1:]
    assert [item.key for item in kv.scan(revision=past)] == keys[:1]
    assert [item["type"] for item in json.loads(http_get(cluster, "/kv"))["items"]] == ["list", "set"]

    assert pairs(etcd.call("KV/Range", **EVERYTHING).kvs) == [(key, b"") for key in keys]
    assert pairs(etcd.call("KV/Range", key=b"list", revision=past).kvs) == [(b"list", b"")]
    assert pairs(etcd.call("KV/Range", key=b"\xff", range_end=b"\0").kvs) == [(keys[1], b"")]
    assert etcd.call("KV/Range", **EVERYTHING, count_only=True).count == 2
    assert etcd.call("KV/Range", **EVERYTHING, limit=1, sort_order=2, sort_target=4).count == 2
    steps = [{"request_range": EVERYTHING}, {"request_delete_range": {"key": b"none"}}]
    assert pairs(etcd.call("KV/Txn", success=steps).responses[0].response_range.kvs) == [(key, b"") for key in keys]

    health = json.loads(http_get(cluster, "/health"))
    assert (health["keys"], health["databases"]) == (2, {"0": 2})
    assert "\nfastkv_keys 2" in http_get(cluster, "/metrics")
    assert "effects" in http_get(cluster, "/cluster/log")
    endpoints = ["--endpoints", cluster.endpoints]
    assert "is a list, not a string" in CliRunner().invoke(cli, ["get", "list", *endpoints]).output
    assert CliRunner().invoke(cli, ["scan", *endpoints]).output.split() == ["list", r"\xff\xffp"]


def test_string_operations_are_refused(kv, resp):
    resp.rpush("list", *ELEMENTS)
    for refused in kv.incr, kv.get_and_delete, lambda key: kv.append(key, "x"), lambda key: kv.get_and_set(key, "x"):
        with pytest.raises(WrongType):
            refused("list")
    assert resp.lrange("list", 0, -1) == ELEMENTS


def test_watches_get_each_command_as_a_revision(kv, resp, etcd):
    start = etcd.call("KV/Put", key=b"start").header.revision
    with WatchStream(etcd) as live, WatchStream(etcd) as late, kv.watch(after=start, prev=True) as native:
        live.create(b"\0", range_end=b"\0", prev_kv=True)
        with resp.pipeline(transaction=False) as pipe:      # several revisions in one entry
            pipe.rpush("a", *ELEMENTS).rpush("a", "x").lpop("missing").sadd("b", *ELEMENTS).delete("a").execute()
        resp.lpop("missing")
        last = etcd.call("KV/Put", key=b"end").header.revision      # after entries without a revision
        expected = list(zip([b"a", b"a", b"b", b"a", b"end"], range(start + 1, last + 1), strict=True))
        late.create(b"\0", range_end=b"\0", prev_kv=True, start_revision=start + 1)
        for stream in live, late:
            events = stream.events(5)
            assert [(event.kv.key, event.kv.mod_revision) for event in events] == expected
            assert not any(event.kv.value or event.prev_kv.value for event in events)
            stream.send(progress_request={})
            assert stream.receive().header.revision == last
        changes = [next(native) for _ in expected]
        assert [(change.key, change.revision) for change in changes] == expected
        assert [(change.type, change.value) for change in changes[:3]] == [("list", None)] * 2 + [("set", None)]
    counts = [etcd.call("KV/Range", key=b"a", range_end=b"c", revision=start + i).count for i in range(5)]
    assert counts == [0, 1, 1, 2, 1]
    assert [etcd.call("KV/Range", key=b"a", revision=start + i).kvs[0].version for i in (1, 2)] == [1, 2]


def test_etcd_writes_return_no_head(kv, resp, etcd):
    for key in "deleted", "kept":
        resp.rpush(key, *ELEMENTS)
    assert pairs(etcd.call("KV/DeleteRange", key=b"deleted", prev_kv=True).prev_kvs) == [(b"deleted", b"")]
    greater = {"key": b"kept", "target": 3, "result": 1, "value": b""}
    assert not etcd.call("KV/Txn", compare=[greater]).succeeded

    for fields in {"ignore_value": True, "lease": kv.grant(600)}, {"value": b"v", "prev_kv": True}:
        with pytest.raises(grpc.RpcError, match="wrong type"):
            etcd.call("KV/Put", key=b"kept", **fields)
    assert (resp.keys(), resp.lrange("kept", 0, -1)) == ([b"kept"], ELEMENTS)


def test_a_ttl_is_shown_and_ends_the_key(kv, resp, etcd):
    resp.rpush("list", *ELEMENTS)
    resp.expire("list", 600)
    item = kv.get("list")
    assert item.deadline_ms == resp.pexpiretime("list")
    with WatchStream(etcd) as stream:
        stream.create(b"list", start_revision=item.revision + 1, filters=[pb.FilterType.NOPUT], prev_kv=True)
        resp.pexpire("list", 1)
        assert pairs(event.prev_kv for event in stream.events(1)) == [(b"list", b"")]
    assert etcd.call("KV/Range", **EVERYTHING, count_only=True).count == 0
