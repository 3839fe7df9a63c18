"""The gRPC transport under clients that misbehave."""

import contextlib
import re
import signal
import subprocess
import urllib.error
import urllib.request

import pytest
from h2.errors import ErrorCodes
from h2.settings import SettingCodes

from fastkv._core.grpc.call import Code
from fastkv.api.etcd import errors
from fastkv.api.etcd.schema import METHODS, pb
from fastkv.api.etcd.server import STREAM_BYTES
from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import TIMEOUT_S
from tests.api.etcd.raw import RawClient, framed
from tests.framework.clients import binary_client
from tests.framework.cluster import eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.real_start]

CHECK = "Health/Check"
EMPTY = framed(b"")
OK = (0, "")
VALUE_BYTES = 100_000
READ = framed(pb.RangeRequest(key=b"large").SerializeToString())


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    settings = {"limits": {"output_bytes": 1 << 18, "header_bytes": 16 << 10}}
    with running_cluster(tmp_path_factory.mktemp("node"), 1, etcd=True, settings=settings) as (started,):
        with binary_client(started) as kv:
            kv.put("large", bytes(VALUE_BYTES))
        yield started


@pytest.fixture
def client(node):
    with RawClient(node.etcd_url) as raw:
        yield raw


@pytest.mark.parametrize(
    ("data", "headers", "code", "text"),
    [
        (b"", {}, Code.INTERNAL, "incomplete"),
        (framed(b"abc")[:-1], {}, Code.INTERNAL, "incomplete"),
        (framed(b"\x0a\x7f"), {}, Code.INTERNAL, "unmarshalling"),
        (b"\1\0\0\0\0", {}, Code.UNIMPLEMENTED, "use gzip or none"),
        (b"\0\xff\xff\xff\xff", {}, Code.INVALID_ARGUMENT, "too large"),
        (EMPTY, {"token": "x" * 20_000}, Code.RESOURCE_EXHAUSTED, "metadata exceeds"),
    ],
    ids=["no message", "truncated", "malformed", "compressed", "4 GiB", "metadata"],
)
def test_a_bad_request_fails_alone(client, data, headers, code, text):
    status = client.status_of(client.start(CHECK, data, headers))
    assert status[0] == code
    assert text in status[1]
    assert client.status_of(client.start(CHECK, EMPTY)) == OK


def test_a_stream_is_closed_after_its_response_even_if_the_client_leaves_it_open(client):
    stream = client.start(CHECK, EMPTY, end=False)
    client.read_until(lambda: stream in client.resets)
    assert (client.statuses[stream], client.resets[stream]) == (OK, ErrorCodes.NO_ERROR)


def test_a_call_ends_at_its_deadline(client):
    stream = client.start(CHECK, b"\0", {"grpc-timeout": "10m"}, end=False)
    assert client.status_of(stream) == (Code.DEADLINE_EXCEEDED, "context deadline exceeded")


def test_a_malformed_frame_ends_the_connection(client):
    client.socket.sendall(b"\0\0\1\6\0\0\0\0\0x")       # a PING of one byte
    client.read_until(lambda: client.goaway)
    assert client.goaway[0] == ErrorCodes.FRAME_SIZE_ERROR
    try:
        rest = client.socket.recv(1)
    except ConnectionResetError:        # the client's acknowledgement of the settings arrived after the close
        rest = b""
    assert rest == b""


@pytest.mark.long
def test_the_number_of_streams_follows_the_memory_budget(tmp_path):
    limit = (32 << 20) // STREAM_BYTES
    settings = {"limits": {"memory_bytes": 256 << 20}}
    with running_cluster(tmp_path, 1, etcd=True, settings=settings) as (node,), RawClient(node.etcd_url) as client:
        assert client.h2.remote_settings.max_concurrent_streams == limit
        client.h2.remote_settings[SettingCodes.MAX_CONCURRENT_STREAMS] = 2 * limit
        client.h2.remote_settings.acknowledge()
        for _ in range(limit + 1):
            client.start(CHECK, end=False)
        client.read_until(lambda: client.goaway or client.resets)
    is_reset = client.resets == {2 * limit + 1: ErrorCodes.REFUSED_STREAM}    # depends on libnghttp2's version
    assert is_reset or b"concurrent streams" in client.goaway[1]


def test_a_client_may_cancel_more_calls_than_libnghttp2_allows_by_default(client):
    for _ in range(2000):
        client.h2.reset_stream(client.start(CHECK, b"\0", end=False), ErrorCodes.CANCEL)
    assert client.status_of(client.start(CHECK, EMPTY)) == OK


def test_calls_wait_while_responses_are_unread_and_continue_once_the_window_is_raised(client):
    streams = []
    for _ in range(30):
        streams.append(client.start("KV/Range", READ))
        client.sync()
        client.sync()
    assert not client.statuses
    client.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 1 << 20})
    client.h2.increment_flow_control_window(1 << 30)
    assert client.status_of(streams[0]) == OK
    for stream in streams:      # a read that is executed during the backlog is refused
        if client.status_of(stream) == OK:
            assert pb.RangeResponse.FromString(client.data[stream][5:]).kvs[0].value == bytes(VALUE_BYTES)
        else:
            assert client.statuses[stream] == (Code.RESOURCE_EXHAUSTED, "etcdserver: too many requests")


@pytest.mark.parametrize("sort_target", ["KEY", "MOD"])
def test_unread_results_of_writes_are_bounded_and_reported_as_outcome_unknown(client, sort_target):
    read = {"request_range": {"key": b"large", "sort_target": sort_target}}
    txn = pb.TxnRequest(success=[{"request_put": {"key": b"written"}}, *[read] * 100])
    for _ in range(20):     # 10 MB each, and all are dispatched before the first result
        client.start("KV/Txn", framed(txn.SerializeToString()))
    client.sync()
    client.read_until(lambda: client.statuses)
    assert set(client.statuses.values()) == {errors.TIMEOUT}


def test_calls_are_in_the_metrics_and_the_overview(node, client):
    def fetch(path):
        with urllib.request.urlopen(node.http_url + path, timeout=TIMEOUT_S) as response:
            return response.read().decode()

    def reads():
        return sum(map(int, re.search(r'"reads": ?\[(.*?)\]', fetch("/cluster/overview"))[1].split(",")))

    def not_found():
        found = re.search(r'requests_total\{code="NOT_FOUND",op="etcd_health_check"\} (\S+)', fetch("/metrics"))
        return float(found[1]) if found else 0

    before = reads(), not_found()
    assert client.status_of(client.start("KV/Range", framed(pb.RangeRequest(key=b"k").SerializeToString()))) == OK
    client.status_of(client.start(CHECK, framed(pb.HealthCheckRequest(service="x").SerializeToString())))
    metrics = fetch("/metrics")
    assert 'fastkv_request_duration_seconds_count{op="etcd_range"}' in metrics
    assert re.search(r'fastkv_connections\{kind="etcd"\} [1-9]', metrics)
    assert (reads(), not_found()) == (before[0] + 1, before[1] + 1)


def test_a_stopping_node_answers_a_call_that_crosses_its_notice(tmp_path):
    with running_cluster(tmp_path, 1, etcd=True) as (node,), RawClient(node.etcd_url) as client:
        stream = client.start(CHECK, end=False)
        client.sync()
        node.signal(signal.SIGTERM)
        with client.socket.makefile("rb") as received:      # h2 would refuse to send after a GOAWAY
            assert received.read(17) == b"\0\0\x08\7\0\0\0\0\0" + b"\x7f\xff\xff\xff" + bytes(4)
            client.h2.send_data(stream, EMPTY, end_stream=True)
            client.socket.sendall(client.h2.data_to_send())
            assert framed(pb.HealthCheckResponse(status=1).SerializeToString())[:-1] in received.read()


@pytest.mark.long
def test_stalled_clients_time_out(node, client):
    with RawClient(node.etcd_url) as not_reading:
        for _ in range(5):
            not_reading.start("KV/Range", READ)
        not_reading.sync()
        assert "timed out waiting for the rest" in client.status_of(client.start(CHECK, b"\0", end=False))[1]
        not_reading.read_until(lambda: not_reading.goaway)
        assert b"has read none" in not_reading.goaway[1]


@pytest.mark.long
@pytest.mark.needs("h2load")
def test_memory_stays_flat_over_many_calls(node, tmp_path):
    def resident_kib_after(method, message):
        (tmp_path / "body").write_bytes(framed(message.SerializeToString()))
        command = ["h2load", "-n100000", "-c4", "-m64", "-d", tmp_path / "body", "-Hcontent-type: application/grpc"]
        output = subprocess.check_output([*command, node.etcd_url + METHODS[method].path], text=True)
        assert "100000 succeeded" in output
        return node.memory_bytes("RssAnon") >> 10

    for method, message in ((CHECK, pb.HealthCheckRequest(service="x")), ("KV/Range", pb.RangeRequest(key=b"k"))):
        before = resident_kib_after(method, message)
        assert resident_kib_after(method, message) - before < 2048


def test_the_messages_of_a_stream_wait_for_the_rate_limit():
    with TemporaryCluster(etcd=True, settings={"limits": {"address_requests_per_s": 50}}) as cluster:
        node = cluster.nodes[0]
        with RawClient(node.etcd_url) as client:
            request = framed(pb.LeaseID(ID=12345).SerializeToString())
            stream = client.start("Lease/LeaseKeepAlive", 100 * request)
            assert client.status_of(stream) == OK
            assert client.data[stream].count(b"\x10" + request[6:]) == 100

        def limited():
            with contextlib.suppress(urllib.error.HTTPError):      # the scrape is limited too
                return urllib.request.urlopen(f"{node.http_url}/metrics", timeout=TIMEOUT_S).read().decode()

        metrics = eventually(limited, within_s=TIMEOUT_S, what="the metrics")
        assert re.search(r'fastkv_requests_limited_total\{by="address"\} [1-9]', metrics)
