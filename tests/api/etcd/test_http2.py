"""What shares an HTTP/2 connection: paused streams, compressed messages, the JSON gateway, and proxies."""

import contextlib
import gzip
import json
import subprocess
from pathlib import Path

import grpc
import pytest

from fastkv._core.grpc.call import Code
from fastkv.api.etcd import errors
from fastkv.api.etcd.schema import pb
from fastkv.chaos.local.ports import HOST, free_ports
from tests.api.etcd.client import TIMEOUT_S, EtcdClient, etcd_client, log_in
from tests.api.etcd.gateway import b64, fetch
from tests.api.etcd.raw import RawClient, framed
from tests.framework.clients import certificates, tls_files, wait_for_port
from tests.framework.cluster import eventually
from tests.framework.security import authority, running_secure_cluster

pytestmark = pytest.mark.e2e
HAPROXY = "/usr/sbin/haproxy"


def curl(url, *arguments, body=None):
    """Return the HTTP version, the status and the body of a request."""
    http2 = "--http2" if url.startswith("https") else "--http2-prior-knowledge"
    command = ["curl", "-sS", "-m60", http2, "-w", "\n%{http_version} %{http_code}", *map(str, arguments), url]
    command += [] if body is None else ["--data-binary", "@-"]
    output = subprocess.run(command, input=json.dumps(body).encode(), capture_output=True, check=True).stdout
    text, _, summary = output.rpartition(b"\n")
    return *map(int, summary.split()), text


def test_paused_watch_streams_delay_no_other_call_and_lose_nothing(cluster, etcd):
    with RawClient(cluster.nodes[0].etcd_url) as raw:
        raw.h2.increment_flow_control_window(1 << 30)

        def watch(key):
            request = pb.WatchRequest(create_request={"key": key}).SerializeToString()
            return raw.start("Watch/Watch", framed(request), end=False)

        paused, live = [watch(b"paused") for _ in range(40)], watch(b"live")
        raw.read_until(lambda: all(raw.data[stream] for stream in [*paused, live]))
        for _ in range(8):
            etcd.call("KV/Put", key=b"paused", value=bytes(1 << 20))
        put = raw.start("KV/Put", framed(pb.PutRequest(key=b"live", value=b"delivered").SerializeToString()))
        assert raw.status_of(put)[0] == Code.GRPC_OK
        raw.read_until(lambda: b"delivered" in raw.data[live])
        raw.h2.increment_flow_control_window(1 << 30, paused[0])
        raw.read_until(lambda: len(raw.data[paused[0]]) > 8 << 20)


def test_requests_may_be_compressed_with_gzip(cluster, etcd):
    value = b"compressible" * 100_000
    etcd.stub("KV/Put")(pb.PutRequest(key=b"gzip", value=value), TIMEOUT_S, compression=grpc.Compression.Gzip)
    assert etcd.call("KV/Range", key=b"gzip").kvs[0].value == value
    with RawClient(cluster.nodes[0].etcd_url) as raw:
        valid = gzip.compress(pb.PutRequest(key=b"gzip").SerializeToString())
        for data, text in [
            (gzip.compress(bytes(20 << 20)), errors.REQUEST_TOO_LARGE.text),
            (valid[:-1], "cannot decompress"),
            (b"plain", "cannot decompress"),
        ]:
            stream = raw.start("KV/Put", b"\1" + framed(data)[1:], {"grpc-encoding": "gzip"})
            assert text in raw.status_of(stream)[1]


@pytest.mark.parametrize(("number", "ttl"), [("5.0", "5"), ("1.2e1", "12"), ("5.5", None), ("1e400", None)])
def test_json_numbers_may_have_a_zero_fraction(cluster, number, ttl):
    status, body = fetch(cluster.nodes[0].etcd_url, "/v3/lease/grant", f'{{"TTL": {number}}}')
    assert (status, json.loads(body).get("TTL")) == (200 if ttl else 400, ttl)


@pytest.mark.needs("curl")
def test_the_gateway_and_the_probes_answer_alike_over_both_versions(cluster):
    url, key = cluster.nodes[0].etcd_url, b64(b"h2")
    assert curl(f"{url}/v3/kv/put", body={"key": key, "value": b64(bytes(3 << 20))})[:2] == (2, 200)
    for path, body in [
        ("/version", None), ("/health", None), ("/readyz?verbose", None), ("/v3/kv/put", None), ("/other", None),
        ("/v3/kv/range", {"key": key}), ("/v3/kv/range", {"key": 5}), ("/v3/lease/revoke", {"ID": 99}),
    ]:  # fmt: skip
        assert curl(url + path, body=body) == (2, *fetch(url, path, body)), path
    assert curl(f"{url}/v3/kv/put", "-H", "Origin: http://evil.test", body={"key": key})[1] == 403
    assert curl(f"{url}/v3/kv/put", body={"key": key, "value": "A" * (20 << 20)})[1] == 400


@pytest.mark.needs("curl")
def test_a_json_watch_streams_and_ends_with_its_client(cluster, etcd):
    node = cluster.nodes[0]
    request = json.dumps({"create_request": {"key": b64(b"streamed")}})

    def watchers():
        return b"\nfastkv_watchers 1.0" in fetch(node.http_url, "/metrics")[1]

    command = ["curl", "-sN", "--http2-prior-knowledge", "-d", request, f"{node.etcd_url}/v3/watch"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        try:
            assert json.loads(process.stdout.readline())["result"]["created"]
            for value in (b"small", bytes(1 << 20), b"last"):
                etcd.call("KV/Put", key=b"streamed", value=value)
                assert json.loads(process.stdout.readline())["result"]["events"][0]["kv"]["value"] == b64(value)
            assert watchers()
        finally:
            process.kill()
    eventually(lambda: not watchers(), within_s=TIMEOUT_S, what="the end of the watch")


@contextlib.contextmanager
def haproxy(node):
    """Terminate TLS in front of a node, offer both versions on both sides, and yield the URL."""
    (port,) = free_ports(1)
    pem, config = certificates(node) / "proxy.pem", certificates(node) / "haproxy.cfg"
    certificate = authority(node).node("proxy", "proxy", [HOST], 2)
    pem.write_bytes(certificate.read_bytes() + certificate.with_suffix(".key").read_bytes())
    config.write_text(
        f"listen etcd\n mode http\n timeout connect 60s\n timeout client 60s\n timeout server 60s\n"
        f" bind {HOST}:{port} ssl crt {pem} alpn h2,http/1.1\n"
        f" server node {HOST}:{node.etcd_port} ssl ca-file {certificates(node)}/ca.crt alpn h2,http/1.1\n"
    )
    with subprocess.Popen([HAPROXY, "-db", "-f", config]) as process:
        try:
            wait_for_port(port)
            yield f"https://{HOST}:{port}"
        finally:
            process.kill()


@pytest.mark.needs(HAPROXY)
@pytest.mark.needs("curl")
def test_grpc_and_json_pass_through_one_proxy_with_a_login(tmp_path):
    with running_secure_cluster(tmp_path, 1, etcd=True) as (node,), haproxy(node) as url, etcd_client(node) as direct:
        (ca,) = tls_files(node)
        token, large = log_in(direct, "admin"), {"key": b64(b"k"), "value": b64(bytes(1 << 20))}
        for target in (url, node.etcd_url):
            options = ["--cacert", ca, "-H", f"Authorization: {token}"]
            assert curl(f"{target}/v3/kv/put", *options, body=large)[:2] == (2, 200)
            assert curl(f"{target}/metrics", *options)[1] == 200
            assert curl(f"{target}/metrics", "--cacert", ca)[1] == 401
            assert curl(f"{target}/v3/kv/range", "--cacert", ca, body={"key": b64(b"k")})[1] == 400
            assert curl(f"{target}/health", "--cacert", ca)[1] == 200
        with EtcdClient(url, grpc.ssl_channel_credentials(Path(ca).read_bytes())) as client:
            assert len(client.call("KV/Range", [("token", token)], key=b"k").kvs[0].value) == 1 << 20
