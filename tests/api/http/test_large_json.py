"""Large JSON bodies are parsed and encoded in steps, and mean the same as small ones."""

import gc
import json
import random
from base64 import b64encode

import pytest

from fastkv._core.json_bounds import PART_BYTES
from fastkv.api.http.body_parser import STEP_BYTES
from fastkv.api.http.keys.txn import MANY_OBJECTS_BYTES
from fastkv.api.http.large_json import MAX_FIELDS, TooManyItems, parse_in_steps
from fastkv.api.http.long_values import LONG_BYTES, LongValue, json_parts
from fastkv.api.http.responses import HttpError
from fastkv.wire.requests import complete
from fastkv.wire.transaction_json import MAX_LEVELS
from tests.api.http.bodies import value_of
from tests.api.http.harness import HttpApi, put, split_responses

JSON = {"Content-Type": "application/json"}
TEXT = "".join(random.Random(1).choices('a\\"/\né😀', k=4 * PART_BYTES))
BINARY = random.Random(1).randbytes(6 * PART_BYTES + 1)


def large(body: bytes) -> bytes:
    return body + b" " * STEP_BYTES


@pytest.mark.parametrize(("body", "stored"), [
    pytest.param(json.dumps({"value": TEXT}).encode(), TEXT.encode(), id="escapes"),
    pytest.param(json.dumps({"value": TEXT}, ensure_ascii=False).encode("utf-8-sig"), TEXT.encode(), id="UTF-8"),
    pytest.param(json.dumps({"value": TEXT}, ensure_ascii=False).encode("utf-16"), TEXT.encode(), id="UTF-16"),
    pytest.param(b'{"value_base64": "%b"}' % b64encode(BINARY).replace(b"/", b"\\/"), BINARY, id="Base64"),
])  # fmt: skip
def test_a_long_value_is_decoded_in_parts(api: HttpApi, body: bytes, stored: bytes) -> None:
    assert len(list(parse_in_steps(body, 0))) > len(stored) // PART_BYTES
    assert value_of(api.request("PUT", "/kv/k", body, JSON).json) == stored
    assert api.request("POST", "/kv/k?append=true", body, JSON).status == 200
    assert api.stored() == {b"k": 2 * stored}


@pytest.mark.parametrize("body", [
    b'{"value": "a", "v\\u0061lue": "b"}', b'{"then": [{"delete": "a", "delete": "b"}]}', b'{"value": "a"}{}',
    b'{"value": "a",}', b'{"value": "\xe4"}', b'{"value": 1}', b'{"value": "a", "other": 1}', b"[1]", b"null",
    b'{"then": [{"get": "a"},]}', b'{"then": "a"}', b'{"then": [1 2]}', b'{"value": "a',
    pytest.param(b'{"a":' * 2000, id="deep"),
    pytest.param(b'{"value": "%b\\ud83d"}' % (b"a" * PART_BYTES), id="half a pair"),
    pytest.param(b'{"value_base64": "%bAA==AAAA"}' % (b"A" * (PART_BYTES - 4)), id="early padding"),
    pytest.param(b'{"value_base64": "%bAA"}' % (b"A" * PART_BYTES), id="no padding"),
])  # fmt: skip
def test_an_invalid_body_is_refused_at_any_size(api: HttpApi, body: bytes) -> None:
    for method, path in ("PUT", "/kv/a"), ("POST", "/txn"), ("POST", "/elements/a"):
        assert [api.request(method, path, each, JSON).status for each in (body, large(body))] == [400, 400]
    assert api.is_unchanged


@pytest.mark.parametrize("value", [TEXT.encode(), BINARY, TEXT.encode() + b"\xf0"], ids=["text", "binary", "cut off"])
def test_every_response_encodes_a_long_value_in_parts(api: HttpApi, value: bytes) -> None:
    assert max(map(len, json_parts({"items": [{"value": LongValue(value)}]}))) <= 2 * LONG_BYTES
    api.fill(["k"], value)
    transaction = api.request("POST", "/txn", '{"then": [{"get": "k"}, {"scan": "k"}]}').json["results"]
    records = [
        api.request("GET", "/kv/k").json,
        api.request("GET", "/kv/k?after=0").json,
        api.request("GET", "/kv").json["items"][0],
        json.loads(api.request("GET", "/kv", headers={"Accept": "application/x-ndjson"}).content),
        transaction[0],
        transaction[1]["items"][0],
        api.request("DELETE", "/kv/k?prev=true").json["prev"],
    ]
    assert [value_of(record) == value for record in records] == [True] * len(records)


def test_a_later_request_does_not_overtake_a_large_one(api: HttpApi) -> None:
    first = put("/kv/k", json.dumps({"value": TEXT * 4}).encode(), "Content-Type: application/json")
    assert [status for status, _ in split_responses(api.raw(first + put("/kv/k", b"last")))] == [201, 200]
    assert api.stored() == {b"k": b"last"}


def test_a_document_is_edited_with_a_large_body(api: HttpApi) -> None:
    text = json.dumps([TEXT], ensure_ascii=False)
    assert api.request("POST", "/elements/k", json.dumps({"type": "json", "add": {"value": text}})).status == 200
    assert api.stored() == {b"k": text.encode()}


@pytest.mark.parametrize(("last", "status"), [({"get": "k0"}, 200), ({"nothing": 1}, 400), ({"delete": "k0"}, 400)])
def test_full_collections_wait_for_a_large_transaction(api: HttpApi, last: object, status: int) -> None:
    steps = [{"put": {"key": f"k{number}", "value": "v" * 500}} for number in range(MANY_OBJECTS_BYTES // 500)]
    nested = {"txn": {"then": [{"put": {"key": "long", "value": TEXT}}]}}
    usual, seen = gc.get_threshold(), set()
    gc.callbacks.append(record := lambda *_: seen.add(gc.get_threshold()))
    try:
        answer = api.request("POST", "/txn", json.dumps({"then": [*steps, nested, last]}))
        api.until(lambda: gc.get_threshold() == usual)
    finally:
        gc.callbacks.remove(record)
    assert (answer.status, len(seen - {usual})) == (status, 1)
    assert api.stored().get(b"long") == (TEXT.encode() if status == 200 else None)


@pytest.mark.parametrize(("levels", "status"), [(MAX_LEVELS, 200), (MAX_LEVELS + 1, 413)])
def test_a_large_transaction_may_be_nested_as_deeply_as_a_small_one(api: HttpApi, levels: int, status: int) -> None:
    innermost = json.dumps({"then": [{"put": {"key": "k", "value": TEXT}}]})
    body = '{"then": [{"txn": ' * (levels - 1) + innermost + "}]}" * (levels - 1)
    assert api.request("POST", "/txn", body).status == status


@pytest.mark.parametrize("indent", [None, 3])
def test_the_items_of_an_array_are_those_of_the_whole_text(indent: int | None) -> None:
    small = ["a,]", '"', {"b": [1, {}]}, [], -1.5, None]
    items = [*small * 5000, "x" * PART_BYTES, *small]
    parsed = complete(parse_in_steps(json.dumps({"a": items, "none": []}, indent=indent).encode(), len(items)))
    assert [each.decode() if isinstance(each, bytes) else each for each in parsed["a"]] == items
    assert list(parsed["none"]) == []


def test_parsing_ends_early_if_a_body_has_too_many_parts() -> None:
    with pytest.raises(TooManyItems):
        complete(parse_in_steps(b"[[], [], [], never read", max_items=2))
    with pytest.raises(HttpError, match=f"more than {MAX_FIELDS} fields"):
        complete(parse_in_steps(b"{%b" % b"".join(b'"%d":0,' % number for number in range(MAX_FIELDS + 1)), 0))


def test_other_routes_accept_only_small_bodies(api: HttpApi) -> None:
    assert api.request("POST", "/lease", large(b'{"ttl": 30}')).status == 400
    assert api.request("POST", "/cluster/leader", large(b"{}")).json["code"] == "TOO_LARGE"
