"""etcd's administration tools: members, the leader, hashes, alarms, checks, probes and metrics."""

import contextlib
import json
import subprocess
from urllib.parse import urlencode

import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from fastkv.api.etcd.members import BAD_URLS, URL_EXISTS, parse_peer_url
from fastkv.api.etcd.retries import CallError
from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.raft import Member, Membership
from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import TIMEOUT_S, EtcdClient
from tests.api.etcd.conftest import SETTINGS
from tests.api.etcd.etcdctl import Etcdctl
from tests.api.etcd.gateway import fetch
from tests.api.etcd.watch_stream import WatchStream
from tests.framework.clients import wait_for_port
from tests.framework.cluster import eventually, running_cluster

needs_etcdctl = pytest.mark.needs("etcdctl")
MIXIN_SERIES = """
    etcd_server_has_leader etcd_server_leader_changes_seen_total etcd_server_proposals_failed_total
    etcd_server_proposals_pending etcd_server_proposals_committed_total etcd_server_proposals_applied_total
    etcd_server_quota_backend_bytes etcd_mvcc_db_total_size_in_bytes etcd_mvcc_db_total_size_in_use_in_bytes
    etcd_disk_wal_fsync_duration_seconds_bucket etcd_disk_backend_commit_duration_seconds_bucket
    etcd_network_peer_sent_failures_total etcd_network_peer_round_trip_time_seconds_bucket
    etcd_network_peer_sent_bytes_total etcd_network_peer_received_bytes_total
    etcd_network_client_grpc_received_bytes_total etcd_network_client_grpc_sent_bytes_total
    grpc_server_started_total grpc_server_handled_total grpc_server_handling_seconds_bucket
    process_resident_memory_bytes
"""
"""What the alerts and the dashboard of etcd's mixin query."""


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("https://node-4.fastkv.svc:9001", ("node-4", "node-4.fastkv.svc:9001")),
        ("http://db5@10.0.0.7:9001", ("db5", "10.0.0.7:9001")),
        ("http://10.0.0.7:9001", ("10.0.0.7-9001", "10.0.0.7:9001")),
        ("http://[fd00::7]:9001", ("fd00-7-9001", "[fd00::7]:9001")),
        ("http://a:9002", ("a-9002", "a:9002")),
        ("http://a:9001", URL_EXISTS),
        *((url, BAD_URLS) for url in ("", "a:9002", "http://b", "http://b:99999", "unix://b:1", "http://[b:1")),
    ],
)
def test_a_peer_url_names_the_new_member(url, expected):
    try:
        found = parse_peer_url([url], Membership.of([Member("a", "a:9001")]))
    except CallError as failed:
        found = failed.error
    assert found == expected


def members_of(etcdctl):
    return {member["name"]: member for member in etcdctl.json("member list")["members"]}


@needs_etcdctl
@pytest.mark.e2e
@pytest.mark.long
def test_a_member_is_added_promoted_made_leader_moved_and_removed(tmp_path):
    with running_cluster(tmp_path, etcd=True, settings=SETTINGS) as cluster:
        etcdctl, joining = Etcdctl([cluster.nodes["node-2"]]), cluster.new_node("node-4")
        etcdctl("put k v")
        added = etcdctl.json(f"member add node-4 --learner --peer-urls=http://node-4@{joining.endpoint}")["member"]
        assert (added["name"], added["isLearner"]) == ("node-4", True)
        member_id = f"{added['ID']:x}"
        assert "in sync with leader" in etcdctl.error(f"member promote {member_id}")
        assert "member not found" in etcdctl.error("member remove 123")

        joining.start()
        eventually(lambda: not etcdctl.run(f"member promote {member_id}").returncode, what="it")
        assert "only promote a learner" in etcdctl.error(f"member promote {member_id}")
        eventually(lambda: members_of(etcdctl)["node-4"].get("clientURLs"), what="its URL")

        Etcdctl(cluster)(f"move-leader {member_id}")
        new = Etcdctl([joining])
        assert new.json("endpoint status")[0]["Status"]["leader"] == added["ID"]
        assert new("get k") == ["k", "v"]

        cluster.nodes["node-1"].kill()
        first, moved_url = f"{members_of(etcdctl)['node-1']['ID']:x}", f"http://{HOST}:{free_ports(1)[0]}"
        etcdctl(f"member update {first} --peer-urls={moved_url}")
        assert members_of(etcdctl)["node-1"]["peerURLs"] == [moved_url]
        etcdctl(f"member remove {first}")
        assert sorted(members_of(etcdctl)) == ["node-2", "node-3", "node-4"]


@needs_etcdctl
@pytest.mark.e2e
def test_hashes_agree_between_members_and_follow_the_revision(cluster):
    etcdctl = Etcdctl(cluster.nodes)

    def hashes(revision):
        return {each["HashKV"]["hash"] for each in etcdctl.json(f"endpoint hashkv --rev={revision}")}

    revision = etcdctl.json("put hashed 1")["header"]["revision"]
    (before,) = hashes(0)
    etcdctl("put hashed 2")
    assert hashes(revision) == {before} != hashes(0)
    assert "future revision" in etcdctl.error("endpoint hashkv --rev=99999999")


@needs_etcdctl
@pytest.mark.e2e
def test_the_runbook_for_a_full_quota_and_its_alert(cluster):
    etcdctl, url = Etcdctl(cluster.nodes[:1]), cluster.nodes[0].etcd_url

    def used_fraction():
        found = samples(url)
        return found["etcd_mvcc_db_total_size_in_bytes"][0].value / found["etcd_server_quota_backend_bytes"][0].value

    with cluster.connect() as kv:
        kv.admin({"do": "quota", "db": 0, "bytes": 100_000})
        assert used_fraction() < 0.5
        kv.put("large", bytes(100_000))
        eventually(lambda: len(etcdctl("alarm list")) == 6, within_s=TIMEOUT_S, what="the alarms")
        assert used_fraction() > 0.95
        assert "delete keys" in etcdctl.error("alarm disarm")
        etcdctl("del large")
        etcdctl("alarm disarm")
        kv.admin({"do": "quota", "db": 0, "bytes": 0})


@pytest.mark.long
@needs_etcdctl
@pytest.mark.e2e
@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("check datascale --auto-compact --auto-defrag", "PASS"),
        ("check perf", "writes/s"),
    ],
)
def test_the_checks_run(cluster, command, expected):
    done = Etcdctl(cluster.nodes).run(command, timeout_s=300)
    assert expected in done.stdout, done.stderr     # whether the speed passes depends on the machine
    assert "too many errors" not in done.stdout


@pytest.mark.e2e
def test_each_probe_has_its_own_path():
    with TemporaryCluster(2, etcd=True) as cluster:
        url = cluster.nodes[0].etcd_url
        checks = ("data_corruption", "serializable_read", "linearizable_read")
        paths = ["/livez/serializable_read", *(f"/readyz/{name}" for name in checks)]
        assert [fetch(url, path) for path in paths] == [(200, b"ok\n")] * 4
        assert b"[+]linearizable_read ok\n" in fetch(url, "/readyz?verbose")[1]
        cluster.kill(cluster.nodes[1])
        eventually(lambda: fetch(url, "/readyz")[0] == 503, within_s=TIMEOUT_S, what="the loss of the leader")
        assert [fetch(url, path)[0] for path in paths] == [200, 200, 200, 503]
        assert fetch(url, "/readyz?exclude=linearizable_read")[0] == 200
        assert fetch(url, "/readyz/other")[0] == 404


def samples(url):
    found = {}
    for family in text_string_to_metric_families(fetch(url, "/metrics")[1].decode()):
        for sample in family.samples:
            found.setdefault(sample.name, []).append(sample)
    return found


@pytest.mark.e2e
@pytest.mark.needs("etcd")
def test_the_metrics_have_the_names_and_labels_of_etcd(etcd, cluster, real_etcd_url):
    for node in cluster.nodes:
        with EtcdClient(node.etcd_url) as client:
            client.call("KV/Put", key=b"counted")
    ours, theirs = samples(cluster.nodes[0].etcd_url), samples(real_etcd_url)
    assert set(MIXIN_SERIES.split()) <= ours.keys()
    for name in ours.keys() & theirs.keys():
        assert ours[name][0].labels.keys() == theirs[name][0].labels.keys(), name
    known = [each.labels for each in theirs["grpc_server_handled_total"]]
    for each in ours["grpc_server_handled_total"]:
        assert each.labels in known or not each.labels["grpc_service"].startswith("etcdserverpb")
    assert max(float(each.labels["le"]) for each in ours["etcd_disk_wal_fsync_duration_seconds_bucket"][:-1]) > 1


@pytest.mark.e2e
@pytest.mark.needs("prometheus")
@pytest.mark.long
def test_prometheus_sees_open_streams_and_a_member_that_is_down(tmp_path):
    with TemporaryCluster(3, etcd=True, settings=SETTINGS) as cluster, contextlib.ExitStack() as cleanup:
        leader, (port,) = cluster.leader(), free_ports(1)
        job = {"job_name": "etcd", "static_configs": [{"targets": [leader.etcd_url.removeprefix("http://")]}]}
        (tmp_path / "config").write_text(yaml.safe_dump({"scrape_configs": [{**job, "scrape_interval": "500ms"}]}))
        options = [f"--config.file={tmp_path}/config", f"--storage.tsdb.path={tmp_path}/tsdb"]
        options.append(f"--web.listen-address={HOST}:{port}")
        server = cleanup.enter_context(subprocess.Popen(["prometheus", *options]))
        cleanup.callback(server.kill)
        wait_for_port(port)

        def wait_for(expression, expected):
            def holds():
                status, body = fetch(f"http://{HOST}:{port}", f"/api/v1/query?{urlencode({'query': expression})}")
                return status == 200 and [each["value"][1] for each in json.loads(body)["data"]["result"]] == expected

            eventually(holds, within_s=TIMEOUT_S, what=f"{expression} to be {expected}")

        watches = '{grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"}'
        with EtcdClient(leader.etcd_url) as etcd, WatchStream(etcd) as stream:
            stream.create(b"k")
            wait_for(f"sum(grpc_server_started_total{watches}) - sum(grpc_server_handled_total{watches})", ["1"])
        failing_peers = "sum(rate(etcd_network_peer_sent_failures_total[2s]) > bool 0.01)"
        wait_for(failing_peers, ["0"])
        cluster.kill(next(node for node in cluster.nodes if node != leader))
        wait_for(failing_peers, ["1"])
