"""Keys that end: `ttl=` and `lease=`, and what is said of them afterwards."""

from __future__ import annotations

import pytest

from tests.api.http.node_harness import NodeApi


def test_a_key_lives_for_its_ttl(node: NodeApi) -> None:
    assert node.request("PUT", "/kv/t/1?ttl=30", b"v").status == 201
    assert node.request("PUT", "/kv/t/2?ttl=0.5", b"v").status == 201
    node.pass_time(0.25)
    assert node.request("GET", "/kv/t/1").json["ttl"] == 29.75
    assert [item.get("ttl") for item in node.request("GET", "/kv?prefix=t/&keys_only").json["items"]] == [29.75, 0.25]
    node.pass_time(0.25)
    assert node.request("GET", "/kv/t/2").status == 404
    assert node.request("GET", "/kv/t/1", headers={"Accept": "application/octet-stream"}).headers["X-Fastkv-Ttl"]


def test_a_put_without_ttl_clears_the_expiry(node: NodeApi) -> None:
    node.request("PUT", "/kv/stays?ttl=1", b"a")
    answer = node.request("PUT", "/kv/stays?prev=true", b"b")
    assert answer.json["prev"] == {"value": "a", "revision": answer.json["revision"] - 1, "version": 1, "ttl": 1.0}
    node.pass_time(2)
    assert "ttl" not in node.request("GET", "/kv/stays").json


@pytest.mark.parametrize("query", ["incr=1", "append=true"])
def test_in_place_updates_keep_the_expiry(node: NodeApi, query: str) -> None:
    assert node.request("POST", f"/kv/{query}?{query}&ttl=3", b"1").status == 200
    node.pass_time(2)
    assert node.request("POST", f"/kv/{query}?{query}&ttl=3", b"1").status == 200
    assert node.request("GET", f"/kv/{query}").json["ttl"] == 1.0


def test_an_unknown_lease(node: NodeApi) -> None:
    answer = node.request("PUT", "/kv/held?lease=99999", b"a")
    assert (answer.status, answer.json["code"]) == (404, "LEASE_NOT_FOUND")


def test_a_ttl_combines_with_a_condition_and_an_idempotency_key(node: NodeApi) -> None:
    once = {"Idempotency-Key": "ttl"}
    first = node.request("PUT", "/kv/once?ttl=9&if_revision=0", b"a", once)
    assert first.status == 201
    assert node.request("PUT", "/kv/once?ttl=9&if_revision=0", b"a", once).json == first.json
    assert node.request("PUT", "/kv/once?ttl=9&if_revision=0", b"a").status == 412
