"""An empty parameter, as from a variable that is not set, removes no safeguard."""

import pytest

from tests.api.http.harness import HttpApi


@pytest.mark.parametrize(
    "line",
    [
        "PUT /kv/a?if_revision=",
        "PUT /kv/new?if_revision=%20",
        "PUT /kv/a?ttl=",
        "PUT /kv/a?lease=",
        "PUT /kv/a?ttl=9&lease=",
        "PUT /kv/a?prev=",
        "DELETE /kv/a?if_revision=",
        "POST /kv/a?incr=1&ttl=",
        "POST /kv/a?append&if_revision=",
        "DELETE /tree?prefix=&match=a*",
        "DELETE /tree?prefix=a&match=",
        "DELETE /tree?prefix=a&type=",
        "DELETE /tree?prefix=a&shard=",
        "GET /kv/a?revision=",
        "GET /kv?revision=",
        "HEAD /watch?from=",
        "HEAD /watch?key=",
    ],
)
def test_an_empty_parameter_is_refused(api: HttpApi, line: str) -> None:
    api.fill(["a"], b"1")
    method, target = line.split()
    answer = api.request(method, target, b"2" if method in ("PUT", "POST") else None)
    assert answer.status == 400
    assert method == "HEAD" or answer.json["code"] == "INVALID_PARAMETER"
    assert api.node.revision() == api.base + 1


def test_the_error_names_the_parameter(api: HttpApi) -> None:
    assert api.request("PUT", "/kv/a?db=0&lease=", b"v").json["error"].startswith("'lease' is empty")


@pytest.mark.parametrize("header", ["If-Match", "If-None-Match", "Idempotency-Key"])
def test_an_empty_header_is_refused(api: HttpApi, header: str) -> None:
    assert api.request("PUT", "/kv/a", b"v", {header: ""}).status == 400
    assert api.is_unchanged


@pytest.mark.parametrize(
    "body",
    [
        '{"if": null, "then": [{"delete": "a"}]}',
        '{"if": [{"key": "a", "revision": null}], "then": [{"delete": "a"}]}',
        '{"then": [{"put": {"key": "a", "value": "", "ttl": ""}}]}',
        '{"then": [{"put": {"key": "a", "value": "", "lease": null}}]}',
        '{"then": [{"delete": {"prefix": ""}}]}',
    ],
)
def test_an_empty_field_of_a_transaction_is_refused(api: HttpApi, body: str) -> None:
    api.fill(["a"])
    assert api.request("POST", "/txn", body).status == 400
    assert api.node.revision() == api.base + 1
