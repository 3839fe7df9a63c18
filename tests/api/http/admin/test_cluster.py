"""Everything that is not a key: the cluster, health, metrics, and routes that do not exist."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from fastkv.api.http.admin.cluster import ENDPOINTS
from fastkv.api.http.routes import ELEMENTS, GROUPS, KEY, LEASE, MEMBER, PROMOTION, ROUTES
from fastkv.chaos.injection.proxy import Rule
from fastkv.version import __version__
from tests.api.http.harness import HttpApi, MakeApi
from tests.framework.cluster import eventually, running_cluster

ALL = [
    "/", "/cluster/status", "/cluster/leader", "/cluster/nodes", "/cluster/log", "/health", "/livez", "/readyz",
]  # fmt: skip


def test_status_nodes_and_leader(api: HttpApi) -> None:
    status, nodes, leader = (api.request("GET", f"/cluster/{name}").json for name in ("status", "nodes", "leader"))
    assert (status["local_node_id"], status["is_leader"], nodes["cluster_size"]) == ("node-1", True, 1)
    for shown in (status["nodes"]["node-1"], nodes["nodes"]["node-1"], leader):
        assert (shown["id"], shown["address"], shown["state"]) == ("node-1", api.node.endpoint, "Leader")


@pytest.mark.e2e
def test_a_deposed_leader_is_not_named_while_its_report_is_on_the_way(tmp_path) -> None:
    with running_cluster(tmp_path, proxied=True, extra="raft: {election_timeout_ms: 1000}") as cluster:
        old = cluster.leader()
        others = [node for node in cluster if node is not old]
        cluster.network.set_between([old], others, Rule(delay_s=0.2))
        new = others[0]
        with ThreadPoolExecutor() as pool:
            transfer = pool.submit(cluster.transfer_leadership, new)
            nodes = eventually(lambda: (status := new.status())["is_leader"] and status["nodes"])
            assert [name for name, node in nodes.items() if node["is_leader"]] == [new.node_id]
            assert new.request("GET", "/cluster/leader")[1].get("id") != old.node_id
            transfer.result()


@pytest.mark.parametrize("accept", ["application/json", "application/x-ndjson"])
def test_without_a_leader_a_request_is_not_done_and_may_be_retried(leaderless: HttpApi, accept: str) -> None:
    routes = (
        "GET /cluster/leader", "DELETE /cluster/members/node-3", "PUT /kv/a", "GET /kv/a", "DELETE /kv/a", "GET /kv",
        "DELETE /kv?prefix=a", "GET /watch",
    )  # fmt: skip
    for method, path in map(str.split, routes):
        answer = leaderless.request(method, path, b"v" if method == "PUT" else None, {"Accept": accept})
        assert (answer.status, answer.json["code"], answer.headers["Retry-After"]) == (503, "NO_LEADER", "1"), path


def test_log(make_api: MakeApi) -> None:
    api = make_api()
    api.fill(map(str, range(30)))
    newest = api.request("GET", "/cluster/log").json["entries"]
    assert [entry["key"] for entry in newest] == [str(number) for number in range(10, 30)]
    assert api.request("GET", f"/cluster/log?first={newest[0]['index']}&limit=3").json["entries"] == newest[:3]
    for wrong in ("first=-1", "first=x", "limit=0", "limit=1001", "limit=a"):
        answer = api.request("GET", f"/cluster/log?{wrong}")
        assert (answer.status, answer.json["code"]) == (400, "INVALID_PARAMETER"), wrong


def test_healthy(api: HttpApi) -> None:
    answer = api.request("GET", "/health")
    assert (answer.status, answer.json["status"], answer.json["leader"]) == (200, "ok", "node-1")
    ready = api.request("GET", "/readyz")
    assert (ready.status, ready.json) == (200, {"status": "ok", "checks": answer.json["checks"]})
    assert api.request("GET", "/livez").json == {"status": "ok"}


def test_unhealthy_reports_the_failed_check(leaderless: HttpApi) -> None:
    for path in ("/health", "/readyz"):
        answer = leaderless.request("GET", path)
        assert answer.status == 503
        assert answer.json["code"] == "UNAVAILABLE"
        assert "leader" in answer.json["failed"]
        assert answer.json["status"] == "unavailable"
        assert "leader" in answer.json["error"]
        assert answer.headers["Retry-After"] == "1"
    assert leaderless.request("GET", "/health").json["leader"] is None
    # A node without a leader is alive: to restart it would help nobody.
    assert leaderless.request("GET", "/livez").status == 200


def test_metrics(api: HttpApi) -> None:
    answer = api.request("GET", "/metrics")
    assert answer.status == 200
    assert answer.headers["Content-Type"] == "text/plain; version=0.0.4; charset=utf-8"
    assert b"# TYPE fastkv_keys gauge\n" in answer.content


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
    received = api.raw(f"{method} {path} HTTP/1.1\r\nHost: [::1]\r\n\r\n".encode())
    if path == "*" and method != "OPTIONS":
        assert received.split()[1] in (b"400", b"404")
    else:
        assert received.startswith(b"HTTP/1.1 404 Not Found\r\n")
        assert b'"code":"NOT_FOUND"' in received


def test_requests_are_counted_by_route_and_code(make_api: MakeApi) -> None:
    api = make_api()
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
    assert requests.durations["get"].total > 0
