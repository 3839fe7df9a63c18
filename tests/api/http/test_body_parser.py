"""What a PUT stores, by the type and the encoding of its body."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fastkv.api.http.body_parser import parse_json
from fastkv.api.http.responses import HttpError
from tests.api.http.bodies import value_of
from tests.api.http.harness import HttpApi

JSON = {"Content-Type": "application/json"}
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


@pytest.mark.parametrize(
    ("body", "headers", "stored"),
    [
        (b"hello world", FORM, b"hello world"),
        (b"hello world", {}, b"hello world"),
        (b"\x00\xff", {"Content-Type": "application/octet-stream"}, b"\x00\xff"),
        # To the letter: only JSON that is called JSON is read as JSON.
        (b'{"value": "x"}', FORM, b'{"value": "x"}'),
        (b'{"value": "x"}', {"Content-Type": "application/jsonish"}, b'{"value": "x"}'),
        (b'{"value": "x"}', JSON, b"x"),
        (b'{"value": "x"}', {"Content-Type": "Application/JSON ; Charset=UTF-8"}, b"x"),
        (b'{"value": "x"}', {"Content-Type": 'application/json; charset="utf-8"'}, b"x"),
        (b'{"value": "x"}', {"Content-Type": "application/json charset=utf-8"}, b"x"),
        (b'{"value": "x"}', {"Content-Type": "application/json, application/json"}, b"x"),
        (b'{"value": "x"}', {"Content-Type": "application/json; charset=us-ascii"}, b"x"),
        (b'{"value": "x"}', {"Content-Type": "text/json"}, b"x"),
        (b'{"value": "x"}', {"Content-Type": "JSON"}, b"x"),
        # As editors and PowerShell save it.
        ('\ufeff{"value": "Jörg"}'.encode(), JSON, "Jörg".encode()),
        ('{"value": "Jörg"}'.encode("utf-16"), JSON, "Jörg".encode()),
        ('{"value": "Jörg"}'.encode("utf-16-le"), {"Content-Type": "text/json;charset=UTF-16LE"}, "Jörg".encode()),
        # Formats of their own: the document is the value. And a letter that has parts is no form.
        (b'{"value": "x"}', {"Content-Type": "application/geo+json"}, b'{"value": "x"}'),
        (b"--x\r\n\r\na\r\n--x--", {"Content-Type": "multipart/mixed; boundary=x"}, b"--x\r\n\r\na\r\n--x--"),
        (b'{"value": ""}', JSON, b""),
        (b'{"value_base64": ""}', JSON, b""),
        (b'{"value_base64": "AP8="}', JSON, b"\x00\xff"),
        (b'{"value": "\\u0000\\u20ac"}', JSON, "\0€".encode()),
        (b"x", {"Content-Encoding": "identity"}, b"x"),
    ],
)
def test_put_stores(api: HttpApi, body: bytes, headers: dict[str, str], stored: bytes) -> None:
    answer = api.request("PUT", "/kv/k", body, headers)
    assert answer.status == 201
    assert api.stored()[b"k"] == stored
    assert value_of(answer.json) == stored
    assert value_of(api.request("GET", "/kv/k").json) == stored


def test_json_in_another_encoding_is_reported(api: HttpApi) -> None:
    error = api.request("PUT", "/kv/a", '{"value": "Jörg"}'.encode("latin-1"), JSON).json["error"]
    assert error == "the body is not UTF-8: byte 13 is 0xf6; save it as UTF-8"


def test_the_error_for_a_form_explains_how_to_send_a_file(api: HttpApi) -> None:
    answer = api.request("PUT", "/kv/a", b"--x--", {"Content-Type": "multipart/form-data; boundary=x"})
    assert "curl -T FILE" in answer.json["error"]


@pytest.mark.parametrize(
    "body",
    [
        pytest.param(b'{"value": "a", "value": "b"}', id="a member twice"),
        pytest.param(rb'{"value": "\\", "v\u0061lue": "\u0022\u0022"}', id="twice, in two spellings"),
        pytest.param('{"value": "a", "value": "b"}'.encode("utf-16"), id="twice, in UTF-16"),
        pytest.param(b'{"then": [{"delete": "a", "delete": "b"}]}', id="twice, further in"),
        pytest.param(b'{"value": "a"}{"value": "b"}', id="two documents"),
        pytest.param(b"[" * 500 + b"1,2" + b"]" * 500, id="deep"),
        pytest.param(b"[" * 2000 + b"]" * 2000, id="deeper"),
        pytest.param(b'{"value": 1e999}', id="a huge number"),
    ],
)
def test_ambiguous_json_is_refused(api: HttpApi, body: bytes) -> None:
    for method, path in (("PUT", "/kv/a"), ("POST", "/txn")):
        answer = api.request(method, path, body, JSON)
        assert (answer.status, answer.json["code"]) == (400, "INVALID_JSON")
    assert api.is_unchanged


@given(st.lists(st.tuples(st.text('"\\,ü', max_size=2), st.text('"\\,ü')), max_size=4))
def test_escapes_neither_fake_nor_hide_a_field(members: list[tuple[str, str]]) -> None:
    body = b"{%b}" % ",".join(f"{json.dumps(name)}:{json.dumps(text)}" for name, text in members).encode()
    if len(dict(members)) == len(members):
        assert parse_json(body) == dict(members)
    else:
        with pytest.raises(HttpError):
            parse_json(body)
