"""Any node serves any key over HTTP. Requests enter at shard b, and LOW belongs to the three nodes of shard a."""

import json
import os
import re
import socket
import subprocess
import urllib.request
from base64 import b64encode
from contextlib import contextmanager
from itertools import islice
from pathlib import Path
from urllib.parse import quote

import pytest

from fastkv._core.codes import Opcode, Status
from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.wire.http import HttpPart, HttpRequest
from tests.framework.clients import ADMIN, ANONYMOUS, TIMEOUT_S, Login, raw_client, wait_for_port
from tests.framework.cluster import eventually
from tests.framework.security import add_user, authority, change
from tests.shards.deployment import HIGH, LOW, MIDDLE
from tests.shards.http_clients import NDJSON, REDIRECT, fetch, response_of, sent, watchers, watching

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("forwarding")]

HAPROXY = "/usr/sbin/haproxy"
KEY = quote(LOW)
RAW = {"Accept": "application/octet-stream"}


@pytest.fixture
def entry(shards):
    (node,) = shards.clusters[1]
    return node


@pytest.fixture
def owner(shards):
    return shards.clusters[0].leader()


def nodes_of(deployment):
    return [node for cluster in deployment.clusters for node in cluster]


@contextmanager
def connection_to(node):
    plain = socket.create_connection((HOST, node.http_port), TIMEOUT_S)
    with node.tls.wrap_socket(plain, server_hostname=HOST) as link:
        yield link


def encode(line, *headers, body="", login=ADMIN):
    lines = [line, "Host: [::1]", *map(": ".join, login.headers.items()), f"Content-Length: {len(body)}", *headers]
    return "\r\n".join([*lines, "", body]).encode()


def read_all(link):
    with link.makefile("rb") as stream:
        return stream.read()


def test_each_response_equals_that_of_the_owner(shards, entry, owner):
    with shards.redis() as client:
        client.mset({LOW: b"\xff\r\nConnection: close\r\n\r\n", **{f"{LOW}n{at:03}": at for at in range(700)}})
        client.hset(f"{LOW}hash", "field", "value")
        client.xgroup_create(f"{LOW}stream", "workers", mkstream=True)
    etag = fetch(owner, "GET", f"/kv/{KEY}").headers["ETag"]
    requests = [
        (200, "GET", f"/kv/{KEY}"),
        (200, "HEAD", f"/kv/{KEY}"),
        (200, "GET", f"/kv/{KEY}", None, RAW),
        (304, "GET", f"/kv/{KEY}", None, {"If-None-Match": etag}),
        (412, "GET", f"/kv/{KEY}", None, {"If-Match": '"1"'}),
        (404, "GET", f"/kv/{KEY}?db=1"),
        (404, "HEAD", f"/kv/{KEY}%FF"),
        (400, "GET", f"/kv/{KEY}?revision=999999"),
        (200, "GET", f"/kv/{KEY}?after=0"),
        (304, "GET", f"/kv/{KEY}?after={etag[1:-1]}&wait=0.05", None, {"If-None-Match": etag}),
        (412, "PUT", f"/kv/{KEY}", "new", {"If-None-Match": "*"}),
        (412, "DELETE", f"/kv/{KEY}", None, {"If-Match": '"1"'}),
        (415, "PUT", f"/kv/{KEY}", "new", {"Content-Encoding": "gzip"}),
        (400, "PUT", f"/kv/{KEY}", "{", {"Content-Type": "application/json"}),
        (403, "PUT", f"/kv/{KEY}", "new", {"Origin": "https://other.example"}),
        (409, "POST", f"/kv/{KEY}?incr=1"),
        (200, "GET", f"/kv?prefix={KEY}n&reverse=true"),
        (200, "GET", f"/kv?prefix={KEY}n", None, NDJSON),
        (200, "GET", f"/kv?prefix={KEY}n&limit=600&keys_only=true", None, NDJSON),
        (200, "GET", f"/kv?prefix={KEY}none", None, NDJSON),
        (200, "GET", f"/elements/{KEY}hash"),
        (412, "POST", f"/elements/{KEY}hash", {"type": "hash", "add": {"field": "field", "value": ""}}),
        (200, "GET", f"/groups/{KEY}stream"),
        (200, "POST", "/txn", {"if": [{"key": LOW, "exists": False}], "else": [{"get": f"{LOW}n001"}]}),
        (200, "POST", "/txn", {"then": [{"txn": {"then": [{"get": f"{LOW}n002"}]}}]}),
        (400, "POST", "/txn", {"then": [{"get": LOW}, {"get": HIGH}]}),
        (400, "GET", f"/watch?key={KEY}&from=999999"),
    ]
    for status, *request in requests:
        forwarded = fetch(entry, *request)
        assert (forwarded.status, forwarded) == (status, fetch(owner, *request)), request


def test_a_write_is_applied_once_and_only_by_its_shard(shards, entry, owner):
    once = "POST", f"/kv/{KEY}?incr=5&db=2", None, {"Idempotency-Key": "through-any-node"}
    label = 'requests_total{code="OK",op="forward"}'
    index = entry.health()["applied_index"]
    before = entry.metrics().get(label, 0)
    responses = [fetch(node, *once) for node in (entry, *nodes_of(shards))]
    assert responses == [responses[0]] * 6
    assert fetch(owner, "GET", f"/kv/{KEY}?db=2").json["value"] == "5"
    assert fetch(entry, "POST", f"/kv/{KEY}?incr=6&db=2", None, once[3]).status == 422
    assert (entry.health()["applied_index"], entry.metric(label)) == (index, before + 2)


@pytest.mark.long
def test_a_large_value_is_forwarded_both_ways(entry):
    value = os.urandom(5 << 20)
    assert fetch(entry, "PUT", f"/kv/{KEY}", value).json["value_base64"] == b64encode(value).decode()
    assert fetch(entry, "GET", f"/kv/{KEY}", None, RAW).body == value


def test_the_cursor_of_a_tag_works_on_every_node(shards):
    keys = [f"{LOW}{number}" for number in range(10)]
    with shards.client() as kv:
        kv.put_many(dict.fromkeys(keys, ""))
    found, query = [], f"prefix={KEY}"
    for node in reversed(nodes_of(shards)):
        page = fetch(node, "GET", f"/kv?{query}&limit=2").json
        found += [item["key"] for item in page["items"]]
        query = f"cursor={page['cursor']}"
    assert found == keys


@pytest.mark.long
def test_the_owner_sees_the_caller(shards, entry, owner):
    authority(entry).client("by-certificate", days=1)
    logins = {
        "by-password": Login("by-password", "secret"),
        "by-token": Login(token="by-token.secret"),
        "by-certificate": Login(certificate="by-certificate"),
    }
    for name, login in logins.items():
        add_user(nodes_of(shards), name, password=login.password or "", read=[f"{LOW}own*"], write=[f"{LOW}own*"])
        with watching(entry, f"prefix={KEY}own", user=login) as changes:
            assert fetch(entry, "PUT", f"/kv/{KEY}own", name, user=login).status in (200, 201)
            assert next(changes)["value"] == name
        assert name in [client["user"] for client in owner.request("GET", "/cluster/clients?limit=1000")[1]["clients"]]
        for request in ("PUT", f"/kv/{KEY}", "v"), ("GET", f"/kv/{KEY}"), ("GET", f"/watch?key={KEY}"):
            denied = fetch(entry, *request, user=login)
            assert (denied.status, denied) == (403, fetch(owner, *request, user=login))
    assert fetch(entry, "GET", f"/kv/{KEY}own", user=ANONYMOUS).status == 401


@pytest.mark.long
def test_a_watch_follows_changes_of_permissions(shards, entry):
    add_user(nodes_of(shards), "reader", read=["*"])
    with watching(entry, f"key={KEY}", user="reader") as changes:
        change([entry], set="role", name="unrelated")       # the owner ends all its watches
        fetch(entry, "PUT", f"/kv/{KEY}", "allowed")
        assert next(changes)["value"] == "allowed"
        change([entry], set="role", name="reader", read=["other"])
        fetch(entry, "PUT", f"/kv/{KEY}", "denied")
        assert [each["code"] for each in changes] == ["PERMISSION_DENIED"]


@pytest.mark.long
def test_pipelined_writes_keep_their_order(shards, entry):
    add_user(nodes_of(shards), "new", password="unchecked", read=["*"], write=["*"])
    login = Login("new", "unchecked")
    appends = [encode(f"POST /kv/{KEY}?append=true HTTP/1.1", body=f"{at},", login=login) for at in range(50)]
    with connection_to(entry) as link:
        link.sendall(b"".join([
            encode(f"PUT /kv/gone:{KEY} HTTP/1.1", body="v", login=login),
            encode("DELETE /kv?prefix=gone: HTTP/1.1", login=login),
            *appends,
            encode(f"GET /kv/{KEY} HTTP/1.1", "Accept: application/octet-stream", "Connection: close"),
        ]))  # fmt: skip
        responses = read_all(link).decode()
    assert re.findall(r"HTTP/1.1 (\d+)", responses) == ["201", *["200"] * 52]
    assert responses.endswith("Connection: close\r\n\r\n" + "".join(f"{at}," for at in range(50)))
    assert fetch(entry, "GET", f"/kv/gone:{KEY}").status == 404


def test_a_stream_has_no_chunks_in_http_1_0(entry):
    fetch(entry, "PUT", f"/kv/{KEY}", "v")
    with connection_to(entry) as link:
        link.sendall(encode(f"GET /kv?prefix={KEY} HTTP/1.0", "Accept: application/x-ndjson"))
        head, _, body = read_all(link).partition(b"\r\n\r\n")
    assert (b"chunked" in head, json.loads(body)["value"]) == (False, "v")


def test_a_long_poll_returns_at_the_change(shards, entry, owner):
    revision = fetch(entry, "PUT", f"/kv/{KEY}", "old").json["revision"]
    eventually(lambda: not watchers(shards.clusters[0]))
    with sent(entry, "GET", f"/kv/{KEY}?after={revision}&wait=600") as link:
        eventually(lambda: watchers(shards.clusters[0]))
        fetch(owner, "PUT", f"/kv/{KEY}", "new")
        assert response_of(link).json["value"] == "new"


def test_an_event_source_resumes_after_its_last_event(entry):
    first, second = (fetch(entry, "PUT", f"/kv/{KEY}", value).json["revision"] for value in "12")
    headers = {"Accept": "text/event-stream", "Last-Event-ID": str(first)}
    with sent(entry, "GET", f"/watch?key={KEY}", None, headers) as link, link.getresponse() as response:
        assert response.headers["Content-Type"] == "text/event-stream"
        ids = (int(line[3:]) for line in response if line.startswith(b"id:"))
        assert next(each for each in ids if each != first) == second
        assert b'"value":"2"' in response.readline()


@pytest.mark.parametrize("path", [f"/watch?key={KEY}", f"/kv/{KEY}?after=0&wait=600"])
def test_the_owner_stops_waiting_when_the_client_leaves(shards, entry, path):
    eventually(lambda: not watchers(shards.clusters[0]))
    with sent(entry, "GET", path):
        eventually(lambda: watchers(shards.clusters[0]))
    eventually(lambda: not watchers(shards.clusters[0]))


def test_a_client_can_ask_for_the_redirect(entry):
    moved = fetch(entry, "PUT", f"/kv/{KEY}", "v", REDIRECT)
    assert (moved.status, moved.json["code"]) == (307, "MOVED")
    for key in KEY, quote(MIDDLE):
        assert fetch(entry, "PUT", f"/kv/{key}", "v", {"X-Fastkv-Redirect": "maybe"}).status == 400
    assert fetch(entry, "GET", f"/kv/{KEY}", None, {"X-Fastkv-Redirect": "false"}).status == 404


def test_a_forwarded_request_goes_no_further(entry):
    def frame(method, path, **options):
        return HttpRequest(method, path, b"", {}, b"").encode(**{"as_watch": False} | options)

    with raw_client(entry) as raw:
        assert raw.ask(Opcode.SHARD, frame(b"GET", b"/kv/" + LOW.encode())).code == Status.MOVED
        for path in b"/metrics", b"/cluster/access", b"":
            assert b"routed by key" in HttpPart.decode(raw.ask(Opcode.SHARD, frame(b"GET", path)).body).error
        assert raw.ask(Opcode.WATCH, frame(b"DELETE", b"/kv/k", as_watch=True)).code == Status.INVALID_REQUEST
        whole = frame(b"GET", b"/kv/k")
        for length in range(1, len(whole)):
            assert raw.ask(Opcode.SHARD, whole[:length]).code == Status.INVALID_REQUEST


# -- other programs ----------------------------------------------------------------------------------------------------


def use_with_node(deployment, url):
    keys = [f"node:{tag}" for tag in (LOW, MIDDLE, HIGH)]
    command = ["node", Path(__file__).with_name("fetch.mjs"), url, ADMIN.headers["Authorization"], *keys]
    output = subprocess.check_output(command, env=os.environ | {"NODE_EXTRA_CA_CERTS": deployment.ca})
    assert json.loads(output) == [[200, 201, 200, "by node", True]] * 3


def use_with_urllib(deployment, url):
    for key in [quote(f"{tag}{number}") for tag in (LOW, MIDDLE, HIGH) for number in range(5)]:
        for method, body, status in ("PUT", b"v", 201), ("GET", None, 200), ("DELETE", None, 200):
            request = urllib.request.Request(f"{url}/kv/{key}", body, ADMIN.headers, method=method)
            with urllib.request.urlopen(request, timeout=TIMEOUT_S, context=deployment.seed.tls) as response:
                assert response.status == status


@pytest.mark.needs("node")
def test_http_libraries_keep_their_credentials(shards, entry):
    use_with_node(shards, entry.http_url)
    use_with_urllib(shards, entry.http_url)


@pytest.mark.long
@pytest.mark.needs("node", HAPROXY)
def test_a_plain_load_balancer_serves_all_keys(shards, tmp_path):
    (port,) = free_ports(1)
    pem = tmp_path / "balancer.pem"
    pem.write_text("".join((shards.directory / f"a/node.{end}").read_text() for end in ("crt", "key")))
    servers = [f"server s{node.http_port} {HOST}:{node.http_port} ssl ca-file {shards.ca}" for node in nodes_of(shards)]
    timeouts = [f"timeout {name} {TIMEOUT_S}s" for name in ("connect", "client", "server")]
    lines = ["listen kv", "mode http", f"bind {HOST}:{port} ssl crt {pem}", "balance roundrobin", *timeouts, *servers]
    config = tmp_path / "haproxy.cfg"
    config.write_text("\n".join(["global", "maxconn 100", *lines, ""]))
    with subprocess.Popen([HAPROXY, "-db", "-f", config]) as process:
        try:
            wait_for_port(port)
            use_with_node(shards, f"https://{HOST}:{port}")
            use_with_urllib(shards, f"https://{HOST}:{port}")
        finally:
            process.kill()


# -- clients that do not read ------------------------------------------------------------------------------------------


def buffered_bytes(node):
    return sum(each["buffered_bytes"] for each in node.request("GET", "/cluster/clients?limit=1000")[1]["clients"])


@pytest.mark.long
def test_a_watch_pauses_while_its_client_does_not_read(shards, entry, owner):
    eventually(lambda: not watchers(shards.clusters[0]))
    with watching(entry, f"key={KEY}") as changes:
        revisions = []
        while watchers(shards.clusters[0]) or len(revisions) < 10:
            revisions.append(fetch(owner, "PUT", f"/kv/{KEY}", "v" * 300_000).json["revision"])
            assert len(revisions) < 200
        assert buffered_bytes(entry) < 2 << 20
        revisions.append(fetch(owner, "PUT", f"/kv/{KEY}", "last").json["revision"])
        assert [each["revision"] for each in islice(changes, len(revisions))] == revisions


@pytest.mark.long
def test_a_stream_is_read_no_faster_than_its_client(shards, entry):
    keys = [f"{LOW}{number:03}" for number in range(400)]
    with shards.client() as kv:
        kv.put_many(dict.fromkeys(keys, "v" * 100_000))
    with sent(entry, "GET", f"/kv?prefix={KEY}", None, NDJSON) as link:
        eventually(lambda: buffered_bytes(entry))
        assert max(buffered_bytes(entry) for _ in range(50)) < 3 << 20
        assert [json.loads(line)["key"] for line in response_of(link).body.splitlines()] == keys
