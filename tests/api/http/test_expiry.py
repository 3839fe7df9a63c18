"""Keys that end: `ttl=` and `lease=`, and what is said of them afterwards."""

import pytest

from tests.api.http.harness import HttpApi


def test_a_key_lives_for_its_ttl(api: HttpApi) -> None:
    assert api.request("PUT", "/kv/t/1?ttl=30", b"v").status == 201
    assert api.request("PUT", "/kv/t/2?ttl=0.5", b"v").status == 201
    api.node.pass_time(0.25)
    assert api.request("GET", "/kv/t/1").json["ttl"] == 29.75
    assert [item.get("ttl") for item in api.request("GET", "/kv?prefix=t/&keys_only").json["items"]] == [29.75, 0.25]
    api.node.pass_time(0.25)
    assert api.request("GET", "/kv/t/2").status == 404
    assert api.request("GET", "/kv/t/1", headers={"Accept": "application/octet-stream"}).headers["X-Fastkv-Ttl"]


def test_a_put_without_ttl_clears_the_expiry(api: HttpApi) -> None:
    api.request("PUT", "/kv/stays?ttl=1", b"a")
    answer = api.request("PUT", "/kv/stays?prev=true", b"b")
    assert answer.json["prev"] == {"value": "a", "revision": answer.json["revision"] - 1, "version": 1, "ttl": 1.0}
    api.node.pass_time(2)
    assert "ttl" not in api.request("GET", "/kv/stays").json


@pytest.mark.parametrize("query", ["incr=1", "append=true"])
def test_in_place_updates_keep_the_expiry(api: HttpApi, query: str) -> None:
    assert api.request("POST", f"/kv/{query}?{query}&ttl=3", b"1").status == 200
    api.node.pass_time(2)
    assert api.request("POST", f"/kv/{query}?{query}&ttl=3", b"1").status == 200
    assert api.request("GET", f"/kv/{query}").json["ttl"] == 1.0


def test_an_unknown_lease(api: HttpApi) -> None:
    answer = api.request("PUT", "/kv/held?lease=99999", b"a")
    assert (answer.status, answer.json["code"]) == (404, "LEASE_NOT_FOUND")
