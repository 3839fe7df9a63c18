"""`POST /txn`: all of it or nothing, what came of each step, and where a mistake is."""

import json
from typing import Any

import pytest

from fastkv._core.log.txn_codec import MAX_LEVELS
from tests.api.http.harness import Answer, HttpApi


def ask(api: HttpApi, document: Any, **headers: str) -> Answer:
    return api.request("POST", "/txn", json.dumps(document), headers)


def test_every_step_reports_its_result(api: HttpApi) -> None:
    before = api.request("PUT", "/kv/steps/a", b"5").json["revision"]
    steps = [
        {"put": {"key": "steps/b", "value": "two", "ttl": 9}},
        {"put": {"key_base64": "/w==", "value_base64": "/g==", "prev": True}},
        {"incr": "steps/a"},
        {"get": {"key": "steps/b"}},
        {"get": "steps/none"},
        {"append": {"key": "steps/c", "value": "xyz"}},
        {"delete": "steps/none"},
        {"delete": {"prefix": "steps/none/"}},
        {"scan": {"prefix": "steps/", "limit": 1, "keys_only": True}},
        {"txn": {"if": [{"key": "steps/a", "value": "5"}], "else": [{"delete": {"key": "steps/d", "prev": True}}]}},
    ]
    answer = ask(api, {"if": [{"key": "steps/a", "revision": before}], "then": steps})
    at = before + 1
    assert (answer.status, answer.json["succeeded"], answer.json["revision"]) == (200, True, at)
    assert answer.json["results"] == [
        {"key": "steps/b", "created": True, "revision": at},
        {"key_base64": "/w==", "created": True, "revision": at, "prev": None},
        {"key": "steps/a", "value": "6", "revision": at},
        {"key": "steps/b", "value": "two", "revision": at, "version": 1, "ttl": 9.0},
        {"key": "steps/none", "value": None},
        {"key": "steps/c", "value_bytes": 3, "revision": at},
        {"key": "steps/none", "deleted": False},
        {"prefix": "steps/none/", "deleted": 0},
        {"items": [{"key": "steps/a", "revision": at, "version": 2}]},
        {"succeeded": False, "revision": at, "results": [{"key": "steps/d", "deleted": False, "prev": None}]},
    ]
    assert api.request("GET", "/kv/%FF").json["value_base64"] == "/g=="


@pytest.mark.parametrize(
    ("required", "holds"),
    [
        ({"key": "if/a", "value": "m"}, True),
        ({"key": "if/a", "value_base64": "bQ==", "op": "!="}, False),
        ({"key": "if/a", "value": "l", "op": ">"}, True),
        ({"key": "if/a", "version": 3, "op": "<"}, True),
        ({"key": "if/a", "create_revision": 0}, False),
        ({"key": "if/a", "lease": 0}, True),
        ({"key": "if/a", "exists": True}, True),
        ({"key": "if/none", "exists": False}, True),
        ({"key": "if/none", "revision": 0}, True),
        ({"prefix": "if/", "exists": True}, True),
        ({"prefix": "if/none", "exists": True}, False),
        ({"prefix": "", "version": 1000, "op": "<"}, True),
    ],
)
def test_conditions(api: HttpApi, required: dict[str, Any], holds: bool) -> None:
    api.request("PUT", "/kv/if/a", b"m")
    api.request("DELETE", "/kv/if/b")
    answer = ask(api, {"if": [required], "then": [{"get": "if/a"}]})
    api.request("DELETE", "/kv/if/a")
    assert (answer.status, answer.json["succeeded"], len(answer.json["results"])) == (200, holds, holds)


@pytest.mark.parametrize(
    ("document", "code", "said"),
    [
        ([], "INVALID_PARAMETER", "expected an object with if, then, else"),
        ({"than": []}, "INVALID_PARAMETER", "unknown field 'than'"),
        ({"if": {}}, "INVALID_PARAMETER", "if must be a list"),
        ({"if": [{"key": "a"}]}, "INVALID_PARAMETER", "if[0]: a comparison needs a key or a prefix, and"),
        ({"if": [{"key": "a", "value": 4}]}, "INVALID_PARAMETER", "if[0]: value must be a string"),
        ({"if": [{"key": "a", "revision": "4"}]}, "INVALID_PARAMETER", "if[0]: revision must be an integer"),
        ({"if": [{"key": "a", "revision": True}]}, "INVALID_PARAMETER", "if[0]: revision must be an integer"),
        ({"if": [{"key": "a", "revision": 4, "op": "~"}]}, "INVALID_PARAMETER", "if[0]: op must be one of = != < >"),
        ({"if": [{"key": "a", "exists": True, "op": "<"}]}, "INVALID_PARAMETER", "if[0]: exists supports only"),
        ({"then": [{"get": "a"}, {"get": 1}]}, "INVALID_PARAMETER", "then[1].get: expected an object"),
        ({"then": [{"get": "a", "put": {}}]}, "INVALID_PARAMETER", "then[0]: a step must have exactly one of"),
        ({"then": [{"get": ""}]}, "INVALID_KEY", "then[0].get: key must be 1 to 65000 bytes"),
        ({"then": [{"get": "k" * 65_001}]}, "KEY_TOO_LARGE", "then[0].get: key must be at most 65000 bytes"),
        ({"else": [{"put": {"key": "a"}}]}, "INVALID_PARAMETER", "else[0].put: value or value_base64 is required"),
        ({"then": [{"put": {"value": "a"}}]}, "INVALID_PARAMETER", "then[0].put: key is required"),
        ({"then": [{"put": {"key": "a", "value_base64": "?"}}]}, "INVALID_PARAMETER", "value_base64 is not base64"),
        ({"then": [{"put": {"key": "a", "value": "", "value_base64": ""}}]}, "INVALID_PARAMETER", "is given twice"),
        ({"then": [{"put": {"key": "a", "value": "", "ttl": 0}}]}, "INVALID_TTL", "then[0].put: ttl must be above 0"),
        ({"then": [{"put": {"key": "a", "value": "", "ttl": "x"}}]}, "INVALID_PARAMETER", "ttl must be a number"),
        ({"then": [{"put": {"key": "a", "value": "v" * (2**22 + 1)}}]}, "VALUE_TOO_LARGE", "then[0].put: value must"),
        ({"then": [{"incr": {"key": "a", "ttl_base64": "MQ=="}}]}, "INVALID_PARAMETER", "unknown field 'ttl_base64'"),
        ({"then": [{"incr": {"key": "a", "by": 1 << 63}}]}, "INVALID_PARAMETER", "then[0].incr: by must be an integer"),
        ({"then": [{"delete": {"prefix": ""}}]}, "INVALID_PARAMETER", "prefix must not be empty"),
        ({"then": [{"txn": {"then": [{"get": 1}]}}]}, "INVALID_PARAMETER", "then[0].txn.then[0].get: expected an"),
        ({"then": [0] * 4_194_305}, "TRANSACTION_TOO_LARGE", "then: a transaction may have at most "),
        (
            {"then": [{"delete": "a/1"}, {"txn": {"else": [{"delete": {"prefix": "a/"}}]}}]},
            "WRITTEN_TWICE",
            "then[0].delete and then[1].txn.else[0].delete write the same key",
        ),
        ({"then": [{"put": {"key": "a", "value": "", "lease": 9999}}]}, "LEASE_NOT_FOUND", "lease not found"),
    ],
)
def test_an_error_reports_its_location(api: HttpApi, document: Any, code: str, said: str) -> None:
    revision = api.node.revision()
    answer = ask(api, document)
    assert answer.json["code"] == code
    assert said in answer.json["error"]
    assert api.node.revision() == revision


def test_opposite_branches_may_write_the_same_key(api: HttpApi) -> None:
    put = {"put": {"key": "opposite", "value": "v"}}
    assert ask(api, {"then": [put], "else": [put]}).status == 200


def test_transaction_size_is_limited(api: HttpApi) -> None:
    document: Any = {}
    for _ in range(MAX_LEVELS - 1):
        document = {"then": [{"txn": document}]}
    assert ask(api, document).status == 200
    assert ask(api, {"then": [{"txn": document}]}).json["code"] == "TRANSACTION_TOO_LARGE"
    assert api.request("POST", "/txn", '{"then":[{"txn":' * 100_000).json["code"] == "INVALID_JSON"


def test_a_transaction_is_applied_once(api: HttpApi) -> None:
    document = {"then": [{"incr": "txn/once"}, {"get": "txn/once"}]}
    first, second = (ask(api, document, **{"Idempotency-Key": "txn"}) for _ in range(2))
    assert first.json == second.json
    assert api.request("GET", "/kv/txn/once").json["value"] == "1"
    assert ask(api, {"then": [{"incr": "b"}]}, **{"Idempotency-Key": "txn"}).json["code"] == "IDEMPOTENCY_KEY_REUSED"
    long = {"then": [{"put": {"key": "txn/long", "value": "v" * 5000}}, {"get": "txn/long"}]}
    revision = ask(api, long, **{"Idempotency-Key": "long"}).json["revision"]
    lost = ask(api, long, **{"Idempotency-Key": "long"})
    assert (lost.status, lost.json["code"], lost.json["revision"]) == (410, "ANSWER_LOST", revision)


def test_a_condition_of_the_header_is_refused(api: HttpApi) -> None:
    assert ask(api, {}, **{"If-Match": '"1"'}).status == 400
