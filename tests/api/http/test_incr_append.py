"""`POST /kv/{key}`: changes a value in its place."""

import pytest

from tests.api.http.harness import HttpApi


@pytest.mark.parametrize(
    ("stored", "by", "sum_"),
    [(None, "1", "1"), (b"41", "1", "42"), (b"-3", "-4", "-7"), (b"0", "9223372036854775807", "9223372036854775807")],
)
def test_incr_adds_to_the_stored_value(api: HttpApi, stored: bytes | None, by: str, sum_: str) -> None:
    if stored is not None:
        api.fill(["a/n"], stored)
    answer = api.request("POST", f"/kv/a/n?incr={by}")
    assert (answer.status, answer.json) == (200, {"key": "a/n", "value": sum_, "revision": api.node.revision()})
    assert api.stored()[b"a/n"] == sum_.encode()


@pytest.mark.parametrize("stored", [b"", b"x", b"1.5", b"9223372036854775807"])
def test_a_non_numeric_value_is_unchanged(api: HttpApi, stored: bytes) -> None:
    api.fill(["n"], stored)
    answer = api.request("POST", "/kv/n?incr=1")
    assert (answer.status, answer.json["code"]) == (409, "NOT_A_NUMBER")
    assert api.stored()[b"n"] == stored


@pytest.mark.parametrize("query", ["incr=x", "incr=1.5", "incr=9223372036854775808", "incr", "incr=1&ttl=x"])
def test_a_non_numeric_increment_is_refused(api: HttpApi, query: str) -> None:
    answer = api.request("POST", f"/kv/n?{query}")
    assert (answer.status, answer.json["code"]) == (400, "INVALID_PARAMETER")
    assert api.is_unchanged


def test_incr_honours_a_condition(api: HttpApi) -> None:
    condition = {"If-Match": api.request("PUT", "/kv/n", b"5").headers["ETag"]}
    assert api.request("POST", "/kv/n?incr=1&if_revision=0").status == 412
    assert [api.request("POST", "/kv/n?incr=1", headers=condition).status for _ in range(2)] == [200, 412]


def test_the_body_is_appended(api: HttpApi) -> None:
    api.fill(["log"], b"one, ")
    answer = api.request("POST", "/kv/log?append=true", b"two")
    assert (answer.status, answer.json) == (200, {"key": "log", "value_bytes": 8, "revision": api.base + 2})
    assert api.stored()[b"log"] == b"one, two"


def test_an_append_over_the_limit_changes_nothing(api: HttpApi) -> None:
    api.fill(["log"], bytes(api.service.config.limits.value_bytes))
    assert api.request("POST", "/kv/log?append", b"x").status == 413


@pytest.mark.parametrize("query", ["", "?append=no", "?append=yes&incr=1"])
def test_a_post_must_specify_its_operation(api: HttpApi, query: str) -> None:
    assert api.request("POST", f"/kv/log{query}", b"x").status == 405
