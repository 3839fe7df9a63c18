"""`fastkv txn`: both forms of a transaction, what comes of it, and where a mistake is."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fastkv.api.http.keys.txn_json import parse
from fastkv.cli.output import escape_bytes
from fastkv.cli.transaction.json_format import read_document
from fastkv.cli.transaction.text_format import read_lines
from fastkv.client import connect
from fastkv.wire.transaction_json import MAX_LEVELS
from tests.cli.in_process import run

LINES = r"""
# what both forms say
if    stock:7 revision = 41
      order:9 missing
      color value != "dark blue"
      --prefix cart: version < 3
then: put stock:7 4 --lease 9
      put order:9 'two of "them"' --ttl=1h
      del old
      del --prefix tmp:
      incr sold --by -2 --ttl 500ms
      append log more\n\xff
else
      get stock:7
      scan user: --limit 3 --reverse --keys-only
      scan --start a --end "b c"
"""
DOCUMENT = {
    "if": [
        {"key": "stock:7", "revision": 41},
        {"key": "order:9", "exists": False},
        {"key": "color", "value": "dark blue", "op": "!="},
        {"prefix": "cart:", "version": 3, "op": "<"},
    ],
    "then": [
        {"put": {"key": "stock:7", "value": "4", "lease": 9}},
        {"put": {"key": "order:9", "value": 'two of "them"', "ttl": 3600}},
        {"delete": "old"},
        {"delete": {"prefix": "tmp:"}},
        {"incr": {"key": "sold", "by": -2, "ttl": 0.5}},
        {"append": {"key": "log", "value_base64": "bW9yZQr/"}},
    ],
    "else": [
        {"get": "stock:7"},
        {"scan": {"prefix": "user:", "limit": 3, "reverse": True, "keys_only": True}},
        {"scan": {"start": "a", "end": "b c"}},
    ],
}


def test_both_formats_are_equivalent() -> None:
    assert read_lines(LINES).transaction.encode() == read_document(json.dumps(DOCUMENT)).transaction.encode()


@pytest.mark.parametrize(
    ("part", "spelling", "meaning"),
    [
        ("then", {"incr": {"key": "a", "ttl": "30s"}}, {"incr": {"key": "a", "ttl": 30}}),
        ("then", {"incr": {"key": "a", "ttl": 1e-5}}, {"incr": {"key": "a", "ttl": "1ms"}}),
        ("then", {"scan": "p"}, {"scan": {"prefix": "p"}}),
        ("then", {"scan": {"prefix": "p", "start": "p5"}}, {"scan": {"start": "p5", "end": "q"}}),
        ("then", {"get": "a", "put": None}, {"get": "a"}),
        ("else", {"delete": {"key": "", "prefix": "p"}}, {"delete": {"prefix": "p"}}),
        ("if", {"key": "a", "exists": True, "op": "="}, {"key": "a", "exists": True}),
        ("if", {"key": "a", "version": 1, "op": None}, {"key": "a", "version": 1}),
    ],
)
def test_the_command_and_http_accept_the_same_documents(part: str, spelling: object, meaning: object) -> None:
    documents = [{**DOCUMENT, part: [each]} for each in (spelling, meaning)]
    by_command = {read_document(json.dumps(document)).transaction.encode() for document in documents}
    assert len(by_command) == 1
    assert {parse(document, 1024).encode() for document in documents} == by_command


@given(st.binary(min_size=1, max_size=30), st.binary(max_size=30))
def test_what_scan_prints_can_be_pasted(key: bytes, value: bytes) -> None:
    """In quotes, as it may have blanks and quotation marks in it."""
    pasted = [escape_bytes(text).replace('"', '\\"') for text in (key, value)]
    read = read_lines('put "{}" "{}"'.format(*pasted)).transaction.encode()
    document = {"then": [{"put": {"key_base64": base64(key), "value_base64": base64(value)}}]}
    assert read == read_document(json.dumps(document)).transaction.encode()


def base64(data: bytes) -> str:
    from fastkv.import_export.records import to_base64

    return to_base64(data)


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("put a", "put requires a value"),
        ("put a b c", "quote an argument that contains spaces"),
        ("putt a b", "unknown step 'putt'; expected one of get, put, del,"),
        ('put a "b', 'unterminated "'),
        ("put a it's", "unterminated '"),
        ("put a b\\q", "invalid escape \\q"),
        ("put a b --ttl soon", "as in 30s"),
        ("put a b --ttl", "--ttl requires a duration"),
        ("put a b --ttl 1 --lease 2", "not both"),
        ("put a b --lease 0", "lease must be from 1 to"),
        ("put a b --if-revision 3", "put has no option --if-revision"),
        ('put "" b', "a key must not be empty"),
        ("incr a --by 1.5", "by must be an integer"),
        ("incr a --by 9223372036854775808", "64-bit integer, got 9223372036854775808"),
        ("del", "delete takes a key, or a prefix"),
        ("del sold:7 --prefix sold", "delete takes a key, or a prefix"),
        ("incr sold:7", "a transaction may write a key only once"),
        ("if a", "invalid condition: expected KEY exists"),
        ("if a revision = x", "revision must be an integer"),
        ("if a revision = -1", "must be from 0 to"),
        ("if --prefix", "requires a prefix"),
    ],
)
def test_an_error_reports_its_line(line: str, said: str) -> None:
    result = run("txn", stdin=f"# a remark\n\nput sold:7 1\n{line}\nget b".encode())
    assert (result.exit_code, result.stdout) == (2, "")
    assert result.stderr.startswith("error: line 4: "), result.stderr
    assert said in result.stderr


@pytest.mark.parametrize(
    ("document", "said"),
    [
        ('{"then": [\n{"get"', "line 2, character 7: invalid JSON"),
        ("[]", "expected an object with if, then, else"),
        ('{"than": []}', "unknown field 'than'"),
        ('{"if": {}}', "if must be a list"),
        ('{"then": [], "then": []}', "duplicate field 'then'"),
        ('{"if": [{"key": "a", "exists": 1}]}', "if[0]: exists must be true or false"),
        ('{"if": [{"key": "a", "revision": "4"}]}', "if[0]: revision must be an integer"),
        ('{"if": [{"key": "a", "value": 4}]}', "if[0]: value must be a string"),
        ('{"if": [{"key": "a", "value": "4", "op": "~"}]}', "if[0]: op must be one of = != < >"),
        ('{"if": [{"key": "a", "value": "4", "version": 3}]}', "if[0]: a comparison needs a key or a prefix"),
        ('{"then": [{"get": "a"}, {"get": 1}]}', "then[1].get: expected an object with key"),
        ('{"then": [{"get": "a", "delete": "b"}]}', "then[0]: a step must have exactly one of"),
        ('{"then": [{"put": {"key": "a", "value": "\\ud800"}}]}', "use value_base64"),
        ('{"then": [{"put": {"key": "a", "value": "", "value_base64": ""}}]}', "value is given twice"),
        ('{"then": [{"put": {"key": "a", "value_base64": "?"}}]}', "value_base64 is not base64"),
        ('{"else": [{"put": {"key": "a", "value": "b", "ttl": true}}]}', "else[0].put: ttl must be"),
        ('{"then": [{"txn": {"else": [{"get": "a"}, {"put": "b"}]}}]}', "txn.else[1].put: value or value_base64"),
        ('{"then": [{"delete": {"prefix": ""}}]}', "prefix must not be empty"),
        ('{"then": [{"delete": "a"}, {"incr": "a"}]}', "then[1].incr: duplicate write of key b'a'"),
        ('{"then": ' + "[" * 100_000, "nested too deeply"),
    ],
)
def test_an_error_in_json_reports_its_location(document: str, said: str) -> None:
    result = run("txn", "--json", stdin=document.encode())
    answer = json.loads(result.stdout)
    assert (result.exit_code, answer["code"]) == (2, "INVALID_REQUEST")
    assert said in answer["error"]


def test_an_empty_transaction_is_refused() -> None:
    assert run("txn", stdin=b" \n").exit_code == 2


@pytest.mark.e2e
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_editor_artefacts_are_tolerated(one_node: str, encoding: str) -> None:
    text = "put marks:a Jörg\r\nget marks:a\r\n".encode(encoding)
    assert run("txn", "--endpoints", one_node, stdin=text).stdout.startswith("marks:a\tJörg\n")


def test_input_that_contradicts_its_byte_order_mark_is_refused() -> None:
    result = run("txn", stdin="put a 1".encode("utf-16")[:-1])
    assert result.exit_code == 2
    assert "has a byte-order mark, but is not valid UTF-16" in result.stderr


def asked(endpoints: str, text: str, *options: str) -> tuple[int, Any]:
    result = run("txn", "--endpoints", endpoints, *options, stdin=text.encode())
    return result.exit_code, json.loads(result.stdout) if options else result.stdout.splitlines()


@pytest.mark.e2e
def test_a_transaction_is_atomic_and_reports_its_results(one_node: str) -> None:
    with connect(one_node) as kv:
        revision = kv.put("txn:a", "5")
        text = f"""
            if txn:a revision = {revision}
            then put txn:b "one\ttwo"
                 incr txn:a
                 get txn:b
                 get txn:c
                 append txn:d xyz
                 del txn:e
                 del --prefix txn:f
                 scan txn: --limit 1
            else get txn:a
        """
        status, lines = asked(one_node, text)
        assert lines == [
            "6", r"txn:b one\ttwo".replace(" ", "\t"), "key not found: txn:c", "3 bytes", "key not found: txn:e",
            "0 deleted", "txn:a\t6", f"revision {revision + 1}",
        ]  # fmt: skip
        assert (status, kv.get("txn:b").revision, kv.get("txn:d").revision) == (0, revision + 1, revision + 1)

        status, answer = asked(one_node, text, "--json")
        item = {"key": "txn:a", "value": "6", "revision": revision + 1, "version": 2, "create_revision": revision}
        assert (status, answer) == (1, {"succeeded": False, "revision": revision + 1, "results": [item]})

        status, answer = asked(one_node, "if txn:a missing\nthen put txn:b lost", "--json")
        assert (status, answer) == (1, {"succeeded": False, "revision": revision + 1, "results": []})
        assert kv.get("txn:b").value == b"one\ttwo"

        steps = [{"incr": "txn:a"}, {"append": {"key": "txn:d", "value": "!"}}, {"delete": "txn:b"}, {"get": "c"}]
        status, answer = asked(one_node, json.dumps({"then": steps}), "--json")
        assert (status, answer["succeeded"], answer["revision"]) == (0, True, revision + 2)
        assert answer["results"] == [
            {"key": "txn:a", "value": "7", "number": 7, "revision": revision + 2},
            {"key": "txn:d", "value_bytes": 4, "revision": revision + 2},
            {"key": "txn:b", "deleted": True},
            {"key": "c", "value": None},
        ]
        status, answer = asked(one_node, "put txn:a 1 --prev\ndel txn:d --prev\ndel txn:e --prev", "--json")
        assert [told.get("deleted") for told in answer["results"]] == [None, True, False]
        assert [told["prev"] and told["prev"]["value"] for told in answer["results"]] == ["7", "xyz!", None]
        assert asked(one_node, "put txn:a 2 --prev\nget txn:a")[1][:2] == ["txn:a\t1", "txn:a\t2"]
        assert asked(one_node, "put txn:a x --lease 99999999", "--json")[1]["code"] == "LEASE_NOT_FOUND"

        inner = {"if": [{"key": "txn:a", "exists": False}], "else": [{"get": "txn:a"}]}
        status, answer = asked(one_node, json.dumps({"if": inner["if"], "else": [{"txn": inner}]}), "--json")
        assert (status, answer["results"][0]["succeeded"]) == (1, False)
        assert answer["results"][0]["results"][0]["value"] == "2"
        assert asked(one_node, json.dumps({"then": [{"txn": inner}]}))[1][0] == "txn:a\t2"


@pytest.mark.e2e
def test_the_deepest_transaction_prints_its_results(one_node: str) -> None:
    document: dict[str, Any] = {"then": [{"incr": "deepest"}]}
    for _ in range(MAX_LEVELS - 1):
        document = {"then": [{"txn": document}]}
    status, answer = asked(one_node, json.dumps(document), "--json")
    for _ in range(MAX_LEVELS):
        (answer,) = answer["results"]
    assert (status, answer["number"]) == (0, 1)
