"""A follower's reports include the acknowledged writes if it has a leader, and still work if it has none."""

import pytest

from tests.api.etcd.client import etcd_client
from tests.framework.clients import binary_client, redis_client
from tests.framework.cluster import running_cluster

pytestmark = pytest.mark.e2e

ROUNDS = range(1, 4)
"""A heartbeat may bring a follower up to date by chance."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = {"limits": {"leader_wait_ms": 20_000, "request_timeout_ms": 30_000}}
    with running_cluster(tmp_path_factory.mktemp("cluster"), in_process=True, etcd=True, settings=settings) as started:
        yield started


def watch_header(etcd, revision):
    request = etcd.request("Watch/Watch", create_request={"key": b"quiet", "start_revision": revision})
    stream = etcd.stub("Watch/Watch")(iter([request]))
    header = next(stream).header
    stream.cancel()
    return header


ETCD_READS = {
    "status": lambda etcd, revision: etcd.call("Maintenance/Status").header.revision,
    "hash": lambda etcd, revision: etcd.call("Maintenance/Hash").header.revision,
    "alarms": lambda etcd, revision: etcd.call("Maintenance/Alarm").header.revision,
    "auth status": lambda etcd, revision: etcd.call("Auth/AuthStatus").header.revision,
    "at the revision": lambda etcd, revision: etcd.call(
        "KV/Range", key=b"k", serializable=True, revision=revision
    ).kvs[0].mod_revision,
}  # fmt: skip
OWN_READS = {
    "one key": lambda etcd, revision: etcd.call("KV/Range", key=b"k", serializable=True).header.revision,
    "a range": lambda etcd, revision: etcd.call(
        "KV/Range", key=b"k", range_end=b"l", serializable=True
    ).header.revision,
    "a watch": lambda etcd, revision: watch_header(etcd, 1).revision,
}  # fmt: skip


@pytest.mark.parametrize("read", [*ETCD_READS, *OWN_READS])
def test_an_etcd_member_has_the_revision_that_it_has_acknowledged(cluster, read):
    with etcd_client(cluster.followers()[0]) as etcd:
        for _ in ROUNDS:
            revision = etcd.call("KV/Put", key=b"k", value=b"v").header.revision
            assert (ETCD_READS | OWN_READS)[read](etcd, revision) == revision


@pytest.mark.parametrize("read", ETCD_READS)
def test_an_etcd_member_reports_the_writes_through_another(cluster, read):
    with etcd_client(cluster.leader()) as writer, etcd_client(cluster.followers()[0]) as etcd:
        for _ in ROUNDS:
            revision = writer.call("KV/Put", key=b"k", value=b"v").header.revision
            assert ETCD_READS[read](etcd, revision) == revision


def test_redis_reports_the_quota_and_the_keys(cluster):
    with redis_client(cluster.leader(), db=1) as writer, redis_client(cluster.followers()[0], db=1) as reader:
        for number in ROUNDS:
            writer.config_set("maxmemory", number << 30)
            assert reader.config_get("maxmem*")["maxmemory"] == str(number << 30)
            writer.set(number, "v")
            assert reader.info("keyspace")["db1"]["keys"] == number


def test_the_native_apis_report_the_roles_and_the_usage(cluster):
    leader, follower = cluster.leader(), cluster.followers()[0]
    with binary_client(leader) as writer:
        for number in ROUNDS:
            writer.admin({"do": "rules", "set": "role", "name": f"role-{number}"})
            assert f"role-{number}" in follower.request("GET", "/cluster/access")[1]["roles"]
            leader.put(f"usage/{number}", "v")
            assert len(follower.request("GET", "/cluster/usage?prefix=usage/")[1]["biggest"]) == number


@pytest.mark.long
def test_reports_and_serializable_reads_need_no_majority(tmp_path):
    with running_cluster(tmp_path, etcd=True) as cluster:
        leader, (follower, other) = cluster.leader(), cluster.followers()
        with etcd_client(follower) as etcd, redis_client(follower) as client:
            etcd.call("KV/Put", key=b"k", value=b"v")
            with leader.paused(), other.paused():
                assert etcd.call("KV/Range", key=b"k", serializable=True).header.revision
                assert etcd.call("Maintenance/Status").dbSize
                assert len(etcd.call("Cluster/MemberList").members) == 3
                assert not etcd.call("Auth/AuthStatus").enabled
                assert client.config_get("maxmemory") == {"maxmemory": "0"}
                assert client.info()["fastkv_node"] == follower.node_id
                assert follower.request("GET", "/cluster/access")[0] == 200
