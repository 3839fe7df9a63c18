"""Without authentication, a page that has rebound its own name to a node gets nothing from it."""

import http.client
import json

import pytest

from fastkv.api.http.connection.allowed_hosts import MAX_KNOWN
from fastkv.config import load_config
from fastkv.errors import ConfigError
from tests.framework.apis import HAS_ETCD
from tests.framework.cluster import running_cluster
from tests.framework.security import running_secure_cluster

FOREIGN = {"Host": "rebound.test:8081", "Origin": "http://rebound.test:8081"}
WEBSOCKET = {
    "Upgrade": "websocket", "Connection": "Upgrade", "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
}  # fmt: skip


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    server = {"http_advertise_address": "advertised.test:80", "allowed_hosts": ["Listed.test", "*.zone.test"]}
    options = {"settings": {"server": server}, "etcd": HAS_ETCD, "in_process": True}
    with running_cluster(tmp_path_factory.mktemp("hosts"), 1, **options) as (only,):
        only.put("k", "private")
        yield only


def etcd_request(node, method, path, headers):
    connection = http.client.HTTPConnection(node.etcd_url.removeprefix("http://"), timeout=60)
    try:
        connection.request(method, path, json.dumps({"key": "aw=="}) if method == "POST" else None, headers)
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


@pytest.mark.parametrize("request_line", ["GET /kv/k", "DELETE /kv/k", "GET /console", "GET /metrics", "GET /watch"])
def test_a_foreign_host_is_refused_and_the_error_names_the_setting(node, request_line):
    status, error = node.request(*request_line.split(), None, FOREIGN)
    assert (status, error["code"]) == (403, "HOST_NOT_ALLOWED")
    assert "'rebound.test'" in error["error"]
    assert "server.allowed_hosts" in error["error"]
    assert node.get("k")[1]["value"] == "private"


@pytest.mark.parametrize(
    "host",
    [
        "localhost", "LocalHost.:1", "app.localhost", "127.0.0.1:8081", "10.1.2.3", "[::1]", "[fe80::1]:8081",
        "advertised.test", "listed.test:443", "a.b.zone.test",
    ],
)  # fmt: skip
def test_addresses_and_configured_names_are_accepted(node, host):
    assert node.request("GET", "/kv/k", None, {"Host": host})[0] == 200


@pytest.mark.parametrize(
    "host", ["localhost.test", "127.0.0.1.test", "notlocalhost", "zone.test", "a.listed.test", "auto", "[", ":80"]
)
def test_similar_names_are_refused(node, host):
    assert node.request("GET", "/kv/k", None, {"Host": host})[0] == 403


@pytest.mark.parametrize("path", ["/health", "/livez", "/readyz"])
def test_probes_accept_any_host(node, path):
    assert node.request("GET", path, None, FOREIGN)[0] == 200


@pytest.mark.skipif(not HAS_ETCD, reason="needs the etcd API")
def test_the_gateway_and_its_websockets_refuse_a_foreign_host(node):
    for method, path, headers in ("POST", "/v3/kv/range", {}), ("GET", "/v3/watch", WEBSOCKET), ("GET", "/metrics", {}):
        status, body = etcd_request(node, method, path, FOREIGN | headers)
        assert (status, b"server.allowed_hosts" in body) == (403, True)
    assert etcd_request(node, "POST", "/v3/kv/range", {"Host": "listed.test"})[0] == 200
    assert etcd_request(node, "GET", "/health", FOREIGN)[0] == 200


def test_the_cache_of_accepted_hosts_is_bounded(node):
    for port in range(MAX_KNOWN + 1):
        assert node.request("GET", "/kv/k", None, {"Host": f"localhost:{port}"})[0] == 200
    assert len(node.runtime.http._context.hosts.known) <= MAX_KNOWN


@pytest.mark.parametrize("protection", [{"tls": False}, {"auth": False}], ids=["authentication", "TLS"])
def test_any_host_is_accepted_if_something_else_keeps_pages_out(tmp_path, protection):
    with running_secure_cluster(tmp_path, 1, in_process=True, **protection) as (secured,):
        assert secured.request("GET", "/kv/k", None, FOREIGN)[0] == 404


def test_the_setting_takes_names_as_people_write_them():
    config = load_config(None, {"KV_ALLOWED_HOSTS": "KV.example.com., *.internal"}, {})
    assert config.server.allowed_hosts == "kv.example.com,*.internal"
    for text in "kv.example.com:8081", "http://kv", "kv*":
        with pytest.raises(ConfigError, match="without a port"):
            load_config(None, {"KV_ALLOWED_HOSTS": text}, {})
