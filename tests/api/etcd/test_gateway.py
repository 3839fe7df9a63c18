"""The JSON gateway, compared with a real etcd's."""

import json
import random
from base64 import b64decode, b64encode, encodebytes, urlsafe_b64encode
from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlsplit

import pytest
from google.protobuf import json_format

from fastkv._core.json_bounds import PART_BYTES
from fastkv.api.etcd.json_codec import ITEM_BYTES, encode_message, read_messages
from fastkv.api.etcd.schema import pb
from fastkv.api.json_reader import WINDOW_BYTES
from tests.api.etcd.client import TIMEOUT_S
from tests.api.etcd.gateway import b64, fetch, open_stream, post
from tests.framework.cluster import eventually


def decode(body):
    *_, message = read_messages(body, pb.TxnRequest, 1000 * ITEM_BYTES)
    return message


def padded(body):
    """Make every object and array too large to be parsed in one step."""
    return body.replace(b"{", b"{" + b" " * WINDOW_BYTES).replace(b"[", b"[" + b"\n" * WINDOW_BYTES, 200)


@pytest.fixture(scope="module")
def url(cluster):
    return cluster.nodes[0].etcd_url


def test_the_codec_agrees_with_the_protobuf_package():
    read = pb.RangeRequest(key=b"\xff\xfe", range_end=b"\0", limit=2**63 - 1, sort_order="DESCEND", keys_only=True)
    nested = pb.TxnRequest(failure=[{"request_range": read}, {"request_txn": {}}])
    compare = [{"version": 0}, {"target": "LEASE", "lease": -1}]
    message = pb.TxnRequest(compare=compare, success=[{"request_txn": nested}])
    text = b"".join(encode_message(message))
    assert json.loads(text) == json_format.MessageToDict(message, preserving_proto_field_name=True)
    assert decode(padded(text)) == decode(text) == decode(json_format.MessageToJson(message).encode()) == message


@pytest.mark.parametrize(
    ("body", "problem"),
    [
        (b"[]", "must be a JSON object"),
        (b'{"compare": {}}', "must be a JSON array"),
        (b'{"compare": [{"key": "a!b="}]}', "invalid key"),
        (b'{"compare": [{"version": "9223372036854775808"}]}', "invalid version"),
        (b'{"compare": [{"version": true}]}', "invalid version"),
        (b'{"compare": [{"target": "NO"}]}', "invalid target"),
        (b'{"success": [{"request_txn":' * 140 + b"{}" + b"}]}" * 140, "nested too deeply"),
        (b"[" * 100_000, "nested too deeply|must be a JSON object"),
        (b'{"compare": [' + b"{}," * 1001 + b"{}]}", "split the request"),
        (b'{"unknown": ' + b"[" * 100_000, "nested too deeply"),
        (b'{"compare": [{},]}', "Expecting value"),
        (b'{"compare": [{} {}]}', "expected ',' or ']' at byte"),
        (b'{"compare": [{}], }', "expected the name of a field"),
        (b'{"compare" [{}]}', "expected ':'"),
        (b'{"compare": [{}]', "expected ',' or '}'"),
        (b'{"compare": [{"key": {}}]}', "invalid key"),
    ],
    ids=range(16),
)
def test_the_codec_rejects_an_invalid_body(body, problem):
    for each in (body, padded(body)):
        with pytest.raises(ValueError, match=problem):
            decode(each)


def test_a_large_object_means_the_same_as_a_small_one():
    body = (
        b'{"compare": [{"key": "YQ=="}], "unknown": [{"a": [1, "]}"]}, null], "failure": null, "compare": [{}, {}], '
        b'"success": [{"requestPut": {"key": "Yg==", "lease": 5.0, "prev_kv": true}, "request_range": null}]}'
    )
    expected = pb.TxnRequest(compare=[{}, {}], success=[{"request_put": {"key": b"b", "lease": 5, "prev_kv": True}}])
    assert decode(body) == decode(padded(body)) == expected


@pytest.mark.parametrize("encode", [b64encode, encodebytes, lambda value: urlsafe_b64encode(value).rstrip(b"=")])
def test_a_long_string_is_decoded_in_parts(encode):
    value = random.Random(1).randbytes(10 * PART_BYTES)
    body = json.dumps({"unknown": "é😀" * PART_BYTES, "value": encode(value).decode(), "lease": 1}).encode()
    *steps, message = read_messages(body, pb.PutRequest, 1 << 20)
    assert message == pb.PutRequest(value=value, lease=1)
    assert len(steps) >= len(body) // PART_BYTES


@pytest.mark.parametrize(("name", "end"), [("value", "AA==AAAA"), ("value", "AAAA!"), ("lease", "AAAAAAAA")])
def test_an_invalid_long_string_is_rejected(name, end):
    with pytest.raises(ValueError, match=f"invalid {name}"):
        list(read_messages(json.dumps({name: "A" * (PART_BYTES - 4) + end}).encode(), pb.PutRequest, 1 << 20))


@pytest.mark.parametrize("number", [b"9" * 5000, b"-" + b"9" * 5000, b"2.47032822920623272e-324", b"1e400"], ids=len)
def test_the_codec_does_not_convert_numbers_that_no_field_accepts(number):
    with pytest.raises(ValueError, match="invalid version: expected a 64-bit integer"):
        decode(b'{"compare": [{"version": %b}]}' % number)


def normalized(value):
    """Remove the headers' values and the revisions, which differ between the two stores."""
    if isinstance(value, list):
        return [normalized(each) for each in value]
    if not isinstance(value, dict):
        return value
    return {
        name: sorted(each) if name == "header" else "" if name.endswith("_revision") else normalized(each)
        for name, each in value.items()
        if name != "error"      # etcd's own builds have this field, but not Debian's
    }


@pytest.mark.needs("etcd")
def test_responses_equal_those_of_etcd(url, real_etcd_url):
    key, end = b64(b"same/\xff"), b64(b"same0")
    requests = [
        ("/v3/kv/put", {"key": key, "value": b64(b"1"), "unknown": [1], "lease": None}),
        ("/v3beta/kv/put", {"key": key, "prevKv": True}),
        ("/v3/kv/range", {"key": b64(b"same/"), "range_end": end, "limit": "5", "sort_order": "DESCEND"}),
        ("/v3/kv/range", {"key": key, "limit": 1, "sort_target": 1, "count_only": True}),
        ("/v3/kv/range", {"key": key, "revision": 2**62}),
        ("/v3/kv/range", ""),
        ("/v3/kv/txn", {"compare": [{"key": key, "target": "CREATE", "create_revision": "0"}]}),
        ("/v3/kv/put", {"key": key, "lease": "9007199254740993"}),
        ("/v3/lease/grant", {"TTL": 600, "ID": 9007199254740993}),
        ("/v3/kv/lease/revoke", {"ID": "9007199254740993"}),
        ("/v3/kv/deleterange", {"key": key, "prev_kv": True}),
        ("/v3/maintenance/defragment", {}),
    ]
    for path, body in requests:
        ours, theirs = (fetch(each, path, body) for each in (url, real_etcd_url))
        assert (ours[0], normalized(json.loads(ours[1]))) == (theirs[0], normalized(json.loads(theirs[1]))), body


@pytest.mark.e2e
@pytest.mark.parametrize(
    ("path", "body", "headers", "status", "code", "text"),
    [
        ("/v3/kv/put", "{", {}, 400, 3, "invalid JSON"),
        ("/v3/kv/put", "", {"Content-Length": str(1 << 30)}, 400, 3, "etcdserver: request is too large"),
        ("/v3/kv/put", {}, {"Origin": "http://example.com"}, 403, 7, "cross-origin"),
        ("/v3/kv/put", None, {}, 405, 12, "use POST"),
        ("/v2/keys", None, {}, 404, 5, "not found"),
        ("/v3/maintenance/downgrade", {}, {}, 501, 12, "--protocol-version"),
        ("/v3/maintenance/alarm", {"action": "ACTIVATE"}, {}, 501, 12, "fastkv quota set"),
        ("/v3/auth/authenticate", {"name": "a"}, {}, 400, 9, "etcdserver: authentication is not enabled"),
    ],
)
def test_errors(url, path, body, headers, status, code, text):
    response = fetch(url, path, body, headers)
    error = json.loads(response[1])
    assert (response[0], error["code"], error["error"]) == (status, code, error["message"])
    assert text in error["message"]


@pytest.mark.e2e
def test_probes(url):
    assert json.loads(fetch(url, "/version")[1]) == {"etcdserver": "3.5.26", "etcdcluster": "3.5.0"}
    assert json.loads(fetch(url, "/health?exclude=NOSPACE&serializable=true")[1])["health"] == "true"
    assert fetch(url, "/livez") == fetch(url, "/readyz") == (200, b"ok\n")


@pytest.mark.e2e
def test_a_large_response_arrives_whole(url):
    values = [bytes([number]) * 700_000 for number in range(4)]
    for number, value in enumerate(values):
        post(url, "kv/put", key=b64(b"large/%d" % number), value=b64(value))
    response = post(url, "kv/range", key=b64(b"large/"), range_end=b64(b"large0"))
    assert [b64decode(each["value"]) for each in response["kvs"]] == values


@pytest.mark.e2e
def test_each_message_of_a_watch_is_one_chunk(url):
    keys, value = [b64(b"watched/1"), b64(b"watched/2")], b64(bytes(900_000))
    with open_stream(url, b"watch", *({"create_request": {"key": key}} for key in keys)) as next_chunk:
        assert [next_chunk()["result"]["created"] for _ in keys] == [True, True]
        for key in keys:
            post(url, "kv/put", key=key, value=value)
            (event,) = next_chunk()["result"]["events"]
            assert (event["kv"]["key"], event["kv"]["value"]) == (key, value)


@pytest.mark.e2e
def test_a_keep_alive_stream_answers_every_message_and_ends(url):
    lease = post(url, "lease/grant", TTL=600)["ID"]
    with open_stream(url, b"lease/keepalive", *[{"ID": lease}] * 3) as next_chunk:
        assert [each["result"]["TTL"] for each in iter(next_chunk, None)] == ["600"] * 3


@pytest.mark.e2e
def test_a_disconnect_cancels_a_waiting_lock(url):
    def contenders():
        return post(url, "kv/range", key=b64(b"lock/"), range_end=b64(b"lock0"))["count"]

    first, second = ({"name": b64(b"lock"), "lease": post(url, "lease/grant", TTL=600)["ID"]} for _ in range(2))
    post(url, "lock/lock", **first)
    with closing(HTTPConnection(urlsplit(url).netloc)) as connection:
        connection.request("POST", "/v3/lock/lock", json.dumps(second))
        eventually(lambda: contenders() == "2", within_s=TIMEOUT_S, what="the second contender")
    eventually(lambda: contenders() == "1", within_s=TIMEOUT_S, what="its removal")
