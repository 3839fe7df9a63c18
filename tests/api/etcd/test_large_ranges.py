"""A Range beyond `limits.etcd_range_bytes` is streamed, and one DeleteRange removes many keys."""

import json
import os
import subprocess

import grpc
import pytest

from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import TIMEOUT_S, EtcdClient
from tests.api.etcd.kubernetes import Kubernetes, needs_kubernetes
from tests.framework.cluster import eventually

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("large ranges")]

ITEMS = {b"list/%04d" % number: os.urandom(5000) for number in range(2000)}
LIST = {"key": b"list/", "range_end": b"list0"}


@pytest.fixture(scope="module")
def cluster():
    with TemporaryCluster(etcd=True, settings={"limits": {"etcd_range_bytes": 4 << 20}}) as running:
        with running.connect(timeout=TIMEOUT_S) as kv:
            for start in range(0, len(ITEMS), 500):
                with kv.txn() as transaction:
                    for key in list(ITEMS)[start : start + 500]:
                        transaction.put(key, ITEMS[key])
        yield running


@pytest.fixture(scope="module")
def etcd(cluster):
    with EtcdClient(cluster.nodes[0].etcd_url) as client:
        yield client


def pairs(response):
    return [(kv.key, kv.value) for kv in response.kvs]


@pytest.mark.parametrize("limit", [0, 53, 54, 105, 106, 1999, 2000])
def test_a_streamed_range_is_complete(etcd, limit):
    response = etcd.call("KV/Range", limit=limit, **LIST)
    assert pairs(response) == list(ITEMS.items())[: limit or None]
    assert (response.count, response.more) == (len(ITEMS), 0 < limit < len(ITEMS))


def test_a_streamed_range_is_filtered(etcd):
    revision = etcd.call("KV/Range", key=b"list/0500").kvs[0].mod_revision
    response = etcd.call("KV/Range", min_mod_revision=revision, limit=1200, **LIST)
    assert (pairs(response), response.more) == (list(ITEMS.items())[500:1700], True)


def test_concurrent_ranges_show_one_revision_among_writes(etcd):
    revision = etcd.call("KV/Put", key=b"list/1990", value=ITEMS[b"list/1990"]).header.revision
    stub, request = etcd.stub("KV/Range"), etcd.request("KV/Range", revision=revision, **LIST)
    calls = [stub.future(request, timeout=TIMEOUT_S) for _ in range(3)]
    while not all(call.done() for call in calls):
        etcd.call("KV/Put", key=b"list/1990", value=b"shorter")
    etcd.call("KV/Put", key=b"list/1990", value=ITEMS[b"list/1990"])
    assert [pairs(call.result()) == list(ITEMS.items()) for call in calls] == [True] * 3


def test_a_sorted_range_is_refused_and_logged(cluster, etcd):
    with pytest.raises(grpc.RpcError, match=r"[\d,]+ bytes.*, and the limit is [\d,]+ \(.*limits.etcd_range_bytes\)"):
        etcd.call("KV/Range", sort_order=2, **LIST)
    log = cluster.nodes[0].log_path
    eventually(lambda: "limits.etcd_range_bytes" in log.read_text(), within_s=TIMEOUT_S, what="the warning")


@pytest.mark.needs("etcdctl")
def test_etcdctl_deletes_a_prefix_of_60000_keys(cluster):
    def etcdctl(*arguments):
        command = ["etcdctl", f"--endpoints={cluster.nodes[0].etcd_url}", f"--command-timeout={TIMEOUT_S}s", "-wjson"]
        return json.loads(subprocess.check_output([*command, *arguments], env={"PATH": os.environ["PATH"]}))

    with cluster.connect(timeout=TIMEOUT_S) as kv:
        kv.put_many({f"/registry/events/default/pod-{number}": "e" * 400 for number in range(60_000)})
    before = etcdctl("get", "/registry/events/default/pod-1")["header"]["revision"]
    deleted = etcdctl("del", "--prefix", "/registry/events/")
    assert (deleted["deleted"], deleted["header"]["revision"]) == (60_000, before + 1)


@needs_kubernetes
@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_api_server_fills_its_cache_with_300_mb_of_secrets(tmp_path):
    secrets = "/api/v1/namespaces/default/secrets"
    with TemporaryCluster(etcd=True) as store, Kubernetes(tmp_path) as kubernetes:
        kubernetes.start_apiserver([store.nodes[0].etcd_url])
        for number in range(300):
            kubernetes.api.create(secrets, {"metadata": {"name": f"s{number}"}, "stringData": {"key": "s" * 10**6}})
        kubernetes.kill("apiserver")
        kubernetes.start_apiserver([store.nodes[0].etcd_url])
        cached = kubernetes.api.get(secrets, resourceVersion=0, fieldSelector="metadata.name=s299")
        assert [item["metadata"]["name"] for item in cached["items"]] == ["s299"]
        assert 'watch_cache_initializations_total{group="",resource="secrets"} 1' in kubernetes.api.get("/metrics")
        assert "refused a request" not in store.nodes[0].log_path.read_text()
