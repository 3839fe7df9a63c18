"""`GET /kv/{key}?after=REVISION`: answers once there is something else than the client knows."""

from concurrent.futures import Future, ThreadPoolExecutor

import pytest

from tests.api.http.harness import Answer, HttpApi, get, read_response


def start_poll(api: HttpApi, pool: ThreadPoolExecutor, path: str) -> Future[Answer]:
    """A request that the node has begun to wait for."""
    future = pool.submit(api.request, "GET", path)
    api.until(lambda: len(api.service.watches) == 1 or future.done())
    return future


def test_it_answers_when_the_key_has_changed(api: HttpApi) -> None:
    revision = api.request("PUT", "/kv/w/a", b"1").json["revision"]
    api.request("PUT", "/kv/w/other", b"1")
    with ThreadPoolExecutor(1) as pool:
        waiting = start_poll(api, pool, f"/kv/w/a?after={revision}&wait=60")
        api.request("PUT", "/kv/w/other", b"2")
        assert not waiting.done()
        api.request("PUT", "/kv/w/a", b"2")
        assert waiting.result().json["value"] == "2"
        assert api.request("GET", f"/kv/w/a?after={revision}&wait=60").json["value"] == "2"    # at once

        waiting = start_poll(api, pool, f"/kv/w/a?after={revision + 3}&wait=60")
        api.request("DELETE", "/kv/w/a")
        gone = waiting.result()
        assert (gone.status, gone.json["revision"]) == (404, revision + 4)
        assert api.request("GET", f"/kv/w/a?after={revision + 3}&wait=60").status == 404       # at once
        waiting = start_poll(api, pool, f"/kv/w/a?after={gone.json['revision']}&wait=60")
        api.request("PUT", "/kv/w/a", b"3")
        assert waiting.result().json["value"] == "3"
    assert api.call(lambda: len(api.service.watches)) == 0


def test_a_key_changed_long_ago_needs_no_history(api: HttpApi) -> None:
    revision = api.request("PUT", "/kv/w/old", b"1").json["revision"]
    api.request("PUT", "/kv/w/other", b"2")
    api.node.compact()
    with ThreadPoolExecutor(1) as pool:
        waiting = start_poll(api, pool, f"/kv/w/old?after={revision}&wait=60")
        api.request("PUT", "/kv/w/old", b"2")
        assert waiting.result().json["value"] == "2"
        waiting = start_poll(api, pool, "/kv/w/new?after=0&wait=60")
        api.request("PUT", "/kv/w/new", b"1")
        assert waiting.result().json["value"] == "1"
    assert api.request("GET", "/kv/w/never?after=1&wait=60").status == 404     # nobody knows whether it was there


def test_a_timeout_returns_the_current_state(api: HttpApi) -> None:
    revision = api.request("PUT", "/kv/w/b", b"1").json["revision"]
    assert api.request("GET", f"/kv/w/b?after={revision}&wait=0.01").json["value"] == "1"
    unchanged = {"If-None-Match": f'"{revision}"'}
    assert api.request("GET", f"/kv/w/b?after={revision}&wait=0.01", headers=unchanged).status == 304
    assert api.request("GET", "/kv/w/none?after=0&wait=0").json["revision"] == revision


def test_a_closed_or_half_closed_connection_ends_the_wait(api: HttpApi) -> None:
    revision = api.request("PUT", "/kv/w/c", b"1").json["revision"]
    request = get(f"/kv/w/c?after={revision}&wait=60")
    assert b'"value":"1"' in api.raw(request)
    with api.connect() as connection:
        connection.sendall(request)
        api.until(lambda: len(api.service.watches) == 1)
    api.until(lambda: len(api.service.watches) == 0)
    with api.connect() as connection:
        connection.sendall(get("/livez"))
        assert read_response(connection)[0].startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize(
    ("query", "code"),
    [
        ("after=99999999", "FUTURE_REVISION"),
        ("after=x", "INVALID_PARAMETER"),
        ("wait=3", "INVALID_PARAMETER"),
        ("after=1&wait=601", "INVALID_PARAMETER"),
        ("after=1&wait=soon", "INVALID_PARAMETER"),
        ("after=1&revision=1", "INVALID_PARAMETER"),
        ("after=1&consistency=stale", "INVALID_PARAMETER"),
    ],
)
def test_invalid_requests_are_refused(api: HttpApi, query: str, code: str) -> None:
    answer = api.request("GET", f"/kv/a?{query}")
    assert (answer.status, answer.json["code"]) == (400, code)
