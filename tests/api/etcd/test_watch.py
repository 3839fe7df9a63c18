"""etcd's Watch service, on real nodes."""

import signal

import grpc
import pytest

from fastkv import connect
from fastkv.api.etcd import errors
from fastkv.api.etcd.schema import pb
from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import EtcdClient, etcd_client
from tests.api.etcd.conftest import SETTINGS
from tests.api.etcd.watch_stream import WatchStream
from tests.cli.in_process import run
from tests.framework.clients import binary_client
from tests.framework.cluster import eventually, paused, running_cluster

pytestmark = pytest.mark.e2e

HAS_LEADER = (("hasleader", "true"),)


@pytest.fixture(scope="module")
def kv(cluster):
    with cluster.connect() as client:
        yield client


@pytest.fixture
def stream(etcd):
    with WatchStream(etcd) as opened:
        yield opened


def revisions(events):
    return [event.kv.mod_revision for event in events]


def read_until_error(stream):
    responses = []
    with pytest.raises(grpc.RpcError) as raised:
        responses.extend(stream)
    return responses, errors.Error(raised.value.code().value[0], raised.value.details())


def transcript(client):
    """Use every option of a watch, and return the responses with revisions relative to the first write."""
    first = client.call("KV/Put", key=b"same/a", value=b"1").header.revision
    client.call("KV/Txn", success=[{"request_put": {"key": key, "value": b"2"}} for key in (b"same/b", b"same/a")])
    client.call("KV/DeleteRange", key=b"same/", range_end=b"same0")
    client.call("KV/Range", key=b"same/a")      # a follower may acknowledge a write before it has applied it
    everything = {"range_end": b"same0", "start_revision": first}
    with WatchStream(client) as stream:
        responses = []
        for key, options in [
            (b"same/", {**everything, "prev_kv": True}),
            (b"same/", {**everything, "filters": [pb.FilterType.NOPUT], "watch_id": 1}),
            (b"same/", {**everything, "filters": [pb.FilterType.NODELETE], "watch_id": -7}),
            (b"same/b", {"start_revision": first + 1}),
            (b"same/b", {"range_end": b"\0", "start_revision": first + 2}),
        ]:
            responses += [stream.create(key, **options), stream.receive()]
        responses += [stream.create(b"x", watch_id=1), stream.create(b"b", range_end=b"a")]
        stream.send(cancel_request={"watch_id": 99})
        for watch_id in (0, 1, -7, 2, 3):
            stream.send(cancel_request={"watch_id": watch_id})
            responses.append(stream.receive())
        responses.append(stream.create(b"same/c", start_revision=first + 4))
        stream.half_close()
        for value in (b"too early", b"wanted"):
            client.call("KV/Put", key=b"same/c", value=value)
        responses.append(stream.receive())
    for response in responses:
        response.header.CopyFrom(pb.ResponseHeader(revision=response.header.revision - first))
        for record in [each for event in response.events for each in (event.kv, event.prev_kv) if each.key]:
            record.mod_revision -= first - 1
            record.create_revision -= first - 1 if record.create_revision else 0
    return responses


@pytest.mark.needs("etcd")
def test_responses_equal_those_of_etcd(etcd, real_etcd_url):
    with EtcdClient(real_etcd_url) as real:
        assert transcript(etcd) == transcript(real)


def test_many_watches_on_a_stream_are_created_in_order_and_all_notified(stream, kv):
    count = 600
    for number in range(count):
        stream.send(create_request={"key": b"many", "watch_id": count - number, "prev_kv": number % 2 == 0})
    assert [stream.receive().watch_id for _ in range(count)] == list(range(count, 0, -1))
    kv.put("many", "value")
    responses = [stream.receive() for _ in range(count)]
    assert {each.watch_id for each in responses} == set(range(1, count + 1))
    assert {event.kv.value for each in responses for event in each.events} == {b"value"}


def test_a_watch_sees_expiry_as_deletion_and_no_other_database(stream, cluster, kv):
    stream.create(b"ttl", range_end=b"\0")
    with cluster.connect(db=1) as other:
        other.put("ttl", "other")
    kv.put("ttl", "value", ttl=0.1)
    put, delete = stream.events(2)
    assert (put.kv.value, put.kv.lease, delete.type) == (b"value", 0, pb.EventType.DELETE)


def test_a_watch_with_too_many_filters_is_refused(stream):
    refusal = stream.create(b"filtered", filters=[9] * 1000)     # scanning millions would stall the node for seconds
    assert (refusal.canceled, "too many filters" in refusal.cancel_reason) == (True, True)
    assert not stream.create(b"filtered", filters=[0, 1, 0, 9]).canceled


def test_a_bound_may_be_longer_than_any_key(stream, kv):
    assert not stream.create(b"long" * 20_000, range_end=b"long" * 19_999 + b"lonh").canceled
    stream.create(b"long", range_end=b"long" + b"\xff" * 80_000)
    kv.put("longer", "value")
    assert stream.receive().watch_id == 1


@pytest.mark.parametrize("fragment", [False, True])
def test_a_large_revision_is_split_only_into_fragments(etcd, stream, fragment):
    stream.create(b"large/", range_end=b"large0", fragment=fragment)
    puts = [{"request_put": {"key": b"large/%d" % number, "value": bytes(600_000)}} for number in range(5)]
    etcd.call("KV/Txn", success=puts)
    expected = [(2, True), (2, True), (1, False)] if fragment else [(5, False)]
    responses = [stream.receive() for _ in expected]
    assert [(len(each.events), each.fragment) for each in responses] == expected


def test_progress_goes_only_to_watches_that_asked_and_have_started(stream, kv):
    stream.create(b"quiet")
    stream.create(b"quiet", start_revision=1 << 40, progress_notify=True)
    stream.create(b"quiet", progress_notify=True)
    revision = kv.put("elsewhere", "")
    for response in stream:
        assert (response.watch_id, list(response.events)) == (2, [])
        if response.header.revision >= revision:
            break


def test_a_progress_request_on_a_follower_covers_every_acknowledged_write(stream, kv):
    stream.create(b"quiet")
    for _ in range(30):
        revision = kv.put("elsewhere", "")
        stream.send(progress_request={})
        response = stream.receive()
        assert (response.watch_id, response.header.revision) == (-1, revision)


def test_a_slow_client_misses_nothing_and_progress_follows_its_events(etcd, stream, kv):
    stream.create(b"slow", prev_kv=True)
    stream.create(b"slow")
    written = [kv.put("slow", bytes(500_000)) for _ in range(40)]
    with WatchStream(etcd) as other:
        other.create(b"slow", start_revision=written[-1])
        assert revisions(other.events(1)) == written[-1:]
    stream.send(progress_request={})
    seen = {0: [], 1: []}
    while (response := stream.receive()).watch_id != -1:
        seen[response.watch_id] += revisions(response.events)
    assert (seen, response.header.revision) == ({0: written, 1: written}, written[-1])


def test_a_watch_starts_from_the_compaction_revision_but_not_before(etcd, stream, kv):
    before, compacted = kv.put("compacted", "1"), kv.put("compacted", "2")
    etcd.call("KV/Compact", revision=compacted)
    etcd.call("KV/Range", key=b"compacted")
    for start in (before, -5):
        created, canceled = stream.create(b"compacted", start_revision=start), stream.receive()
        assert (created.created, created.canceled) == (True, False)
        assert (canceled.watch_id, canceled.canceled, canceled.compact_revision) == (created.watch_id, True, compacted)
    stream.create(b"compacted", start_revision=compacted)
    assert revisions(stream.events(1)) == [compacted]


def test_a_client_that_lags_beyond_the_history_gets_no_gap_and_limits_apply():
    settings = {"history": {"disk_bytes": 0, "bytes": 2 << 20}, "limits": {"watches": 1}}
    with (
        TemporaryCluster(etcd=True, settings=settings) as node, node.connect() as kv,
        EtcdClient(node.nodes[0].etcd_url) as client, WatchStream(client) as stream,
    ):  # fmt: skip
        stream.create(b"k")
        assert "limits.watches" in stream.create(b"k").cancel_reason
        written = [kv.put("k", bytes(500_000)) for _ in range(100)]
        seen = []
        while not (response := stream.receive()).canceled:
            seen += revisions(response.events)
        assert seen == written[: len(seen)]
        assert response.compact_revision > written[len(seen)]
        assert not stream.create(b"k").canceled


def test_a_node_without_history_lets_the_next_watch_start_and_reports_progress_before_it_stops(tmp_path):
    settings = {"history": {"disk_bytes": 0, "bytes": 0}}
    with (
        running_cluster(tmp_path, 1, etcd=True, settings=settings) as cluster, binary_client(cluster.leader()) as kv,
        etcd_client(cluster.nodes["node-1"]) as client,
    ):  # fmt: skip
        revision = kv.put("k", "")

        def is_refused():
            with WatchStream(client) as attempt:
                attempt.create(b"k", start_revision=revision)
                return attempt.receive().compact_revision == revision + 1

        eventually(is_refused)
        eventually(lambda: client.call("KV/Range", key=b"k").header.revision == revision + 1)
        with WatchStream(client) as stream:
            stream.create(b"k", start_revision=revision + 1, progress_notify=True)
            newest = kv.put("elsewhere", "")
            cluster.nodes["node-1"].signal(signal.SIGTERM)
            responses, error = read_until_error(stream)
        assert not any(response.canceled for response in responses)
        assert (responses[-1].header.revision, error) == (newest, errors.STOPPED)


@pytest.mark.long
def test_watches_survive_an_election_and_end_only_after_a_long_time_without_a_leader():
    with TemporaryCluster(3, etcd=True, settings=SETTINGS) as cluster, cluster.connect() as kv:
        leader = cluster.leader()
        survivor, third = (node for node in cluster.nodes if node != leader)
        with (
            EtcdClient(survivor.etcd_url) as client, WatchStream(client, HAS_LEADER) as strict,
            WatchStream(client, HAS_LEADER) as resumed, WatchStream(client) as patient,
        ):  # fmt: skip
            strict.create(b"k")
            patient.create(b"k")
            written = [kv.put("k", "1"), kv.put("k", "2")]
            cluster.kill(leader)
            resumed.create(b"k", start_revision=written[0])
            cluster.leader()
            written.append(kv.put("k", "3"))
            for stream in (strict, resumed, patient):
                assert revisions(stream.events(3)) == written
            cluster.kill(third)
            assert read_until_error(strict) == ([], errors.NO_LEADER)
            cluster.restart(third)
            revision = kv.put("k", "4")
            assert revisions(patient.events(1)) == [revision]


@pytest.mark.long
def test_a_learner_that_is_cut_off_has_no_leader(tmp_path):
    with running_cluster(tmp_path, 1, etcd=True, settings=SETTINGS) as cluster:
        leader, learner = cluster.leader(), cluster.new_node("node-2")
        addresses = learner.endpoint, f"127.0.0.1:{learner.http_port}"
        assert run("member", "add", "node-2", *addresses, "--learner", "--endpoints", leader.endpoint).exit_code == 0
        learner.start()
        eventually(lambda: learner.health().get("status") == "ok", what="the catch-up")
        with etcd_client(learner) as client, WatchStream(client, HAS_LEADER) as strict:
            strict.create(b"k")
            with leader.paused():
                eventually(lambda: not learner.metric("server_has_leader"), what="the loss of the leader")
                assert read_until_error(strict) == ([], errors.NO_LEADER)
                status = client.call("Maintenance/Status")
                assert (status.leader, list(status.errors)) == (0, [errors.NO_LEADER.text])
            eventually(lambda: client.call("Maintenance/Status").leader, what="the leader's return")


@pytest.mark.long
def test_a_watch_misses_nothing_when_its_node_installs_a_snapshot(tmp_path):
    settings = {
        "raft": {"election_timeout_ms": 2000, "snapshot_log_bytes": 65536, "log_memory_bytes": 1 << 20},
        "storage": {"segment_bytes": 65536, "memtable_bytes": 65536, "checkpoint_age_s": 1},
    }
    with running_cluster(tmp_path, etcd=True, settings=settings) as cluster:
        leader = cluster.leader()
        lagging = next(node for node in cluster if node != leader)
        with connect(leader.endpoint) as kv, etcd_client(lagging) as client, WatchStream(client) as stream:
            stream.create(b"k")
            with paused(lagging):
                written = [kv.put("k", bytes(200_000)) for _ in range(300)]
                eventually(lambda: kv.log(1, 1)["first_index"] > 250)
            assert revisions(stream.events(len(written))) == written
