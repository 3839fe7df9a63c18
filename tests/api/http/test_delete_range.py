"""`DELETE /kv?prefix=`: all of them or how many, and never a guess."""

from __future__ import annotations

import pytest

from fastkv._core.codes import Status
from tests.api.http.harness import HttpApi, Stored
from tests.api.http.node_harness import NodeApi


def fill(api: HttpApi, *keys: bytes) -> None:
    for key in keys:
        api.service.revision += 1
        api.service.data[key] = Stored(api.service.revision, api.service.revision, 1, b"v")


def test_every_key_with_the_prefix_is_deleted_over_many_pages(api: HttpApi) -> None:
    fill(api, b"a", *(b"tmp:%d" % number for number in range(600)), b"tmp;", b"z")
    answer = api.request("DELETE", "/kv?prefix=tmp%3A")
    assert (answer.status, answer.json) == (200, {"deleted": 600, "revision": 1203})
    assert list(api.service.data) == [b"a", b"tmp;", b"z"]
    assert api.request("DELETE", "/kv?prefix=tmp%3A").json == {"deleted": 0, "revision": 1203}


@pytest.mark.parametrize("target", ["/kv", "/kv?prefix=", "/kv?prefix", "/kv?prefix=a&limit=1"])
def test_a_request_that_could_delete_every_key_is_refused(api: HttpApi, target: str) -> None:
    fill(api, b"a")
    answer = api.request("DELETE", target)
    assert (answer.status, answer.json["code"]) == (400, "INVALID_PARAMETER")
    assert b"a" in api.service.data


@pytest.mark.parametrize("header", ["If-Match", "Idempotency-Key"])
def test_single_key_options_are_refused_and_not_ignored(api: HttpApi, header: str) -> None:
    fill(api, b"a")
    assert api.request("DELETE", "/kv?prefix=a", headers={header: '"1"'}).status == 400
    assert b"a" in api.service.data


@pytest.mark.parametrize(
    ("answers", "status", "code", "deleted"),
    [
        ([Status.NO_LEADER], 503, "NO_LEADER", None),
        ([None, Status.NO_LEADER, Status.NO_LEADER], 503, "NO_LEADER", None),
        ([None, None, Status.NO_LEADER], 504, "PARTLY_DONE", 1),
        ([None, Status.OUTCOME_UNKNOWN, Status.NO_LEADER], 504, "PARTLY_DONE", 0),
    ],
)
def test_not_done_and_partly_done_are_distinguished(
    api: HttpApi, answers: list[int | None], status: int, code: str, deleted: int | None
) -> None:
    """The first answer is that of the listing, the others are of the two keys; None stands for the true one."""
    fill(api, b"a1", b"a2")
    api.service.forced.extend(None if answer is None else (answer, 0, 0, b"") for answer in answers)
    answer = api.request("DELETE", "/kv?prefix=a")
    assert (answer.status, answer.json["code"], answer.json.get("deleted")) == (status, code, deleted)


def test_all_keys_are_deleted_at_one_revision(node: NodeApi) -> None:
    for key in ("all/1", "all/2", "all0"):
        before = node.request("PUT", f"/kv/{key}", b"v").json["revision"]
    once = {"Idempotency-Key": "all"}
    for _ in range(2):
        answer = node.request("DELETE", "/kv?prefix=all/", headers=once)
        assert (answer.status, answer.json) == (200, {"deleted": 2, "revision": before + 1})
    assert node.request("DELETE", "/kv?prefix=all/").json == {"deleted": 0, "revision": before + 1}
    assert node.request("GET", "/kv/all0").status == 200
    assert node.request("DELETE", "/kv?prefix=all0", headers=once).json["code"] == "IDEMPOTENCY_KEY_REUSED"


def test_too_many_keys_are_deleted_in_batches_and_this_is_reported(api: HttpApi) -> None:
    api.service.protocol_version = 3
    fill(api, b"a1", b"a2")
    refused = api.request("DELETE", "/kv?prefix=a", headers={"Idempotency-Key": "x"})
    assert (refused.status, refused.json["code"], len(api.service.data)) == (413, "TOO_MANY_KEYS", 2)
    assert api.request("DELETE", "/kv?prefix=a").json == {"deleted": 2, "revision": 4, "in_parts": True}
