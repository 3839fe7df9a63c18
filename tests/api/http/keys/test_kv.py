"""`/kv/{key}`: every answer that a write and a read can get."""

import base64
import json
from unittest import mock
from urllib.parse import quote

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from fastkv._core.codes import Status
from fastkv.api.http.responses import error_from_status
from tests.api.http.bodies import value_of
from tests.api.http.harness import HttpApi, MakeApi, put, read_response

JSON = {"Content-Type": "application/json"}


# -- what is stored ---------------------------------------------------------------------------------------------------


def test_a_key_is_created_replaced_read_and_deleted(make_api: MakeApi) -> None:
    api = make_api()
    first = api.request("PUT", "/kv/a", '{"value": "1"}', JSON)
    assert (first.status, first.headers["ETag"]) == (201, '"1"')
    assert first.json == {"key": "a", "value": "1", "message": "Key-value pair stored successfully", "revision": 1}
    second = api.request("PUT", "/kv/a", '{"value": "2"}', JSON)
    assert (second.status, second.json["revision"]) == (200, 2)
    read = api.request("GET", "/kv/a")
    assert (read.status, read.headers["ETag"]) == (200, '"2"')
    assert read.json == {"key": "a", "value": "2", "revision": 2, "version": 2}
    deleted = api.request("DELETE", "/kv/a")
    assert (deleted.status, deleted.json) == (200, {"key": "a", "message": "Key deleted successfully", "revision": 3})
    for method in ("GET", "DELETE"):
        missing = api.request(method, "/kv/a")
        assert (missing.status, missing.json) == (404, {"error": "Key not found", "code": "KEY_NOT_FOUND", "key": "a"})


# A list in @settings replaces the profile's list, so include that too.
SHARED_FIXTURE = [*settings().suppress_health_check, HealthCheck.function_scoped_fixture]


@settings(max_examples=50, suppress_health_check=SHARED_FIXTURE)
@given(key=st.binary(min_size=1, max_size=4096), every_byte=st.booleans(), lower=st.booleans())
def test_any_key_survives_percent_encoding(api: HttpApi, key: bytes, every_byte: bool, lower: bool) -> None:
    encoded = "".join(f"%{byte:02X}" for byte in key) if every_byte else quote(key, safe="/:")
    path = f"/kv/{encoded.lower() if lower and every_byte else encoded}"
    answer = api.request("PUT", path, b"v")
    assert answer.status in (200, 201)
    named = api.request("GET", path).json
    assert (named["key"].encode() if "key" in named else base64.b64decode(named["key_base64"])) == key


@settings(max_examples=50, suppress_health_check=SHARED_FIXTURE)
@given(value=st.one_of(st.binary(min_size=1, max_size=200), st.text(min_size=1).map(str.encode)))
def test_any_value_survives(api: HttpApi, value: bytes) -> None:
    stored = api.request("PUT", "/kv/k", value, {"Content-Type": "application/octet-stream"})
    assert value_of(stored.json) == value
    assert value_of(api.request("GET", "/kv/k").json) == value
    raw = api.request("GET", "/kv/k", headers={"Accept": "application/octet-stream"})
    assert raw.content == value


@pytest.mark.parametrize(
    ("path", "key"),
    [
        ("/kv/a/b:c", b"a/b:c"),
        ("/kv//", b"/"),
        ("/kv/../x", b"../x"),
        ("/kv/a+b", b"a+b"),
        ("/kv/%2e%2E", b".."),
        ("/kv/%00", b"\0"),
        ("/kv/a%25", b"a%"),
        ("/kv/a?", b"a"),
        ("/kv/a%3Fb", b"a?b"),
        ("http://localhost/kv/a", b"a"),
        ("HTTPS://example.org/kv/a?consistency=lease", b"a"),
    ],
)
def test_the_key_is_the_rest_of_the_path(api: HttpApi, path: str, key: bytes) -> None:
    api.fill([key])
    assert api.request("GET", path).status == 200


# -- what is refused --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("path", "body", "headers", "status", "code"),
    [
        ("/kv/a", b"", {}, 400, "EMPTY_BODY"),
        ("/kv/a", b"", JSON, 400, "EMPTY_BODY"),
        ("/kv/a", b"{nonsense", JSON, 400, "INVALID_JSON"),
        ("/kv/a", b'{"value": "\xff"}', JSON, 400, "INVALID_JSON"),
        ("/kv/a", b'{"value": "\\ud800"}', JSON, 400, "INVALID_JSON"),
        ("/kv/a", b"[" * 5000, JSON, 400, "INVALID_JSON"),
        ("/kv/a", b"{}", JSON, 400, "VALUE_REQUIRED"),
        ("/kv/a", b"[]", JSON, 400, "VALUE_REQUIRED"),
        ("/kv/a", b'"text"', JSON, 400, "VALUE_REQUIRED"),
        ("/kv/a", b'{"value": 1}', JSON, 400, "VALUE_REQUIRED"),
        ("/kv/a", b'{"value": null}', JSON, 400, "VALUE_REQUIRED"),
        ("/kv/a", b'{"value_base64": 1}', JSON, 400, "VALUE_REQUIRED"),
        ("/kv/a", b'{"value": "x", "value_base64": "eA=="}', JSON, 400, "VALUE_REQUIRED"),
        ("/kv/a", b'{"value": "x", "ttl": 5}', JSON, 400, "INVALID_PARAMETER"),
        ("/kv/a", b'{"value_base64": "eA"}', JSON, 400, "INVALID_PARAMETER"),
        ("/kv/a", b'{"value_base64": "e A=="}', JSON, 400, "INVALID_PARAMETER"),
        ("/kv/a", '{"value_base64": "é"}'.encode(), JSON, 400, "INVALID_PARAMETER"),
        ("/kv/a", b"{}", {"Content-Type": "application/json; charset=latin-1"}, 415, "UNSUPPORTED_MEDIA_TYPE"),
        ("/kv/a", b"x", {"Content-Encoding": "gzip"}, 415, "UNSUPPORTED_MEDIA_TYPE"),
        ("/kv/a", b"--x--", {"Content-Type": "multipart/form-data; boundary=x"}, 415, "UNSUPPORTED_MEDIA_TYPE"),
        ("/kv/", b"x", {}, 400, "INVALID_KEY"),
        ("/kv/%", b"x", {}, 400, "INVALID_KEY"),
        ("/kv/%4", b"x", {}, 400, "INVALID_KEY"),
        ("/kv/%zz", b"x", {}, 400, "INVALID_KEY"),
        ("/kv/%+1", b"x", {}, 400, "INVALID_KEY"),
        ("/kv/a%c3%", b"x", {}, 400, "INVALID_KEY"),
        ("/kv/" + "k" * 65_001, b"x", {}, 413, "KEY_TOO_LARGE"),
        ("/kv/" + "%6b" * 65_001, b"x", {}, 413, "KEY_TOO_LARGE"),
        ("/kv/a?ttl=soon", b"x", {}, 400, "INVALID_PARAMETER"),
        ("/kv/a?ttl=30s", b"x", {}, 400, "INVALID_PARAMETER"),
        ("/kv/a?ttl=-1", b"x", {}, 400, "INVALID_PARAMETER"),
        ("/kv/a?ttl=0", b"x", {}, 400, "INVALID_TTL"),
        ("/kv/a?ttl=3162240001", b"x", {}, 400, "INVALID_TTL"),
        ("/kv/a?ttl=5&lease=7", b"x", {}, 400, "INVALID_PARAMETER"),
        ("/kv/a?lease=0", b"x", {}, 400, "INVALID_PARAMETER"),
        ("/kv/a", b"x", {"Idempotency-Key": ""}, 400, "INVALID_PARAMETER"),
        ("/kv/a", b"x", {"Idempotency-Key": "two words"}, 400, "INVALID_PARAMETER"),
        ("/kv/a", b"x", {"Idempotency-Key": "ké"}, 400, "INVALID_PARAMETER"),
        ("/kv/a", b"x", {"Idempotency-Key": "k" * 257}, 400, "INVALID_PARAMETER"),
        ("/kv/a?consistency=stale", b"x", {}, 400, "INVALID_PARAMETER"),
        ("/kv/a?if_revison=1", b"x", {}, 400, "INVALID_PARAMETER"),
        ("/kv/a?if_revision=-1", b"x", {}, 400, "INVALID_PARAMETER"),
        ("/kv/a?if_revision=1.0", b"x", {}, 400, "INVALID_PARAMETER"),
        ("/kv/a?if_revision=%C2%B2", b"x", {}, 400, "INVALID_PARAMETER"),
        ("/kv/a?if_revision=18446744073709551616", b"x", {}, 400, "INVALID_PARAMETER"),
        ("/kv/a?if_revision", b"x", {}, 400, "INVALID_PARAMETER"),
        ("/kv/a?if_revision=1&if_revision=1", b"x", {}, 400, "INVALID_PARAMETER"),
        ("/kv/a?if_revision=%1", b"x", {}, 400, "INVALID_PARAMETER"),
        ("/kv/a?if_revision=1", b"x", {"If-None-Match": "*"}, 400, "INVALID_PARAMETER"),
        ("/kv/a", b"x", {"If-Match": '"1"', "If-None-Match": "*"}, 400, "INVALID_PARAMETER"),
        ("/kv/a", b"x", {"If-Match": "*"}, 400, "INVALID_PARAMETER"),
        ("/kv/a", b"x", {"If-Match": 'W/"1"'}, 400, "INVALID_PARAMETER"),
        ("/kv/a", b"x", {"If-Match": '"1", "2"'}, 400, "INVALID_PARAMETER"),
        ("/kv/a", b"x", {"If-Match": '"0"'}, 400, "INVALID_PARAMETER"),
        ("/kv/a", b"x", {"If-None-Match": '"1"'}, 400, "INVALID_PARAMETER"),
    ],
)
def test_a_bad_put_is_refused(
    api: HttpApi, path: str, body: bytes, headers: dict[str, str], status: int, code: str
) -> None:
    answer = api.request("PUT", path, body, headers)
    assert (answer.status, answer.json["code"]) == (status, code)
    assert answer.json["error"]
    assert api.is_unchanged


@pytest.mark.parametrize(
    "query", ["consistency=maybe", "consistency", "if_revision=1", "x=1", "consistency=stale&consistency=stale"]
)
def test_a_bad_parameter_of_a_read(api: HttpApi, query: str) -> None:
    answer = api.request("GET", f"/kv/a?{query}")
    assert (answer.status, answer.json["code"]) == (400, "INVALID_PARAMETER")


def test_an_error_names_what_is_allowed_and_little_of_what_was_sent(api: HttpApi) -> None:
    message = api.request("PUT", f"/kv/a?{'x' * 5000}=1", b"v").json["error"]
    assert "if_revision" in message
    assert len(message) < 200
    assert "allowed: consistency" in api.request("GET", "/kv/a?limit=1").json["error"]


@pytest.mark.parametrize(
    ("status", "expected", "code", "retry"),
    [
        (Status.NO_LEADER, 503, "NO_LEADER", True),
        (Status.SHUTTING_DOWN, 503, "NO_LEADER", True),
        (Status.OVERLOADED, 429, "OVERLOADED", True),
        (Status.TIMEOUT, 503, "TIMEOUT", True),
        (Status.NO_SPACE, 507, "NO_SPACE", False),
        (Status.OUTCOME_UNKNOWN, 504, "OUTCOME_UNKNOWN", False),
        (Status.CURSOR_EXPIRED, 410, "CURSOR_EXPIRED", False),
        (Status.INVALID_KEY, 400, "INVALID_KEY", False),
        (Status.KEY_TOO_LARGE, 413, "KEY_TOO_LARGE", False),
        (Status.VALUE_TOO_LARGE, 413, "VALUE_TOO_LARGE", False),
        (Status.INVALID_REQUEST, 400, "INVALID_REQUEST", False),
        (Status.UNSUPPORTED, 501, "UNSUPPORTED", False),
        (Status.UNAUTHENTICATED, 401, "UNAUTHENTICATED", False),
        (999, 500, "PROTOCOL_ERROR", False),
    ],
)
def test_each_status_has_its_response(status: int, expected: int, code: str, retry: bool) -> None:
    error = error_from_status(status, b"said by the node")
    assert (error.status, error.code, error.message) == (expected, code, "said by the node")
    assert error.headers == (b"Retry-After: 1\r\n" if retry else b"")
    assert error_from_status(status, b"").message


def test_a_write_that_times_out_has_an_unknown_outcome(api: HttpApi) -> None:
    with api.connect() as connection, api.in_flight(connection, put("/kv/a", b"v")):
        api.node.pass_ticks(61)
        top, body = read_response(connection)
    assert (top.split()[1], json.loads(body)["code"], b"Retry-After" in top) == (b"504", "OUTCOME_UNKNOWN", False)
    api.until(lambda: not api.is_unchanged)


# -- conditions -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("query", "header", "holds"),
    [
        ("?if_revision=0", "X: y", False),
        ("?if_revision=18446744073709551615", "X: y", False),
        ("?if_revision={}", "X: y", True),
        ("", "If-None-Match: *", False),
        ("", 'If-Match: "{}"', True),
        ("", "If-Match: {}", True),
        ("", "If-Match: {}0", False),
        ("", 'if-match:  "{}0" ', False),
    ],
)
@pytest.mark.parametrize("method", ["PUT", "DELETE"])
def test_a_conditional_write(api: HttpApi, method: str, query: str, header: str, holds: bool) -> None:
    revision = api.request("PUT", "/kv/a", b"1", {"If-None-Match": "*"}).json["revision"]
    name, value = header.format(revision).split(":")
    assert api.request(method, "/kv/a" + query.format(revision), b"2", {name: value}).status == (200 if holds else 412)


@pytest.mark.parametrize("method", ["PUT", "DELETE"])
def test_a_condition_that_fails(make_api: MakeApi, method: str) -> None:
    api = make_api()
    api.request("PUT", "/kv/a", b"1")
    answer = api.request(method, "/kv/a?if_revision=9", b"2" if method == "PUT" else None)
    assert answer.status == 412
    assert answer.json == {
        "error": "the key is at revision 1; nothing was changed",
        "code": "PRECONDITION_FAILED",
        "key": "a",
        "revision": 1,
    }
    assert answer.headers["ETag"] == '"1"'
    missing = api.request(method, "/kv/b?if_revision=9", b"2" if method == "PUT" else None)
    assert (missing.status, missing.json["revision"]) == (412, 0)
    assert "ETag" not in missing.headers


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"If-None-Match": '"{}"'}, 304),
        ({"If-None-Match": 'W/"{}"'}, 304),
        ({"If-None-Match": '"9999999", "{}"'}, 304),
        ({"If-None-Match": "*"}, 304),
        ({"If-None-Match": '"{}1"'}, 200),
        ({"If-None-Match": '"9999999"'}, 200),
        ({"If-Match": '"{}"'}, 200),
        ({"If-Match": "*"}, 200),
        ({"If-Match": '"9999999"'}, 412),
    ],
)
def test_a_conditional_get(api: HttpApi, headers: dict[str, str], status: int) -> None:
    revision = api.request("PUT", "/kv/a", b"v").json["revision"]
    answer = api.request("GET", "/kv/a", headers={name: value.format(revision) for name, value in headers.items()})
    assert answer.status == status
    assert answer.headers["ETag"] == f'"{revision}"'
    if status == 304:
        assert answer.content == b""


# -- how a read is asked ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("query", "consistency"),
    [
        ("", 0),
        ("?consistency=", 0),
        ("?consistency=linearizable", 0),
        ("?consistency=lease", 1),
        ("?consistency=Lease", 1),
        ("?consistency=stale", 2),
    ],
)
def test_consistency_reaches_the_node(api: HttpApi, query: str, consistency: int) -> None:
    with api.spy("read") as read:
        assert api.request("GET", f"/kv/a{query}").status == 404
    assert read.call_args.args[1:3] == (b"a", consistency)


def test_a_stale_read_reports_its_staleness(api: HttpApi) -> None:
    api.request("PUT", "/kv/a", b"v")
    answer = api.request("GET", "/kv/a?consistency=stale")
    staleness = {"applied_index": api.service.applied_index, "age_ms": answer.json["age_ms"]}
    assert answer.json == {"key": "a", "value": "v", "revision": api.base + 1, "version": 1, **staleness}
    raw = api.request("GET", "/kv/a?consistency=stale", headers={"Accept": "application/octet-stream"})
    assert raw.content == b"v"
    missing = api.request("GET", "/kv/b?consistency=stale")
    assert missing.status == 404
    assert missing.json.items() >= staleness.items()
    for one in (answer, raw, missing):
        assert one.headers["X-Fastkv-Applied-Index"] == str(staleness["applied_index"])
        assert one.headers["X-Fastkv-Age-Ms"] == str(staleness["age_ms"])


@pytest.mark.parametrize(
    ("accept", "raw"),
    [
        ("application/octet-stream", True),
        ("Application/Octet-Stream; q=1", True),
        ("application/octet-stream, application/json", False),
        ("application/json", False),
        ("*/*", False),
        ("text/html", False),
    ],
)
def test_raw_bytes_on_request(api: HttpApi, accept: str, raw: bool) -> None:
    api.request("PUT", "/kv/a", b"<script>")
    answer = api.request("GET", "/kv/a", headers={"Accept": accept})
    if raw:
        assert answer.content == b"<script>"
        assert answer.headers["Content-Type"] == "application/octet-stream"
        assert answer.headers["X-Content-Type-Options"] == "nosniff"
        assert answer.headers["X-Fastkv-Version"] == "1"
        assert answer.headers["ETag"] == f'"{api.base + 1}"'
    else:
        assert answer.json["value"] == "<script>"


@pytest.mark.parametrize(
    ("path", "headers", "status"),
    [
        ("/kv/a", {}, 200),
        ("/kv/a", {"Accept": "application/octet-stream"}, 200),
        ("/kv/a?consistency=stale", {}, 200),
        ("/kv/a", {"If-None-Match": "*"}, 304),
        ("/kv/b", {}, 404),
        ("/kv", {}, 200),
        ("/kv", {"Accept": "application/x-ndjson"}, 200),
    ],
)
def test_caches_distinguish_content_types_and_revalidate(
    api: HttpApi, path: str, headers: dict[str, str], status: int
) -> None:
    api.request("PUT", "/kv/a", b"v")
    answer = api.request("GET", path, headers=headers)
    assert (answer.status, answer.headers["Vary"], answer.headers["Cache-Control"]) == (status, "Accept", "no-cache")


def test_head_is_get_without_the_body(api: HttpApi) -> None:
    api.request("PUT", "/kv/a", b"v")
    whole, top = api.request("GET", "/kv/a"), api.request("HEAD", "/kv/a")
    assert top.status == 200
    assert top.content == b""
    for name in ("Content-Length", "Content-Type", "ETag"):
        assert top.headers[name] == whole.headers[name]
    assert api.request("HEAD", "/kv/b").status == 404


# -- faults of our own ------------------------------------------------------------------------------------------------


def test_an_exception_in_a_read_is_a_500_and_the_server_continues(
    api: HttpApi, caplog: pytest.LogCaptureFixture
) -> None:
    with mock.patch.object(api.service.encoded, "read", side_effect=ZeroDivisionError("boom")):
        answer = api.request("GET", "/kv/a")
    assert (answer.status, answer.json["code"]) == (500, "INTERNAL_ERROR")
    assert "boom" not in answer.json["error"]
    assert "boom" in caplog.text
    assert api.request("GET", "/kv/a").status == 404


def test_an_exception_in_a_write_is_never_reported_as_not_done(api: HttpApi) -> None:
    def break_the_response(caller, opcode, key, value, deliver, **options) -> None:
        deliver(Status.OK, 0, 2**70, b"")       # JSON has no such number

    for bug in (break_the_response, ZeroDivisionError("boom")):
        with mock.patch.object(api.service.encoded, "write", side_effect=bug):
            assert api.raw(put("/kv/a", b"v"), more=True) == b""
    assert api.request("PUT", "/kv/a", b"v").status == 201


def test_prev_returns_the_previous_value(api: HttpApi) -> None:
    assert api.request("PUT", "/kv/k?prev=true", b"1").json["prev"] is None
    answer = api.request("PUT", "/kv/k?prev=true", b"2")
    assert (answer.status, answer.json["prev"]) == (200, {"value": "1", "revision": api.base + 1, "version": 1})
    assert "prev" not in api.request("PUT", "/kv/k", b"3").json
    answer = api.request("DELETE", "/kv/k?prev=true")
    assert (answer.status, answer.json["prev"]) == (200, {"value": "3", "revision": api.base + 3, "version": 3})
    assert api.request("DELETE", "/kv/k?prev=true").status == 404


def test_a_previous_value_that_is_no_longer_available(api: HttpApi) -> None:
    api.fill(["k"], b"v" * 100_000)
    first, retry = (api.request("PUT", "/kv/k?prev=true", b"1", {"Idempotency-Key": "lost"}) for _ in range(2))
    assert (retry.status, retry.json["code"], retry.json["revision"]) == (410, "ANSWER_LOST", first.json["revision"])
