"""`GET /kv`: pages, cursors and streams."""

import base64
import json
from collections.abc import Callable
from typing import Any
from urllib.parse import quote

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from fastkv._core.log.command import prefix_end
from fastkv.api.http.keys.scan import Range, decode_cursor
from fastkv.config import Limits
from tests.api.http.harness import HttpApi, MakeApi, get, receive_all

NDJSON = {"Accept": "application/x-ndjson"}


def fill(api: HttpApi, count: int, value: bytes = b"v") -> list[str]:
    names = [f"k{number:05}" for number in range(count)]
    api.fill(names, value)
    return names


def lose_views_and_history(api: HttpApi) -> None:
    api.fill(["later"])
    api.node.pass_ticks(Limits().snapshot_ttl_s + 1)
    api.node.compact()


def test_a_page(make_api: MakeApi) -> None:
    api = make_api()
    api.request("PUT", "/kv/b", b"2")
    api.request("PUT", "/kv/a", b"1")
    api.request("PUT", "/kv/b", b"\xff")
    answer = api.request("GET", "/kv")
    assert answer.status == 200
    assert answer.json == {
        "items": [
            {"key": "a", "value": "1", "revision": 2, "version": 1},
            {"key": "b", "value_base64": "/w==", "revision": 3, "version": 2},
        ],
        "count": 2,
        "cursor": None,
        "revision": 3,
    }


KEYS = [b"a", b"a b+c", b"ab", b"a\xff\xff", b"b", b"\xff", b"\xff\x01"]


@pytest.mark.parametrize(
    ("query", "keys", "has_values"),
    [
        ("prefix=&start=&end=&limit=&reverse=&keys_only=&cursor=", KEYS, True),
        ("prefix=a", KEYS[:4], True),
        ("prefix=%FF", KEYS[5:], True),
        ("prefix=a%FF%FF", KEYS[3:4], True),
        ("start=ab&end=b", KEYS[2:4], True),
        ("prefix=a&start=ab&end=z", KEYS[2:4], True),
        ("prefix=ab&start=A&end=ac", KEYS[2:3], True),
        ("prefix=%FF&end=%FF%01", KEYS[5:6], True),
        ("prefix=a+b%2Bc", KEYS[1:2], True),
        ("limit=2&reverse=1&keys_only=1", KEYS[:4:-1], False),
        ("reverse&keys_only", KEYS[::-1], False),
        ("reverse=False&keys_only=True", KEYS, False),
        ("reverse=false&keys_only=0&consistency=lease&&", KEYS, True),
    ],
)
def test_parameters_select_the_items(api: HttpApi, query: str, keys: list[bytes], has_values: bool) -> None:
    api.fill(KEYS)
    items = api.request("GET", f"/kv?{query}").json["items"]
    assert [item["key"].encode() if "key" in item else base64.b64decode(item["key_base64"]) for item in items] == keys
    assert {"value" in item for item in items} == {has_values}


def test_a_stale_scan_needs_no_leader(leaderless: HttpApi) -> None:
    page = leaderless.request("GET", "/kv?consistency=stale").json
    assert page == {"items": [], "count": 0, "cursor": None, "revision": 0}


@pytest.mark.parametrize(
    "query",
    [
        "limit=0",
        "limit=-1",
        "limit=x",
        "limit=4294967296",
        "limit",
        "reverse=maybe",
        "keys_only=2",
        "consistency=eventual",
        "cursor=nonsense!",
        "cursor=AAAA",
        "cursor=AQAAAAAAAAEAAAAAAAAAag!",
        "cursor",
        "prefix",
        "foo=bar",
        "limit=1&limit=2",
        "prefix=%",
        "%ff=1",
    ],
)
@pytest.mark.parametrize("headers", [{}, NDJSON])
def test_a_bad_parameter(api: HttpApi, query: str, headers: dict[str, str]) -> None:
    answer = api.request("GET", f"/kv?{query}", headers=headers)
    assert (answer.status, answer.json["code"]) == (400, "INVALID_PARAMETER")


def walk(api: HttpApi, query: str, following: Callable[[str], str]) -> list[str]:
    """Every key, page by page; `following` makes the query of a cursor."""
    keys: list[str] = []
    while True:
        page = api.request("GET", f"/kv?{query}").json
        assert page["count"] == len(page["items"])
        keys += [item["key"] for item in page["items"]]
        if page["cursor"] is None:
            return keys
        query = following(page["cursor"])


@pytest.mark.parametrize("direction", ["", "&reverse=true"])
def test_pages_follow_each_other(api: HttpApi, direction: str) -> None:
    names = fill(api, 25)
    expected = names[::-1] if direction else names
    # The cursor is enough by itself, and what was asked may be repeated beside it.
    assert walk(api, f"prefix=k&limit=10{direction}", lambda cursor: f"limit=10&cursor={cursor}") == expected
    repeat = f"prefix=k&limit=10{direction}"
    assert walk(api, repeat, lambda cursor: f"{repeat}&cursor={cursor}") == expected


def test_pages_show_one_view(api: HttpApi) -> None:
    fill(api, 4)
    first = api.request("GET", "/kv?limit=2").json
    api.request("DELETE", "/kv/k00003")
    api.request("PUT", "/kv/k00002x", b"late")
    second = api.request("GET", f"/kv?cursor={first['cursor']}").json
    assert [item["key"] for item in second["items"]] == ["k00002", "k00003"]


@pytest.mark.parametrize(
    "changed",
    [
        "prefix=x",
        "start=k00001",
        "end=k00003",
        "prefix=k&end=k00003",
        "reverse=true",
        "keys_only=1",
        "consistency=stale",
    ],
)
def test_a_cursor_cannot_be_used_for_another_query(api: HttpApi, changed: str) -> None:
    fill(api, 4)
    cursor = api.request("GET", "/kv?prefix=k&limit=2").json["cursor"]
    answer = api.request("GET", f"/kv?{changed}&cursor={cursor}")
    assert (answer.status, answer.json["code"]) == (400, "INVALID_PARAMETER")


def test_a_cursor_whose_view_is_gone(api: HttpApi) -> None:
    fill(api, 4)
    cursor = api.request("GET", "/kv?limit=2").json["cursor"]
    assert quote(cursor, safe="") == cursor, "it goes into a URL as it is"
    lose_views_and_history(api)
    for headers in ({}, NDJSON):
        answer = api.request("GET", f"/kv?cursor={cursor}", headers=headers)
        assert (answer.status, answer.json["code"]) == (410, "CURSOR_EXPIRED")


@given(
    start=st.binary(max_size=20),
    end=st.binary(max_size=20),
    cursor=st.binary(min_size=1, max_size=40),
    flags=st.tuples(st.booleans(), st.booleans()),
    consistency=st.integers(0, 2),
)
def test_cursors_round_trip(
    start: bytes, end: bytes, cursor: bytes, flags: tuple[bool, bool], consistency: int
) -> None:
    asked = Range(start, end, *flags, consistency)
    assert decode_cursor(asked.encode_cursor(cursor).encode()) == (asked, cursor)


@given(text=st.one_of(st.binary(), st.binary().map(lambda data: data.hex().encode())))
def test_any_bytes_are_a_cursor_or_a_value_error(text: bytes) -> None:
    try:
        known, cursor = decode_cursor(text)
    except ValueError:
        return
    assert cursor
    assert known.encode_cursor(cursor).encode() == text


@example(prefix=b"a\xff\xff", key=b"b")
@example(prefix=b"\xff", key=b"\xff\xff")
@given(prefix=st.binary(max_size=4), key=st.binary(max_size=6))
def test_prefix_end(prefix: bytes, key: bytes) -> None:
    end = prefix_end(prefix)
    assert key.startswith(prefix) == (prefix <= key and (not end or key < end))


# -- streams ----------------------------------------------------------------------------------------------------------


def lines(content: bytes) -> list[Any]:
    assert not content or content.endswith(b"\n")
    return [json.loads(line) for line in content.splitlines()]


@pytest.mark.parametrize("count", [0, 1, 256, 257, 1500])
def test_a_stream_returns_every_key(api: HttpApi, count: int) -> None:
    names = fill(api, count)
    answer = api.request("GET", "/kv", headers=NDJSON)
    assert answer.status == 200
    assert answer.headers["Content-Type"] == "application/x-ndjson"
    assert [line["key"] for line in lines(answer.content)] == names
    assert api.request("GET", "/kv?limit=5000").json["count"] == min(count, Limits().scan_page_items)


def test_a_stream_takes_the_same_parameters(api: HttpApi) -> None:
    names = fill(api, 600)
    answer = api.request("GET", "/kv?limit=300&reverse=1&keys_only=1&start=k00100", headers=NDJSON)
    assert [line["key"] for line in lines(answer.content)] == names[:299:-1]
    assert set(lines(answer.content)[0]) == {"key", "revision", "version"}
    cursor = api.request("GET", "/kv?limit=590").json["cursor"]
    rest = api.request("GET", f"/kv?cursor={cursor}", headers=NDJSON)
    assert [line["key"] for line in lines(rest.content)] == names[590:]


def test_a_stream_keeps_its_place_in_a_pipeline(api: HttpApi) -> None:
    names = fill(api, 600)
    one = b"GET /kv HTTP/1.1\r\nHost: [::1]\r\nAccept: application/x-ndjson\r\n\r\n"
    received = api.raw(
        b"GET /livez HTTP/1.1\r\nHost: [::1]\r\n\r\n" + one + one + b"GET /livez HTTP/1.1\r\nHost: [::1]\r\n\r\n"
    )
    heads = [part for part in received.split(b"HTTP/1.1 ") if part]
    assert [b"chunked" in part for part in heads] == [False, True, True, False]
    for part in heads[1:3]:
        assert part.endswith(b"0\r\n\r\n")
        assert part.count(b'"key"') == len(names)


def test_a_stream_for_http_1_0_ends_with_the_connection(api: HttpApi) -> None:
    fill(api, 300)
    received = api.raw(
        b"GET /kv HTTP/1.0\r\nConnection: keep-alive\r\nAccept: application/x-ndjson\r\n\r\n", more=True
    )
    top, _, body = received.partition(b"\r\n\r\n")
    assert b"Connection: close" in top
    assert b"chunked" not in top
    assert len(lines(body)) == 300


def test_a_stream_that_breaks_has_no_proper_end(api: HttpApi) -> None:
    fill(api, 4000, b"v" * 4000)
    with api.connect() as connection:
        connection.sendall(get("/kv", "Accept: application/x-ndjson") + get("/livez"))
        api.until(lambda: any(one.state.name == "STALLED" for one in api.server.connections))
        lose_views_and_history(api)
        received = receive_all(connection)
    assert received.startswith(b"HTTP/1.1 200 OK\r\n")
    assert received.count(b"HTTP/1.1") == 1, "nothing follows on a connection that broke"
    assert not received.endswith(b"0\r\n\r\n")
    assert b'"code":"CURSOR_EXPIRED"' in received


def test_a_stream_waits_for_a_client_that_does_not_read(api: HttpApi) -> None:
    fill(api, 4000, b"v" * 4000)
    with api.connect() as connection:
        head = b"GET /kv HTTP/1.1\r\nHost: [::1]\r\nConnection: close\r\n"
        connection.sendall(head + b"Accept: application/x-ndjson\r\n\r\n")
        api.until(lambda: any(one.state.name == "STALLED" for one in api.server.connections))
        assert api.request("GET", "/kv").status == 200
        assert api.call(lambda: max(one.buffered_bytes for one in api.server.connections)) < 3 << 20
        received = receive_all(connection)
    assert received.endswith(b"0\r\n\r\n")
    assert received.count(b'"key"') == 4000
