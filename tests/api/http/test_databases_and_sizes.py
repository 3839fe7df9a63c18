"""Databases, typed records, and the longest keys and values over HTTP."""

import json
import random
from base64 import b64encode
from typing import Any

import pytest
import redis

from fastkv._core.codes import MAX_KEY_BYTES, KeyType
from fastkv.service.requests.results import TYPE_NAMES
from tests.api.http.bodies import value_of
from tests.api.http.harness import HttpApi, MakeApi, get, receive_all, split_responses

JSON = {"Content-Type": "application/json"}
RAW = {"Accept": "application/octet-stream"}
VALUE_BYTES = 4 << 20


def encoded(key: bytes) -> str:
    return "".join(f"%{byte:02X}" for byte in key)


def keys_of(page: dict[str, Any]) -> list[bytes]:
    return [item["key"].encode() for item in page["items"]]


def test_each_route_uses_the_selected_database(api: HttpApi) -> None:
    lease = api.request("POST", "/lease", '{"ttl": 600}').json["lease"]
    api.request("PUT", "/kv/d/a", "zero")
    stored = api.request("PUT", f"/kv/d/a?db=15&lease={lease}", "1")
    assert stored.status == 201
    assert api.request("POST", "/kv/d/a?db=15&incr=-3").json["value"] == "-2"
    assert api.request("POST", "/kv/d/a?db=15&append=true", "0").json["value_bytes"] == 3
    for query in ("", "&consistency=stale", "&after=0"):
        assert api.request("GET", f"/kv/d/a?db=15{query}").json["value"] == "-20"
    assert api.request("GET", f"/kv/d/a?db=15&revision={stored.json['revision']}").json["value"] == "1"
    assert api.request("GET", f"/lease/{lease}?db=15").json["keys"] == [{"key": "d/a"}]
    assert api.request("GET", f"/lease/{lease}").json["keys"] == []
    steps = [{"put": {"key": "d/b", "value": "b"}}, {"txn": {"then": [{"scan": "d/"}]}}]
    txn = api.request("POST", "/txn?db=15", json.dumps({"if": [{"key": "d/a", "value": "-20"}], "then": steps})).json
    assert keys_of(txn["results"][1]["results"][0]) == [b"d/a", b"d/b"]
    assert api.request("DELETE", "/kv/d/a?db=15&prev").json["prev"]["value"] == "-20"
    assert api.request("DELETE", "/kv?prefix=d/&db=15").json["deleted"] == 1
    assert [item["value"] for item in api.request("GET", "/kv?prefix=d/").json["items"]] == ["zero"]


def test_a_cursor_keeps_its_database(api: HttpApi) -> None:
    for path in ("/kv/c/1?db=3", "/kv/c/2?db=3", "/kv/c/3"):
        api.request("PUT", path, "v")
    cursor = api.request("GET", "/kv?prefix=c/&db=3&limit=1").json["cursor"]
    assert api.request("GET", f"/kv?cursor={cursor}&db=0").json["code"] == "INVALID_PARAMETER"
    assert keys_of(api.request("GET", f"/kv?cursor={cursor}").json) == [b"c/2"]


def test_a_paged_delete_stays_in_its_database(make_api: MakeApi) -> None:
    api = make_api()
    for path in ("/kv/p/1", *(f"/kv/p/{number}?db=4" for number in range(20))):
        api.request("PUT", path, "v")
    api.limit_request_memory(2000)
    assert api.request("DELETE", "/kv?prefix=p/&db=4").json == {"deleted": 20, "revision": 41, "in_parts": True}
    assert keys_of(api.request("GET", "/kv?prefix=p/").json) == [b"p/1"]


def test_a_watch_sees_only_its_database(api: HttpApi) -> None:
    key = b"w" * MAX_KEY_BYTES
    first = api.request("PUT", f"/kv/{encoded(key)}", "zero").json["revision"]
    api.request("PUT", f"/kv/{encoded(key)}?db=2", "two")
    with api.connect() as connection, connection.makefile("rb") as lines:
        connection.sendall(get(f"/watch?db=2&from={first}&key={encoded(key)}", "Accept: application/x-ndjson"))
        change = json.loads(next(line for line in lines if b'"kind"' in line))
    assert (change["key"], change["value"]) == (key.decode(), "two")


def test_an_idempotency_key_is_not_reused_across_databases(api: HttpApi) -> None:
    headers = {"Idempotency-Key": "databases"}
    assert [api.request("PUT", f"/kv/i?db={db}", "v", headers).status for db in (1, 1, 2)] == [201, 201, 422]


@pytest.mark.parametrize("db", ["16", "255", "-1", "one", ""])
def test_an_invalid_database_is_rejected(api: HttpApi, db: str) -> None:
    routes = (
        "GET /kv/a?", "GET /kv/a?after=0&", "PUT /kv/a?", "DELETE /kv/a?", "POST /kv/a?incr=1&", "GET /kv?",
        "DELETE /kv?prefix=a&", "GET /watch?", "POST /txn?", "GET /lease/1?",
    )  # fmt: skip
    for method, path in map(str.split, routes):
        answer = api.request(method, f"{path}db={db}", "{}")
        assert (answer.status, answer.json["code"]) == (400, "INVALID_DATABASE"), path
        assert "from 0 to 15" in answer.json["error"]


def test_a_typed_record_shows_its_type_and_no_value(api: HttpApi) -> None:
    assert len(TYPE_NAMES) == len(KeyType)
    with redis.Redis("127.0.0.1", api.node.raft_port) as client:
        client.hset("h", "field", "value")
    expected = {"key": "h", "type": "hash", "revision": api.base + 1, "version": 1}
    assert api.request("GET", "/kv/h").json == expected
    assert api.request("GET", "/kv?keys_only").json["items"] == [expected]
    for answer in (api.request("GET", "/kv/h", headers=RAW), api.request("POST", "/kv/h?incr=1")):
        assert (answer.status, answer.json["code"]) == (409, "WRONG_TYPE")


@pytest.mark.parametrize("reverse", [False, True])
def test_long_keys_with_a_shared_start_are_scanned_in_byte_order(api: HttpApi, reverse: bool) -> None:
    chosen = random.Random(1)
    tails = [bytes(chosen.choices(b"\0ab\x7f", k=chosen.choice([1, 3, 40, MAX_KEY_BYTES - 600]))) for _ in range(100)]
    keys = list(dict.fromkeys(b"o" * 600 + tail for tail in [b"", *tails]))
    puts = [{"put": {"key": key.decode(), "value": "v"}} for key in keys]
    assert api.request("POST", "/txn?db=5", json.dumps({"then": puts})).status == 200
    page = api.request("GET", f"/kv?db=5&prefix={'o' * 600}&limit=7&reverse={reverse}").json
    found = keys_of(page)
    while page["cursor"]:
        page = api.request("GET", f"/kv?limit=7&cursor={page['cursor']}").json
        found += keys_of(page)
    assert found == sorted(keys, reverse=reverse)


def test_the_longest_bounds_and_a_cursor_fit_into_one_url(api: HttpApi) -> None:
    prefix = b"u" * (MAX_KEY_BYTES - 1)
    for last in b"abc":
        assert api.request("PUT", f"/kv/{encoded(prefix + bytes([last]))}", "v").status == 201
    url = f"/kv?limit=1&prefix={encoded(prefix)}&start={encoded(prefix + b'a')}&end={encoded(prefix + b'c')}"
    cursor = api.request("GET", url).json["cursor"]
    page = api.request("GET", f"{url}&cursor={cursor}", headers={"Cookie": "c" * 8000}).json
    assert keys_of(page) == [prefix + b"b"]


@pytest.mark.integration
def test_the_largest_value_is_stored_in_every_form(api: HttpApi) -> None:
    binary, text = random.Random(2).randbytes(VALUE_BYTES), "é" * (VALUE_BYTES // 2)
    in_base64 = {"value_base64": b64encode(binary).decode()}
    for method, path, body, headers, expected in (
        ("PUT", "/kv/big", binary, {}, binary),
        ("PUT", "/kv/big", json.dumps({"value": text}), JSON, text.encode()),
        ("PUT", "/kv/big", json.dumps(in_base64), JSON, binary),
        ("POST", "/txn", json.dumps({"then": [{"put": {"key": "big", "value": text}}]}), JSON, text.encode()),
        ("POST", "/txn", json.dumps({"then": [{"put": {"key": "big", "prev": True, **in_base64}}]}), JSON, binary),
    ):
        assert api.request(method, path, body, headers).status in (200, 201)
        assert api.request("GET", "/kv/big", headers=RAW).content == expected
    for too_large in ({"value": text + "v"}, {"value_base64": b64encode(binary + b"v").decode()}):
        assert api.request("PUT", "/kv/big", json.dumps(too_large), JSON).json["code"] == "VALUE_TOO_LARGE"
        document = json.dumps({"then": [{"put": {"key": "big", **too_large}}]})
        assert api.request("POST", "/txn", document).json["code"] == "VALUE_TOO_LARGE"


def test_a_larger_raw_value_is_rejected_before_its_body_is_sent(api: HttpApi) -> None:
    with api.connect() as connection:
        connection.sendall(b"PUT /kv/a HTTP/1.1\r\nHost: [::1]\r\nContent-Length: %d\r\n\r\n" % (VALUE_BYTES + 1))
        ((status, body),) = split_responses(receive_all(connection))
    assert status == 413
    assert b"limits.value_bytes" in body


@pytest.mark.parametrize(
    ("last", "extra_bytes", "field"),
    [(b"\0", 0, "value"), (b"\0", 1, "value_base64"), (b"\x1f", 1, "value_base64"), (b"\t\r\n", 1, "value")],
)
@pytest.mark.integration
def test_a_value_above_16_mib_is_not_repeated_and_its_control_characters_are_not_escaped(
    make_api: MakeApi, last: bytes, extra_bytes: int, field: str
) -> None:
    api, value = make_api(limits={}), last.rjust((16 << 20) + extra_bytes, b"a")
    stored = api.request("PUT", "/kv/large", value).json
    assert set(stored) - {"key", "message", "revision"} == (set() if extra_bytes else {"value"})
    found = api.request("GET", "/kv/large").json
    assert (field in found, value_of(found) == value) == (True, True)
