"""`/lease`: grant, keep alive, end, look."""

import pytest

from fastkv.api.http.keys import leases
from fastkv.chaos.local.polling import eventually
from tests.api.http.harness import HttpApi


def test_keys_expire_with_their_lease(api: HttpApi) -> None:
    granted = api.request("POST", "/lease", '{"ttl": 10}')
    lease = granted.json["lease"]
    assert (granted.status, granted.json) == (201, {"lease": lease, "ttl": 10.0})
    api.request("PUT", f"/kv/leased/a?lease={lease}", b"v")
    api.request("PUT", f"/kv/leased%FF?lease={lease}", b"v")
    assert api.request("GET", "/kv/leased/a").json["lease"] == lease

    api.node.pass_time(6)
    of_it = {"lease": lease, "ttl": 4.0, "granted_ttl": 10.0, "key_count": 2}
    assert of_it in api.request("GET", "/lease").json["leases"]
    assert api.request("PUT", f"/lease/{lease}").json == {"lease": lease, "ttl": 10.0}
    api.node.pass_time(6)
    shown = api.request("GET", f"/lease/{lease}").json
    assert sorted(shown.pop("keys"), key=str) == [{"key": "leased/a"}, {"key_base64": "bGVhc2Vk/w=="}]
    assert shown == of_it
    api.node.pass_time(4)
    eventually(lambda: api.request("GET", "/kv?prefix=leased").json["items"] == [])
    for method in ("GET", "PUT", "DELETE"):
        assert api.request(method, f"/lease/{lease}").json["code"] == "LEASE_NOT_FOUND"


def test_long_lists_are_sent_in_chunks(api: HttpApi, monkeypatch: pytest.MonkeyPatch) -> None:
    granted = [api.request("POST", "/lease", '{"ttl": 99}').json["lease"] for _ in range(5)]
    at_once = api.request("GET", "/lease").json
    monkeypatch.setattr(leases, "CHUNK_ITEMS", 2)
    assert api.request("HEAD", "/lease").status == 200
    answer = api.request("GET", "/lease")
    assert (answer.headers["transfer-encoding"], answer.json) == ("chunked", at_once)
    assert {one["lease"] for one in at_once["leases"]} >= set(granted)


def test_revoking_a_lease_deletes_its_keys(api: HttpApi) -> None:
    once = {"Idempotency-Key": "grant"}
    lease = api.request("POST", "/lease", '{"ttl": 0.5}', once).json["lease"]
    assert api.request("POST", "/lease", '{"ttl": 0.5}', once).json["lease"] == lease
    revision = api.request("PUT", f"/kv/revoked?lease={lease}", b"v").json["revision"]
    answer = api.request("DELETE", f"/lease/{lease}")
    assert (answer.status, answer.json) == (200, {"lease": lease, "revoked": True, "revision": revision + 1})
    assert api.request("GET", "/kv/revoked").status == 404


@pytest.mark.parametrize(
    ("method", "path", "body", "code"),
    [
        ("POST", "/lease", None, "INVALID_JSON"),
        ("POST", "/lease", "10", "INVALID_PARAMETER"),
        ("POST", "/lease", '{"ttl": "10"}', "INVALID_PARAMETER"),
        ("POST", "/lease", "{}", "INVALID_PARAMETER"),
        ("POST", "/lease", '{"ttl": 0}', "INVALID_TTL"),
        ("POST", "/lease", '{"ttl": 1e300}', "INVALID_TTL"),
        ("GET", "/lease/", None, "INVALID_PARAMETER"),
        ("PUT", "/lease/x", None, "INVALID_PARAMETER"),
        ("DELETE", "/lease/0", None, "INVALID_PARAMETER"),
        ("GET", "/lease/9223372036854775808", None, "INVALID_PARAMETER"),
        ("PUT", "/lease/1?ttl=5", None, "INVALID_PARAMETER"),
    ],
)
def test_invalid_requests_are_refused(api: HttpApi, method: str, path: str, body: str | None, code: str) -> None:
    answer = api.request(method, path, body)
    assert (answer.status, answer.json["code"]) == (400, code)
