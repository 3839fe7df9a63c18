"""Everything that is not a key: the cluster, health, metrics, and routes that do not exist."""

from __future__ import annotations

import copy

import pytest

from fastkv.api.http.cluster import ENDPOINTS
from fastkv.api.http.routes import ELEMENTS, GROUPS, KEY, LEASE, MEMBER, PROMOTION, ROUTES
from fastkv.version import __version__
from tests.api.http.harness import NODES, HttpApi

ALL = [
    "/", "/cluster/status", "/cluster/leader", "/cluster/nodes", "/cluster/log", "/health", "/livez", "/readyz",
]  # fmt: skip


def test_status(api: HttpApi) -> None:
    answer = api.request("GET", "/cluster/status")
    assert answer.status == 200
    assert answer.json == api.service.cluster_status()


def test_nodes(api: HttpApi) -> None:
    assert api.request("GET", "/cluster/nodes").json == {"cluster_size": 3, "nodes": NODES}


def test_leader(api: HttpApi) -> None:
    answer = api.request("GET", "/cluster/leader")
    assert (answer.status, answer.json) == (200, NODES["node-2"])
    api.service.nodes = copy.deepcopy(NODES)
    api.service.nodes["node-2"]["is_leader"] = False
    answer = api.request("GET", "/cluster/leader")
    assert (answer.status, answer.json["code"]) == (503, "NO_LEADER")
    assert answer.headers["Retry-After"] == "1"


def test_log(api: HttpApi) -> None:
    assert api.request("GET", "/cluster/log").json == api.service.log(0, 20)
    assert api.request("GET", "/cluster/log?first=7&limit=3").json == api.service.log(7, 3)
    for wrong in ("first=-1", "first=x", "limit=0", "limit=1001", "limit=a"):
        answer = api.request("GET", f"/cluster/log?{wrong}")
        assert (answer.status, answer.json["code"]) == (400, "INVALID_PARAMETER"), wrong


def test_healthy(api: HttpApi) -> None:
    answer = api.request("GET", "/health")
    assert (answer.status, answer.json) == (200, api.service.health())
    ready = api.request("GET", "/readyz")
    assert (ready.status, ready.json) == (200, {"status": "ok", "checks": {"leader": True, "log": True}})
    assert api.request("GET", "/livez").json == {"status": "ok"}


def test_unhealthy_reports_the_failed_check(api: HttpApi) -> None:
    api.service.checks = {"leader": False, "log": True}
    for path in ("/health", "/readyz"):
        answer = api.request("GET", path)
        assert answer.status == 503
        assert answer.json["code"] == "UNAVAILABLE"
        assert answer.json["failed"] == ["leader"]
        assert answer.json["status"] == "unavailable"
        assert "leader" in answer.json["error"]
        assert answer.headers["Retry-After"] == "1"
    assert api.request("GET", "/health").json["term"] == 3
    # A node without a leader is alive: to restart it would help nobody.
    assert api.request("GET", "/livez").status == 200


def test_metrics(api: HttpApi) -> None:
    answer = api.request("GET", "/metrics")
    assert answer.status == 200
    assert answer.headers["Content-Type"] == "text/plain; version=0.0.4; charset=utf-8"
    assert answer.content == api.service.metrics()


def test_root_names_every_route(api: HttpApi) -> None:
    document = api.request("GET", "/").json
    assert document["service"] == "fastkv"
    assert document["version"] == __version__
    assert document["node"] == "node-1"
    routes = {f"{method.decode()} {path.decode()}" for path, route in ROUTES.items() for method in route.methods}
    routes |= {f"{method.decode()} /kv/{{key}}" for method in KEY.methods}
    routes |= {f"{method.decode()} /elements/{{key}}" for method in ELEMENTS.methods}
    routes |= {f"{method.decode()} /groups/{{key}}" for method in GROUPS.methods}
    routes |= {f"{method.decode()} /lease/{{id}}" for method in LEASE.methods}
    routes |= {f"{method.decode()} /cluster/members/{{id}}" for method in MEMBER.methods}
    routes |= {f"{method.decode()} /cluster/members/{{id}}/promote" for method in PROMOTION.methods}
    named = set(document["endpoints"])
    assert named == set(ENDPOINTS)
    unnamed = {route for route in routes if not route.startswith(("HEAD", "GET /console/"))} - named
    assert unnamed == {"GET /"}
    assert named <= routes


@pytest.mark.parametrize("path", ALL)
def test_no_route_takes_an_unknown_parameter(api: HttpApi, path: str) -> None:
    answer = api.request("GET", f"{path}?x=1")
    assert (answer.status, answer.json["code"]) == (400, "INVALID_PARAMETER")


ALLOWED = {"/kv": "DELETE, GET, HEAD", "/kv/a": "DELETE, GET, HEAD, POST, PUT", "/cluster/leader": "GET, HEAD, POST"}


@pytest.mark.parametrize("path", [*ALL, "/metrics", "/kv", "/kv/a"])
@pytest.mark.parametrize("method", ["POST", "PATCH", "OPTIONS", "PUT", "DELETE", "TRACE"])
def test_method_not_allowed(api: HttpApi, path: str, method: str) -> None:
    if method in ALLOWED.get(path, ""):
        return
    answer = api.request(method, path, b"x")
    assert (answer.status, answer.json["code"]) == (405, "METHOD_NOT_ALLOWED")
    assert answer.headers["Allow"] == ALLOWED.get(path, "GET, HEAD")


@pytest.mark.parametrize("path", [*ALL, "/metrics", "/kv"])
def test_head(api: HttpApi, path: str) -> None:
    answer = api.request("HEAD", path)
    assert (answer.status, answer.content) == (200, b"")
    assert int(answer.headers["Content-Length"]) > 0


@pytest.mark.parametrize("path", ["/nowhere", "/KV/a", "/kv2", "/cluster", "/cluster/", "//", "*", "/health/x"])
@pytest.mark.parametrize("method", ["GET", "PUT", "OPTIONS"])
def test_no_such_route(api: HttpApi, path: str, method: str) -> None:
    received = api.raw(f"{method} {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    if path == "*" and method != "OPTIONS":
        assert received.split()[1] in (b"400", b"404")
    else:
        assert received.startswith(b"HTTP/1.1 404 Not Found\r\n")
        assert b'"code":"NOT_FOUND"' in received


def test_requests_are_counted_by_route_and_code(api: HttpApi) -> None:
    for _ in range(3):
        api.request("GET", "/kv/a")
    api.request("PUT", "/kv/a", b"v")
    api.request("PUT", "/kv/a?x=1", b"v")
    api.request("GET", "/nowhere/secret")
    requests = api.server.requests
    assert requests.totals == {
        ("get", "KEY_NOT_FOUND"): 3,
        ("put", "OK"): 1,
        ("put", "INVALID_PARAMETER"): 1,
        ("other", "NOT_FOUND"): 1,
    }
    assert sum(requests.durations["get"].counts) == 3
    assert 0 < requests.durations["get"].total < 3
