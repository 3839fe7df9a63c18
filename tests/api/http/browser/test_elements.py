"""`GET /elements/{key}` on a real node that requires authentication."""

from base64 import b64decode
from collections.abc import Iterator
from typing import Any

import pytest

from tests.framework.clients import redis_client
from tests.framework.cluster import Node, eventually
from tests.framework.security import add_user, running_secure_cluster

pytestmark = pytest.mark.e2e

ITEMS = [b"", b"\xff\r\n", *(b"%d" % number * 30 for number in range(300))]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with running_secure_cluster(tmp_path_factory.mktemp("elements"), 1, tls=False, in_process=True) as cluster:
        yield cluster.leader()


@pytest.fixture(scope="module")
def client(node: Node) -> Iterator[Any]:
    with redis_client(node) as opened:
        yield opened


def data(item: dict[str, Any], name: str) -> bytes:
    return item[name].encode() if name in item else b64decode(item[f"{name}_base64"])


def all_elements(node: Node, key: str, limit: int) -> list[dict[str, Any]]:
    found, cursor = [], ""
    while cursor is not None:
        status, page = node.request("GET", f"/elements/{key}?limit={limit}&cursor={cursor}")
        assert (status, page["type"], page["length"]) == (200, key, len(ITEMS)), page
        assert 0 < len(page["elements"]) <= limit
        found, cursor = found + page["elements"], page["cursor"]
    return found


def error_of(node: Node, path: str) -> tuple[int, str]:
    status, body = node.request("GET", f"/elements/{path}")
    return status, body.get("code")


def test_every_type_is_listed_in_pages(node: Node, client: Any) -> None:
    scores = [float("-inf"), *(number / 10 for number in range(len(ITEMS) - 1))]
    with client.pipeline() as pipe:
        pipe.rpush("list", *ITEMS).sadd("set", *ITEMS).zadd("zset", dict(zip(ITEMS, scores, strict=True)))
        for number, item in enumerate(ITEMS, 1):
            pipe.hset("hash", item, item + b"!").xadd("stream", {item: "v"}, f"{number}-0")
        pipe.execute()
    for limit in 7, 151, 1000:
        listed = {key: all_elements(node, key, limit) for key in ("list", "hash", "set", "zset", "stream")}
        assert [(item["position"], data(item, "value")) for item in listed["list"]] == list(enumerate(ITEMS))
        assert sorted(data(item, "member") for item in listed["set"]) == sorted(ITEMS)
        assert {data(item, "field"): data(item, "value") for item in listed["hash"]} == client.hgetall("hash")
        assert [data(item, "member") for item in listed["zset"]] == ITEMS
        assert [item["score"] for item in listed["zset"]] == ["-inf", *scores[1:]]
        assert [data(item["fields"][0], "field") for item in listed["stream"]] == ITEMS
        assert listed["stream"][-1]["id"] == f"{len(ITEMS)}-0"
    assert node.request("GET", "/elements/list?consistency=stale")[1]["cursor"] == "list:100"


def test_errors(node: Node, client: Any) -> None:
    client.set("text", "v")
    client.xadd("events", {"f": "v"})
    assert error_of(node, "missing") == error_of(node, "events?db=1") == (404, "KEY_NOT_FOUND")
    assert error_of(node, "text") == error_of(node, "events?cursor=list:1") == (409, "WRONG_TYPE")
    for query in "cursor=x", "cursor=list:-1", f"cursor=stream:{2**64}-0", "limit=0", "limit=1001", "revision=1":
        assert error_of(node, f"events?{query}") == (400, "INVALID_PARAMETER")
    client.pexpire("events", 1)
    eventually(lambda: error_of(node, "events") == (404, "KEY_NOT_FOUND"), within_s=60, what="the expiry")


@pytest.mark.parametrize(("count", "nbytes"), [(6, 400_000), pytest.param(18, 4 << 20, marks=pytest.mark.long)])
def test_large_elements_make_shorter_pages(node: Node, client: Any, count: int, nbytes: int) -> None:
    for _ in range(count):
        client.rpush(f"large{count}", b"v" * nbytes)
    status, page = node.request("GET", f"/elements/large{count}")
    assert (status, page.get("length"), page.get("cursor")) == (200, count, "list:1"), page.get("error")
    assert page["elements"] == [{"position": 0, "value": "v" * nbytes}]


def test_read_permission_is_required(node: Node, client: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    add_user([node], "user", read=["open*"], write=["secret*"])
    client.rpush("open", "v")
    client.rpush("secret", "v")
    monkeypatch.setattr(node, "headers", {"Authorization": "Bearer user.secret"})
    assert node.request("GET", "/elements/open")[0] == 200
    assert error_of(node, "secret") == error_of(node, "secret-missing") == (403, "PERMISSION_DENIED")
    monkeypatch.setattr(node, "headers", {})
    assert error_of(node, "open")[0] == 401


@pytest.mark.parametrize("kind", ["list", "zset", "stream"])
@pytest.mark.parametrize("reverse", [False, True])
def test_pages_start_anywhere_in_either_direction(node: Node, client: Any, kind: str, reverse: bool) -> None:
    key = f"{kind}-{reverse}"
    for at in range(7):
        adds = {"list": ("RPUSH", key), "zset": ("ZADD", key, at), "stream": ("XADD", key, f"{at}-1", "f")}
        client.execute_command(*adds[kind], at)
    for start in ["", *range(0 if kind == "stream" else -12, 12)]:
        found, query = [], f"start={start}&reverse={reverse}"
        while query:
            page = node.request("GET", f"/elements/{key}?limit=3&{query}")[1]
            found, query = found + page["elements"], page["cursor"] and f"cursor={page['cursor']}"
        first = 6 * reverse if start == "" else start + 7 * (start < 0)
        expected = [at for at in sorted(range(7), reverse=reverse) if (at <= first if reverse else at >= first)]
        assert [int(item.get("value") or item.get("member") or item["id"][0]) for item in found] == expected, start
        assert kind == "stream" or [item["position"] for item in found] == expected
    client.sadd("unordered", "a")
    for path in f"{key}?start=x", f"{key}?start={'9' * 20}", "unordered?reverse":
        assert error_of(node, path) == (400, "INVALID_PARAMETER")


def test_a_pattern_finds_the_elements_of_every_page(node, client):
    names = [f"user:{number}" for number in range(1000)]
    client.hset("found-hash", mapping=dict.fromkeys(names, "v"))
    client.sadd("found-set", *names)
    client.zadd("found-zset", dict.fromkeys(names, 1))
    for key, name in ("found-hash", "field"), ("found-set", "member"), ("found-zset", "member"):
        found, cursor = [], ""
        while cursor is not None:
            status, page = node.request("GET", f"/elements/{key}?match=*:99*&limit=50&cursor={cursor}")
            assert status == 200, page
            found, cursor = found + [element[name] for element in page["elements"]], page["cursor"]
        assert sorted(found) == sorted(name for name in names if ":99" in name)
    client.rpush("found-list", "a")
    assert error_of(node, "found-list?match=a") == (400, "INVALID_PARAMETER")
