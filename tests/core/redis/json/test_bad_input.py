"""Invalid and excessive input gets an error, and changes nothing."""

import pytest

from tests.core.redis.json.replies import refusal
from tests.core.redis.local import LocalEngine


@pytest.mark.parametrize(("text", "message"), [
    (b"", "line 1 column 1: expected a value"),
    (b'{\r\n  "a": 1,\r\n}', "line 3 column 1: expected a name in double quotes"),
    (b"{'a': 1}", "line 1 column 2: expected a name in double quotes"),
    (b"[1 2]", "line 1 column 4: expected a comma or ]"),
    (b"[NaN]", "line 1 column 2: expected a value"),
    (b"[1e999]", "line 1 column 2"),
    (b'["\xe4"]', "line 1 column 2"),
    (b'["\\ud800"]', "line 1 column 2"),
    (b"1\0", "line 1 column 2: expected the end of the text"),
    (b'["a\\"]', "line 1 column 2: the string has no closing quote"),
    pytest.param(b"0." + b"1" * 100_000, "line 1 column 1: the number has more than 65536 digits", id="digits"),
    pytest.param(b"[" * 1_000_000, "line 1 column 257: it is nested more than 256 levels deep", id="deep"),
])  # fmt: skip
def test_invalid_json(text: bytes, message: str) -> None:
    assert f"invalid JSON at {message}" in refusal(LocalEngine(), "JSON.SET", "k", "$", text)


@pytest.mark.parametrize(("path", "message"), [
    ("$.", "position 3: expected a name"),
    ("$.a[", "position 5: expected an index"),
    ("$.a[1", "position 6: expected ]"),
    ("$[?(@.a == )]", "position 12: expected @"),
    (b"$.\xff", "position 3: it is not UTF-8"),
    pytest.param("$[?" + "(" * 5000, "at most 32 levels", id="deep"),
    pytest.param("$" + ".a" * 9000, "path too long", id="long"),
])  # fmt: skip
def test_invalid_paths(path: str | bytes, message: str) -> None:
    engine = LocalEngine()
    engine('JSON.SET k $ {"a":[1]}')
    assert message in refusal(engine, "JSON.DEL", "k", path)


def test_a_document_cannot_grow_beyond_the_limits() -> None:
    engine = LocalEngine(value_limit_bytes=1 << 20, memory_bytes=32 << 20, duration_ms=600_000)
    assert engine("JSON.SET", "deep", "$", "[" * 256 + "]" * 256) == b"+OK\r\n"
    assert engine("JSON.RESP deep").count(b"+[") == 256
    assert "nested more than 256" in refusal(engine, "JSON.ARRAPPEND", "deep", "$" + "[0]" * 255, "[]")
    engine("JSON.SET", "wide", "$", str([0] * 10_000))
    assert "limits.value_bytes" in refusal(engine, "JSON.SET", "wide", "$[*]", f'"{"x" * 200}"')
    assert "limits.request_memory_bytes" in refusal(engine, "JSON.SET", "wide", "$[*]", f'"{"x" * 500_000}"')
    assert "limits.request_memory_bytes" in refusal(engine, "JSON.GET", "deep", "$..*..*..*..*")


def test_a_slow_path_pauses_and_ends_at_the_time_limit() -> None:
    engine, pauses = LocalEngine(), []
    engine("JSON.SET", "k", "$", str([[0]] * 10_000))
    engine.set_limits(duration_ms=100)
    engine.on_pause = lambda: pauses.append(1)
    assert "limits.request_" in refusal(engine, "JSON.DEL", "k", "$[?($[?($[?(@ == 1)])])]")
    assert pauses
