"""Regular expressions: those that people write are accepted, and none can stall a node."""

import json
import random
import threading

import pytest
import re2

from fastkv._core.redis.json import patterns
from tests.core.redis.json.replies import refusal, reply_to
from tests.core.redis.local import LocalEngine


def filter_for(pattern: str) -> str:
    return f"$[?(@ =~ {json.dumps(pattern)})]"


def with_strings(*strings: str, duration_ms: int = 600_000) -> LocalEngine:
    engine = LocalEngine(duration_ms=600_000)
    engine("JSON.SET", "k", "$", json.dumps(strings))
    engine.set_limits(duration_ms=duration_ms)
    return engine


@pytest.mark.parametrize(("pattern", "matching"), [
    (r"^\p{L}{2,64}$", "Ελένη"),
    (r"^[\p{L}\p{M}\p{N} .'-]{1,100}$", "Zoë O'Neill"),
    (r"^\p{L}{1,255}$", "名前"),
    (r"(?i)^\p{Lu}\p{Ll}{1,30}( \p{Lu}\p{Ll}{1,30}){0,3}$", "Émile Zola"),
    (r"^[\w.+-]{1,64}@(?:[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?\.){1,8}[a-z]{2,63}$", "a.b@example.org"),
    (r"^[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}$", "123e4567-e89b-12d3-a456-426614174000"),
    (r"^((25[0-5]|2[0-4]\d|1?\d?\d)\.){3}(25[0-5]|2[0-4]\d|1?\d?\d)$", "127.0.0.1"),
    (r"^https?://[^\s/]{1,253}(/\S{0,1000})?$", "https://example.org/ä"),
    (r"(?s)^.{1,1000}$", "a\nb"),
])  # fmt: skip
def test_common_patterns_are_accepted(pattern: str, matching: str) -> None:
    engine = with_strings("", matching, "a long text, " * 1000)
    assert json.loads(reply_to(engine, "JSON.GET", "k", filter_for(pattern))) == [matching]


@pytest.mark.parametrize("pattern", [
    pytest.param("a{0,1000}" * 32, id="adjacent"),
    pytest.param("(" + "(a" * 300 + ")?" * 300 + "){300}", id="nested"),
    "(abcde)(?i){0,1000}",
    r"(abcde)\Q\E{0,1000}",
    r"([)]\)\Q)\Ede){0,1000}",
    "[+-[:alpha:](abcde){0,1000}]",
    pytest.param("(?i)" + r"\PL" * 1000, id="classes"),
])  # fmt: skip
def test_a_pattern_that_compiles_slowly_never_reaches_re2(pattern: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(re2, "compile")
    assert "too complex" in refusal(with_strings("a"), "JSON.DEL", "k", filter_for(pattern))


def test_a_pattern_that_needs_too_much_memory_is_refused() -> None:
    assert "needs more than" in refusal(with_strings("a"), "JSON.DEL", "k", filter_for(r"\p{L}{1000}"))


def test_the_count_of_items_bounds_what_re2_compiles() -> None:
    """A part that the count took for a class or a literal would make RE2's program larger than the count allows."""
    parts = [
        *"()()[]]^-|?*ab\\", "(?i)", "(?:", "(?P<n>", r"\Q", r"\E", "[:alpha:]", r"\x41", r"\101", r"\x{41}", r"\d",
        "{0}", "{02}", "{9,}", "{200}", "{0,200}", "(cdefghijklmnopqrstuvwxyzcdefghijklmnopqrstuvwxyz)",
    ]  # fmt: skip
    rng, options, valid = random.Random(1), re2.Options(), 0
    options.log_errors, options.never_capture, options.encoding = False, True, re2.Options.Encoding.LATIN1
    for _ in range(20_000):
        pattern = "".join(rng.choices(parts, k=rng.randrange(1, 9)))
        items = patterns.count_items(pattern)
        try:
            instructions = re2.compile(pattern.encode(), options).programsize
        except re2.error:
            continue
        valid += 1
        assert instructions <= 12 * (items + 2), pattern
    assert valid > 2000


def test_a_search_does_not_backtrack() -> None:
    engine = with_strings("a" * 300_000 + "!")
    assert reply_to(engine, "JSON.GET", "k", filter_for("^(a+)+$")) == "[]"
    assert "too complex for a string of 300001 bytes" in refusal(engine, "JSON.GET", "k", filter_for(".{900}b"))


def test_a_command_pauses_during_a_long_search_and_ends_at_the_time_limit() -> None:
    engine, is_released = with_strings("a" * 100_000, duration_ms=50), threading.Event()
    patterns._searcher.submit(is_released.wait)     # the search cannot end before the command does
    pauses: list[int] = []
    engine.on_pause = lambda: pauses.append(1)
    try:
        assert "limits.request_duration_ms" in refusal(engine, "JSON.DEL", "k", filter_for("a.{9}b"))
    finally:
        is_released.set()
    assert pauses
