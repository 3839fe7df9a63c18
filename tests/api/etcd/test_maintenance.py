"""The Cluster, Maintenance and Health services."""

import json
import subprocess
import sys
from base64 import b64decode
from hashlib import sha256
from types import SimpleNamespace

import grpc
import pytest

from fastkv.api.etcd.context import numeric_id
from fastkv.api.etcd.maintenance import list_alarms
from fastkv.api.etcd.schema import pb
from fastkv.storage.backup.backup_file import verify_backup
from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import TIMEOUT_S, EtcdClient
from tests.api.etcd.gateway import fetch, open_stream
from tests.framework.cluster import eventually


def client_urls(client):
    return {member.name: list(member.clientURLs) for member in client.call("Cluster/MemberList").members}


@pytest.mark.e2e
def test_status_names_the_leader_by_its_member_id(cluster, etcd):
    members = {each.ID: each.name for each in etcd.call("Cluster/MemberList", linearizable=True).members}
    status = etcd.call("Maintenance/Status")
    assert members[status.leader] == cluster.leader().name != members[status.header.member_id]
    assert status.raftTerm == status.header.raft_term > 0
    assert (status.version, list(status.errors)) == ("3.5.26", [])


@pytest.mark.e2e
@pytest.mark.long
def test_a_node_without_a_majority_lists_all_members_and_is_unhealthy():
    with TemporaryCluster(2, etcd=True) as cluster, EtcdClient(cluster.nodes[0].etcd_url) as client:
        expected = {node.name: [node.etcd_url] for node in cluster.nodes}
        eventually(lambda: client_urls(client) == expected, within_s=TIMEOUT_S, what="both URLs")
        changes = client.stub("Health/Watch")(pb.HealthCheckRequest(), timeout=TIMEOUT_S)
        next(each for each in changes if each.status == pb.ServingStatus.SERVING)
        cluster.kill(cluster.nodes[1])
        assert next(changes).status == pb.ServingStatus.NOT_SERVING
        assert client_urls(client) == expected
        url = cluster.nodes[0].etcd_url
        assert json.loads(fetch(url, "/health")[1]) == {"health": "false", "reason": "RAFT NO LEADER"}
        statuses = [fetch(url, path)[0] for path in ("/health", "/readyz", "/health?serializable=true", "/livez")]
        assert statuses == [503, 503, 200, 200]


@pytest.mark.e2e
def test_the_advertised_url_can_be_set():
    settings = {"server": {"etcd_advertise_url": "https://kv.example.com:2379"}}
    with TemporaryCluster(etcd=True, settings=settings) as cluster, EtcdClient(cluster.nodes[0].etcd_url) as client:
        assert client_urls(client) == {"node-1": ["https://kv.example.com:2379"]}


def test_full_disks_and_corruption_are_alarms():
    peers = {
        "b": SimpleNamespace(has_space=False, report={}),
        "c": SimpleNamespace(has_space=True, report={"etcd_alarms": ["CORRUPT"]}),
        "d": SimpleNamespace(has_space=True, report={}),
    }
    node = SimpleNamespace(node_id="a", disk_problem="the disk is full", alarm="diverged", peers=peers)
    context = SimpleNamespace(service=SimpleNamespace(config=SimpleNamespace(cluster=SimpleNamespace(name="x"))))
    expected = [("a", "NOSPACE"), ("a", "CORRUPT"), ("b", "NOSPACE"), ("c", "CORRUPT")]
    assert list_alarms(context, node) == [pb.AlarmMember(memberID=numeric_id("x", n), alarm=a) for n, a in expected]


@pytest.mark.e2e
def test_a_method_that_is_left_out_names_the_command(etcd):
    with pytest.raises(grpc.RpcError, match="--protocol-version") as raised:
        etcd.channel.unary_unary("/etcdserverpb.Maintenance/Downgrade")(b"", timeout=TIMEOUT_S)
    assert raised.value.code() == grpc.StatusCode.UNIMPLEMENTED


@pytest.mark.needs("etcdctl")
def test_etcdctl_saves_a_backup_that_fastkv_restores(cluster, tmp_path):
    with cluster.connect() as client:
        client.put("saved", bytes(900_000))
    path = tmp_path / "saved.db"
    subprocess.run(["etcdctl", "--endpoints", cluster.nodes[0].etcd_url, "snapshot", "save", path], check=True)
    data = path.read_bytes()
    assert sha256(data[:-32]).digest() == data[-32:]
    assert verify_backup(path).keys == 1
    restore = [sys.executable, "-m", "fastkv", "snapshot", "restore", path, "--data-dir", tmp_path / "data"]
    subprocess.run(restore, check=True, cwd=tmp_path)


@pytest.mark.e2e
def test_the_gateway_streams_a_backup(cluster, tmp_path):
    with open_stream(cluster.nodes[1].etcd_url, b"maintenance/snapshot", {}) as next_chunk:
        data = b"".join(b64decode(each["result"]["blob"]) for each in iter(next_chunk, None))
    (tmp_path / "saved.db").write_bytes(data)
    assert verify_backup(tmp_path / "saved.db").node == cluster.nodes[1].name
