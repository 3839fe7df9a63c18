"""Escapes in the strings of a path (RFC 9535, 2.3.1.1), and regular expressions that cannot be compiled."""

import json

import pytest

from tests.core.redis.json.replies import refusal, reply_to
from tests.core.redis.local import LocalEngine


def with_document(document) -> LocalEngine:
    engine = LocalEngine()
    engine("JSON.SET", "k", "$", json.dumps(document))
    return engine


def get(engine: LocalEngine, path: str):
    return json.loads(reply_to(engine, "JSON.GET", "k", path))


@pytest.mark.parametrize("text", ["Köln", "😀", "\b\f\n\r\t", "\0\x1f\x7f", "C:\\new\\u00f6", "\"it's\"", "\u2028"])
def test_a_string_from_json_dumps_means_the_same_in_a_path(text: str) -> None:
    engine, quoted = with_document({"list": [text, "other"]}), json.dumps(text)
    assert engine("JSON.DEL", "k", f"$.list[?(@ != {quoted})]") == b":1\r\n"
    assert engine("JSON.SET", "k", f"$[{quoted}]", "1") == b"+OK\r\n"
    assert get(engine, ".") == {"list": [text], text: 1}
    assert get(with_document({text: 2}), f"[{quoted}]") == 2


def test_escapes_that_json_dumps_does_not_write() -> None:
    engine = with_document({"a/b": 1, "it's": 2, "😀": 3})
    assert get(engine, r"""$['a\/b', 'it\'s', '\uD83D\uDE00']""") == [1, 2, 3]


@pytest.mark.parametrize("escape", [r"\d", r"\u00f", r"\U000000f6", r"\ud83d", r"\ude00", r"\ud83d\u0041"])
def test_an_invalid_escape_is_refused_with_its_position(escape: str) -> None:
    error = refusal(with_document(["a"]), "JSON.DEL", "k", f'$[?(@ != "ab{escape}")]')
    assert "position 13: expected an escape" in error


@pytest.mark.parametrize("pattern", [r'"\bK\u00f6ln\s\d\.$"', json.dumps(r"\bKöln\s\d\.$")])
def test_a_regular_expression_keeps_its_own_escapes(pattern: str) -> None:
    engine = with_document(["in Köln 1.", "inKöln 1.", "in Köln 12"])
    assert get(engine, f"$[?(@ =~ {pattern})]") == ["in Köln 1."]


@pytest.mark.parametrize("pattern", ["(ab){1001}", "(", "a(?=b)", r"(a)\1", "(\r\n"])
def test_a_regular_expression_that_cannot_be_compiled_is_refused(pattern: str) -> None:
    engine = with_document([{"text": "ab" * 1001, "pattern": pattern}])
    for source in json.dumps(pattern), "@.pattern":
        error = refusal(engine, "JSON.DEL", "k", f"$[?(!(@.text =~ {source}))]")
        assert error.startswith("-ERR invalid regular expression: ")
        assert error.count("\n") == 1
