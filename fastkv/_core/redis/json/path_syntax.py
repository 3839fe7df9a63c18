"""Parses JSONPath as RedisJSON reads it, but with the escapes of RFC 9535, and the legacy paths without `$`."""

import re
from functools import lru_cache
from typing import NamedTuple, NoReturn

import orjson

from fastkv._core.redis.errors import ReplyError
from fastkv._core.redis.json.values import encode

MAX_PATH_BYTES = 16_384
MAX_NESTING = 32
CACHED_PATH_BYTES = 256


class Names(NamedTuple):
    """Selects the fields with these names, which are JSON strings."""

    names: tuple[bytes, ...]


class Indexes(NamedTuple):
    """Selects these elements."""

    indexes: tuple[int, ...]


class Descendants(NamedTuple):
    """Selects a value and everything in it."""


class Filter(NamedTuple):
    """Selects the fields or elements for which a test holds; without one, all."""

    test: Test | None


class Query(NamedTuple):
    """A path within a filter."""

    is_absolute: bool
    steps: tuple[Step, ...]


class Comparison(NamedTuple):
    """Compares two queries or JSON values. Without an operator, it tests whether the left one exists."""

    left: Query | bytes
    operator: str = ""
    right: Query | bytes = b""


class Logic(NamedTuple):
    """Combines tests with `&&` or `||`, or negates one with `!`."""

    operator: str
    tests: tuple[Test, ...]


Step = Names | Indexes | slice | Descendants | Filter
Test = Comparison | Logic


class Path(NamedTuple):
    """A parsed path. A legacy one stands for a single value, and the others for a list of matches."""

    text: bytes
    is_legacy: bool
    steps: tuple[Step, ...]


_NAME = re.compile(r"[\w\-`~+#%$^/:\x80-\U0010ffff]+")
_STRING = re.compile(r"""'((?:[^'\\]|\\.)*+)'|"((?:[^"\\]|\\.)*+)" """, re.DOTALL | re.VERBOSE)
_ESCAPE = re.compile(r"(?s)\\u(?i:d[89ab][0-9a-f]{2})\\u(?i:d[c-f][0-9a-f]{2})|\\u(?i:(?!d[89a-f])[0-9a-f]{4})|\\(.)")
"""A surrogate pair, another code point, or else the character after the backslash."""
_ESCAPED = dict(zip("fnrt/\\'\"", "\f\n\r\t/\\'\"", strict=True))
_INDEX = re.compile(r"-?[0-9]{1,18}")
_STRIDE = re.compile(r"[1-9][0-9]{0,17}")
_LITERAL = re.compile(r"-?(0|[1-9][0-9]{0,99})(\.[0-9]+)?([eE][-+]?[0-9]{1,2})?|true|false|null")
_OPERATOR = re.compile(r">=|<=|==|!=|=~|>|<")


def parse_path(text: bytes) -> Path:
    """Parse a path. Raises ReplyError, with the position, if it is invalid."""
    return _parse_short(text) if len(text) <= CACHED_PATH_BYTES else _parse(text)


def _parse(text: bytes) -> Path:
    if len(text) > MAX_PATH_BYTES:
        raise ReplyError(b"ERR path too long: it has %d bytes, and the limit is %d" % (len(text), MAX_PATH_BYTES))
    try:
        parser = _Parser(text.decode())
    except UnicodeDecodeError as error:
        raise ReplyError(b"ERR invalid path at position %d: it is not UTF-8" % (error.start + 1)) from None
    is_legacy = text[:2] not in (b"$", b"$.", b"$[")
    if text == b".":
        return Path(text, True, ())
    parser.at = 0 if is_legacy else 1
    steps = parser.steps()
    if parser.at < len(parser.text) or (is_legacy and not steps):
        parser.fail("a dot or an opening bracket" if steps or not is_legacy else "a name")
    return Path(text, is_legacy, steps)


_parse_short = lru_cache(maxsize=1024)(_parse)


class _Parser:
    def __init__(self, text: str) -> None:
        self.text = text
        self.at = self._nesting = 0

    def fail(self, expected: str) -> NoReturn:
        """Raise the error for the current position."""
        raise ReplyError(f"ERR invalid path at position {self.at + 1}: expected {expected}".encode())

    def _skip_spaces(self) -> None:
        while self.text.startswith(" ", self.at):
            self.at += 1

    def _take(self, token: str) -> bool:
        self._skip_spaces()
        if found := self.text.startswith(token, self.at):
            self.at += len(token)
        return found

    def _match(self, pattern: re.Pattern[str]) -> str:
        self._skip_spaces()
        found = pattern.match(self.text, self.at)
        self.at = found.end() if found else self.at
        return found[0] if found else ""

    def _expect(self, token: str) -> None:
        if not self._take(token):
            self.fail(token)

    def steps(self) -> tuple[Step, ...]:
        """Parse as many steps as there are. The first needs no dot."""
        steps = [first] if (first := self._selector()) is not None else []
        while True:
            if self._take(".."):
                steps.append(Descendants())
            elif not self._take(".") and not self.text.startswith("[", self.at):
                return tuple(steps)
            if (step := self._selector()) is None:
                self.fail("a name, * or an opening bracket")
            steps.append(step)

    def _selector(self) -> Step | None:
        if self._take("*"):
            return Filter(None)
        if self._take("["):
            step = self._bracket()
            self._expect("]")
            return step
        name = self._match(_NAME)
        return Names((encode(name),)) if name else None

    def _bracket(self) -> Step:
        if self._take("*"):
            return Filter(None)
        if self._take("?"):
            return Filter(self._logic("||"))
        if names := [name] if (name := self._string()) else []:
            while self._take(","):
                names.append(self._string() or self.fail("a name in quotes"))
            return Names(tuple(names))
        first = self._match(_INDEX)
        if self._take(":"):
            stop, stride = self._match(_INDEX), self._match(_STRIDE) if self._take(":") else ""
            return slice(*(int(number) if number else None for number in (first, stop, stride)))
        indexes = [first or self.fail("an index, a slice, a name in quotes, * or a filter")]
        while self._take(","):
            indexes.append(self._match(_INDEX) or self.fail("an index"))
        return Indexes(tuple(map(int, indexes)))

    def _string(self, *, is_pattern: bool = False) -> bytes:
        """Return a quoted string as JSON, or nothing. A pattern keeps RE2's own escapes, such as a word boundary."""
        quoted = self._match(_STRING)

        def unescape(found: re.Match[str]) -> str:
            if found[1] is None:
                return str(orjson.loads(f'"{found[0]}"'))
            if found[1] in _ESCAPED:
                return _ESCAPED[found[1]]
            if is_pattern:
                return found[0]
            if found[1] != "b":
                self.at += found.start() - len(quoted)
                self.fail(r"an escape as in JSON, such as \n or \u00f6; write a backslash as \\")
            return "\b"

        return encode(_ESCAPE.sub(unescape, quoted)[1:-1]) if quoted else b""

    def _logic(self, operator: str) -> Test:
        tests: list[Test] = []
        while not tests or self._take(operator):
            tests.append(self._logic("&&") if operator == "||" else self._test())
        return Logic(operator, tuple(tests)) if tests[1:] else tests[0]

    def _test(self) -> Test:
        self._nesting += 1
        if self._nesting > MAX_NESTING:
            self.fail(f"at most {MAX_NESTING} levels of nesting")
        test: Test
        if self._take("!"):
            test = Logic("!", (self._test(),))
        elif self._take("("):
            test = self._logic("||")
            self._expect(")")
        else:
            left, operator = self._term(), self._match(_OPERATOR)
            test = Comparison(left, operator, self._term(is_pattern=operator == "=~") if operator else b"")
        self._nesting -= 1
        return test

    def _term(self, *, is_pattern: bool = False) -> Query | bytes:
        if (is_absolute := self._take("$")) or self._take("@"):
            return Query(is_absolute, self.steps())
        literal = self._string(is_pattern=is_pattern) or self._match(_LITERAL).encode()
        return literal or self.fail("@, $, a string, a number or a boolean")
