"""Runs the regular expressions of filters with RE2, without stalling the node (docs/adr/0196).

RE2 can pause neither while it compiles nor while it searches. The compiler holds the GIL, so a pattern is measured
first, and refused if it could take long. A search releases the GIL, so a long one runs on another thread.
"""

import re
from concurrent.futures import ThreadPoolExecutor, wait
from functools import lru_cache
from typing import Any, NamedTuple

from fastkv._core.redis.errors import ReplyError
from fastkv._core.redis.json.text import Budget

MAX_PATTERN_BYTES = 4096
MAX_ITEMS = 4096
"""Of a pattern whose counted repetitions are written out. Compiling takes time in proportion to their square."""
MAX_UNICODE_CLASSES = 64
"""Parsing one takes as long as parsing a thousand other items."""
PATTERN_MEMORY_BYTES = 5 << 20
STEPS_PER_ITEM = 32
"""A Unicode class has a thousand instructions, but a search runs only about this many of them on one byte."""
MAX_SEARCH_STEPS = 200_000_000
"""A search cannot be stopped."""
SHORT_SEARCH_STEPS = 500_000
WAIT_S = 0.002
"""For the thread, between two chances to pause."""

_CHARACTER = r"(?: \\x\{[^}]*\} | \\x.. | \\[0-7]{1,3} | \\. | . )"
_NAMED_CLASS = r"(?: \\[pP] (?: \{[^}]*\} | . ) | \\[dDsSwW] )"
_MEMBER = rf"(?> \[:\^?[a-z]+:\] | {_NAMED_CLASS} | {_CHARACTER} (?: - (?!\]) {_CHARACTER} )? )"
_TOKEN = re.compile(
    rf"""
    \\Q (?P<quoted> .*? ) (?: \\E | \Z )
    | (?P<flags> \(\? [-a-zA-Z]* \) )
    | (?P<open> \( (?: \? [-a-zA-Z]* : | \? P? < [^>]* > )? )
    | (?P<close> \) )
    | (?P<count> \{{ (?P<least> 0 | [1-9][0-9]{{0,8}} ) (?: , (?P<most> 0 | [1-9][0-9]{{0,8}} )? )? \}} )
    | \[ \^?+ {_MEMBER} (?: (?!\]) {_MEMBER} )*+ \]?
    | {_NAMED_CLASS} | {_CHARACTER}
    """,
    re.DOTALL | re.VERBOSE,
)
"""Splits a valid pattern as RE2 does."""
_MAX_COUNT = 1000
"""RE2 refuses a higher one before it compiles anything."""

_searcher = ThreadPoolExecutor(1, "regular expressions")


class _Compiled(NamedTuple):
    expression: Any
    steps_per_byte: int
    """In the worst case."""


def search(budget: Budget, pattern: bytes, subject: bytes) -> bool:
    """Return whether a pattern matches anywhere. Raises ReplyError if it is invalid or too complex."""
    if len(pattern) > MAX_PATTERN_BYTES:
        raise ReplyError(b"ERR regular expression too long: the limit is %d bytes" % MAX_PATTERN_BYTES)
    misses = _compile.cache_info().misses
    compiled = _compile(pattern)
    budget.spend(100_000 if _compile.cache_info().misses > misses else 50)
    if isinstance(compiled, bytes):
        raise ReplyError(compiled)
    steps = compiled.steps_per_byte * len(subject)
    if steps > MAX_SEARCH_STEPS:
        raise ReplyError(
            b"ERR the regular expression is too complex for a string of %d bytes: its limit is %d; simplify it"
            % (len(subject), MAX_SEARCH_STEPS // compiled.steps_per_byte)
        )
    budget.spend(steps // 8)
    if steps <= SHORT_SEARCH_STEPS:
        return compiled.expression.search(subject) is not None
    found = _searcher.submit(compiled.expression.search, subject)
    try:
        while not wait([found], WAIT_S).done:
            budget.count_wait(WAIT_S)
    finally:
        found.cancel()
    return found.result() is not None


def count_items(pattern: str) -> int:
    """Return how many characters, classes, operators and groups a pattern has, with each `x{n,m}` as m times `x`."""
    enclosing: list[int] = []
    items = last = 0        # of the current group, and of what a count would repeat
    for token in _TOKEN.finditer(pattern):
        match token.lastgroup:
            case "open":
                enclosing.append(items)
                items = last = 0
            case "close" if enclosing:
                last = items + 1
                items = enclosing.pop() + last
            case "count":
                count = int(token["most"] or token["least"])
                added = last * (count - 1 if 0 < count <= _MAX_COUNT else 0) + 1
                items, last = items + added, last + added
            case "quoted":
                items, last = items + len(token["quoted"]), 1 if token["quoted"] else last
            case "flags":
                continue
            case _:
                items, last = items + 1, last + 1 if token[0] in "*+?" else 1
    return items


@lru_cache(maxsize=8)
def _compile(pattern: bytes) -> _Compiled | bytes:
    """Return a pattern that runs in linear time, or the text of the error."""
    import re2  # type: ignore[import-untyped]  # only these filters need it

    too_complex = b"ERR the regular expression is too complex: "
    if (items := count_items(pattern.decode())) > MAX_ITEMS:
        return too_complex + b"its repetitions expand to more than %d items; use + or smaller counts" % MAX_ITEMS
    if pattern.lower().count(rb"\p") > MAX_UNICODE_CLASSES:
        return too_complex + b"it has more than %d Unicode classes; use fewer" % MAX_UNICODE_CLASSES
    options = re2.Options()
    options.max_mem, options.log_errors, options.never_capture = PATTERN_MEMORY_BYTES, False, True
    try:
        expression = re2.compile(pattern, options)
    except re2.error as error:
        if "too large" in str(error):
            return too_complex + b"it needs more than %d MiB; use + or smaller counts" % (PATTERN_MEMORY_BYTES >> 20)
        reason = b" ".join(error.args[0][:200].split())
        return b"ERR invalid regular expression: %b; use the syntax of RE2, which repeats at most 1000 times" % reason
    finally:
        re2.purge()     # its own cache would keep 128
    return _Compiled(expression, min(expression.programsize, STEPS_PER_ITEM * (items + 1)))
