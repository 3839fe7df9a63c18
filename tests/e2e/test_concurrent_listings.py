"""Many pipelined listings are all served within the memory budget of the smallest node."""

import http.client
import io
import json
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from fastkv._core.codes import Opcode, Status
from fastkv.wire.client import ScanRequest, encode_scan_request
from tests.api.http.harness import get, put
from tests.e2e.capacity import MIB
from tests.framework.clients import raw_client
from tests.framework.cluster import running_cluster
from tests.shards.deployment import LOW, Deployment

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(600), pytest.mark.real_start]

BUDGET_BYTES = 256 * MIB
SETTINGS = {"limits": {"memory_bytes": BUDGET_BYTES, "request_timeout_ms": 60_000}}
CONNECTIONS = 40
DEPTH = 8
KEYS = [f"{LOW}:{chr(97 + number // 26)}{chr(97 + number % 26)}{'a' * 4000}" for number in range(600)]
PREFIX = "%7Bb%7D:"
SCAN = json.dumps({"then": [{"scan": {"prefix": LOW, "limit": 250}}]}).encode()
REQUESTS = {
    "page": get(f"/kv?prefix={PREFIX}"),
    "stream": get(f"/kv?prefix={PREFIX}", "Accept: application/x-ndjson"),
    "tree": get(f"/tree?prefix={PREFIX}&limit=1000"),
    "usage": get("/cluster/usage"),
    "txn": put("/txn", SCAN).replace(b"PUT", b"POST", 1),
}


def fill(node):
    body = {"then": [{"put": {"key": key, "value": "v"}} for key in KEYS]}
    assert node.request("POST", "/txn", body)[0] == 200


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("listings"), 1, settings=SETTINGS) as (started,):
        fill(started)
        yield started


class SharedReader(io.BufferedReader):
    """The socket of several responses, each of which would close its reader."""

    def makefile(self, mode):
        return self

    def close(self):
        pass


def pipeline(node, request, depth=DEPTH):
    """Return the statuses of the responses to a repeated request."""
    statuses = set()
    with socket.create_connection(("127.0.0.1", node.http_port), 300) as link, link.makefile("rb", 0) as raw:
        link.sendall(request * depth)
        reader = SharedReader(raw)
        for _ in range(depth):
            with http.client.HTTPResponse(reader) as response:
                response.begin()
                response.read()
                statuses.add(response.status)
    return statuses


def on_all_connections(work):
    with ThreadPoolExecutor(CONNECTIONS) as pool:
        return set().union(*pool.map(lambda _: work(), range(CONNECTIONS)))


@pytest.mark.parametrize("name", REQUESTS)
def test_http(node, name):
    assert on_all_connections(lambda: pipeline(node, REQUESTS[name])) == {200}
    assert node.memory_bytes("VmHWM") < BUDGET_BYTES


@pytest.mark.sample
def test_the_binary_protocol(node):
    def scan():
        with raw_client(node) as raw:
            for _ in range(DEPTH):
                raw.send(Opcode.SCAN, encode_scan_request(ScanRequest(LOW.encode())))
            return {raw.read().code for _ in range(DEPTH)}

    assert on_all_connections(scan) <= {Status.OK}
    assert node.memory_bytes("VmHWM") < BUDGET_BYTES


def test_forwarded_listings_also_under_a_rate_limit(tmp_path):
    with Deployment(tmp_path, settings=SETTINGS) as deployment:
        (owner,), (entry,) = deployment.start(a=1, b=1)
        fill(owner)
        for name in ("page", "stream"):
            assert on_all_connections(lambda name=name: pipeline(entry, REQUESTS[name])) == {200}
        assert max(each.memory_bytes("VmHWM") for each in (owner, entry)) < BUDGET_BYTES
        assert owner.request("POST", "/cluster/settings", {"limits.address_requests_per_s": 2})[0] == 200
        assert pipeline(entry, REQUESTS["stream"], 3) == {200}
