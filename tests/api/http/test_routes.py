"""A trailing slash is ignored, unless it belongs to a key or stands for a missing one."""

import pytest

from tests.api.http.harness import HttpApi


@pytest.mark.parametrize("path", ["/livez", "/readyz", "/metrics", "/cluster/status", "/cluster/members", "/console"])
def test_a_trailing_slash_is_ignored(api: HttpApi, path: str) -> None:
    assert api.request("GET", f"{path}/").status == 200


def test_a_lease_with_trailing_slashes(api: HttpApi) -> None:
    lease = api.request("POST", "/lease/", '{"ttl": 60}').json["lease"]
    assert api.request("DELETE", f"/lease/{lease}/").json["lease"] == lease


def test_a_key_keeps_its_trailing_slash(api: HttpApi) -> None:
    assert api.request("PUT", "/kv/a/", "x").json["key"] == "a/"
    assert api.request("GET", "/kv/a").status == 404


@pytest.mark.parametrize("target", ["/kv/", "/kv/?prefix=a", "/lease/"])
@pytest.mark.parametrize("method", ["GET", "DELETE"])
def test_an_empty_key_or_lease_does_not_stand_for_all(api: HttpApi, method: str, target: str) -> None:
    assert api.request(method, target).status == 400
