"""`DELETE /kv?prefix=`: all of them or how many, and never a guess."""

from unittest import mock

import pytest

from fastkv._core.codes import Opcode, Status
from tests.api.http.harness import HttpApi, MakeApi


def test_too_many_keys_are_deleted_page_by_page_and_this_is_reported(make_api: MakeApi) -> None:
    api = make_api()
    api.fill(["a", *(f"tmp:{number}" for number in range(600)), "tmp;", "z"])
    api.limit_request_memory(20_000)
    refused = api.request("DELETE", "/kv?prefix=tmp%3A", headers={"Idempotency-Key": "x"})
    assert (refused.status, refused.json["code"]) == (413, "TOO_MANY_KEYS")
    answer = api.request("DELETE", "/kv?prefix=tmp%3A")
    assert (answer.status, answer.json) == (200, {"deleted": 600, "revision": 1203, "in_parts": True})
    assert list(api.stored()) == [b"a", b"tmp;", b"z"]
    assert api.request("DELETE", "/kv?prefix=tmp%3A").json == {"deleted": 0, "revision": 1203}


@pytest.mark.parametrize("target", ["/kv", "/kv?prefix=", "/kv?prefix", "/kv?prefix=a&limit=1"])
def test_a_request_that_could_delete_every_key_is_refused(api: HttpApi, target: str) -> None:
    api.fill(["a"])
    answer = api.request("DELETE", target)
    assert (answer.status, answer.json["code"]) == (400, "INVALID_PARAMETER")
    assert b"a" in api.stored()


@pytest.mark.parametrize("header", ["If-Match", "If-None-Match"])
def test_single_key_options_are_refused_and_not_ignored(api: HttpApi, header: str) -> None:
    api.fill(["a"])
    assert api.request("DELETE", "/kv?prefix=a", headers={header: '"1"'}).status == 400
    assert b"a" in api.stored()


@pytest.mark.parametrize(
    ("failures", "expected"),
    [
        ({b"a1": Status.NO_LEADER, b"a2": Status.NO_LEADER}, (503, "NO_LEADER", None)),
        ({b"a2": Status.NO_LEADER}, (504, "PARTLY_DONE", 1)),
        ({b"a1": Status.OUTCOME_UNKNOWN, b"a2": Status.NO_LEADER}, (504, "PARTLY_DONE", 0)),
    ],
)
def test_not_done_and_partly_done_are_distinguished(make_api: MakeApi, failures: dict, expected: tuple) -> None:
    def fail_some(caller, opcode, key, value, deliver, **options):
        if opcode == Opcode.DELETE_RANGE:
            return deliver(Status.TOO_MANY_KEYS, 0, 0, b"")
        return deliver(failures[key], 0, 0, b"") if key in failures else mock.DEFAULT

    api = make_api()
    api.fill(["a1", "a2"])
    with api.spy("write") as write:
        write.side_effect = fail_some
        answer = api.request("DELETE", "/kv?prefix=a")
    assert (answer.status, answer.json["code"], answer.json.get("deleted")) == expected


def test_all_keys_are_deleted_at_one_revision(api: HttpApi) -> None:
    for key in ("all/1", "all/2", "all0"):
        before = api.request("PUT", f"/kv/{key}", b"v").json["revision"]
    once = {"Idempotency-Key": "all"}
    for _ in range(2):
        answer = api.request("DELETE", "/kv?prefix=all/", headers=once)
        assert (answer.status, answer.json) == (200, {"deleted": 2, "revision": before + 1})
    assert api.request("DELETE", "/kv?prefix=all/").json == {"deleted": 0, "revision": before + 1}
    assert api.request("GET", "/kv/all0").status == 200
    assert api.request("DELETE", "/kv?prefix=all0", headers=once).json["code"] == "IDEMPOTENCY_KEY_REUSED"
