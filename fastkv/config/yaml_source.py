"""A configuration file as a tree with line numbers, so that errors can name the line.

The YAML is composed, not loaded: each node keeps its position, duplicate keys are detected, and the result contains
only strings, lists and mappings. `parsers` interprets the strings.
"""

import difflib
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import yaml

from fastkv.config.names import name_hint
from fastkv.errors import ConfigError
from fastkv.support.byte_order_marks import marked_encoding
from fastkv.support.lookalikes import describe, explain, find_lookalike, is_invisible
from fastkv.support.redaction import HIDDEN, redact

FILE_LIMIT_BYTES = 1 << 20
NULL_SPELLINGS = ("", "~", "null", "Null", "NULL")
"""The YAML spellings of null."""

_FREE_TEXT = re.compile(r""""(?:[^"\\\n]|\\.)*"|'[^'\n]*'|(?<![^ \t\r\n])#[^\r\n]*""")
"""Matches quoted strings and comments, in which any character may be intended."""
_LINE_BREAK = re.compile(r"\r\n?|\n")
_QUOTED_INPUT = re.compile(r"""(?:, but found|(?<=character)|(?<=alias)|(?<=handle)) (?!'<)(?:'.*'|".*")| byte 0x.*""")
"""Matches the parts of a PyYAML message that quote the file, which may hold a password, but not `'<token>'` names."""
_AFTER_KEY = re.compile(r"(?s)([\s:=\uff1a]).+")
"""Matches the value that ends up in a key if the space after the colon is missing or `=` is used instead."""
_SECRET_LINE = re.compile(r"pass|secret|token|admin_file|@", re.IGNORECASE)


class Element:
    """A YAML node and its position in the file."""

    __slots__ = ("_node", "file", "line", "path")

    def __init__(self, node: yaml.Node, file: str, path: str, line: int) -> None:
        self._node = node
        self.file = file
        self.line = line
        """The line number of the key, starting at 1."""
        self.path = path
        """The dotted key, such as `raft.election_timeout_ms`; empty for the whole file."""

    @property
    def location(self) -> str:
        """`file:line` of this element."""
        return f"{self.file}:{self.line}"

    def error(self, problem: str) -> ConfigError:
        """Return a ConfigError about this element."""
        key = f"{self.path}: " if self.path else ""
        return ConfigError(f"{self.location}: {redact(key)}{redact(problem)}")

    @property
    def is_mapping(self) -> bool:
        return isinstance(self._node, yaml.MappingNode)

    @property
    def is_empty(self) -> bool:
        """Whether the value is null, as it is for a key whose children are all commented out."""
        node = self._node
        return isinstance(node, yaml.ScalarNode) and node.value in NULL_SPELLINGS and node.style is None

    def text(self) -> str:
        """Return the scalar value as written. Raise ConfigError for a list or a mapping."""
        if not isinstance(self._node, yaml.ScalarNode):
            raise self.error("expected a single value, not a list or a mapping")
        if self._node.style is None:
            # Only an ASCII space starts a comment, so the comment would silently become part of the value.
            for before in filter(is_invisible, re.findall("(.)#", self._node.value)):
                raise self.error(f"the space before the comment contains {describe(before)}, or quote the value")
        try:
            # Join surrogate pairs: JSON writes a character above U+FFFF as two escapes.
            return str(self._node.value).encode("utf-16", "surrogatepass").decode("utf-16")
        except UnicodeError:
            raise self.error("contains an unpaired surrogate: a \\u escape without its second half") from None

    def joined_text(self) -> str:
        """Return the scalar value, or the items of a list separated by commas."""
        nodes = self._node.value if isinstance(self._node, yaml.SequenceNode) else [self._node]
        return ",".join(Element(node, self.file, self.path, self.line).text() for node in nodes)

    def content(self) -> Any:
        """Return the subtree as dictionaries, lists and strings."""
        if self.is_mapping:
            return {key: child.content() for key, child in self.children()}
        if isinstance(self._node, yaml.SequenceNode):
            return [Element(node, self.file, self.path, self.line).content() for node in self._node.value]
        return None if self.is_empty else self.text()

    def children(self) -> Iterator[tuple[str, Element]]:
        """Yield the entries of a mapping in order. Raise ConfigError for a non-mapping or a duplicate key."""
        if self.is_empty:
            return
        if not isinstance(self._node, yaml.MappingNode):
            if isinstance(self._node, yaml.ScalarNode):
                start, end = self._node.start_mark, self._node.end_mark
                _reject_lookalike(self.file, (start.buffer or "")[start.pointer : end.pointer], start.line + 1)
            raise self.error("expected a mapping: indented `key: value` lines")
        seen: dict[str, str] = {}
        for key_node, value_node in self._node.value:
            if not isinstance(key_node, yaml.ScalarNode):
                raise ConfigError(f"{self.file}:{key_node.start_mark.line + 1}: a key must not be a list or a mapping")
            key = str(key_node.value)
            path = f"{self.path}.{_without_value(key)}" if self.path else _without_value(key)
            child = Element(value_node, self.file, path, key_node.start_mark.line + 1)
            if key in seen:
                raise child.error(f"duplicate key, first defined at {seen[key]}")
            seen[key] = child.location
            yield key, child

    def known_children(self, allowed: Iterable[str]) -> Iterator[tuple[str, Element]]:
        """Yield the entries like `children`, and raise ConfigError for a key that is not in `allowed`."""
        names = list(allowed)
        for key, child in self.children():
            if key not in names:
                _reject_lookalike(self.file, key, child.line)
                foreign = explain(_without_value(key), ascii_only=True)
                hint = name_hint(key)
                raise child.error(f"unknown key {_without_value(key)!r}{foreign}{hint}{suggestion(key, names)}")
            yield key, child


def _reject_lookalike(file: str, source: str, first_line: int) -> None:
    """Raise ConfigError if a part of a file that is invalid has a character that imitates YAML's syntax."""
    for line, text in enumerate(_LINE_BREAK.split(source), first_line):
        # A value may be a password, of which only an invisible character is named.
        key, colon, value = _FREE_TEXT.sub("", text).partition(":")
        if found := find_lookalike(key + colon + "".join(filter(is_invisible, value))):
            raise ConfigError(f"{file}:{line}: contains {describe(found)}") from None


def _without_value(key: str) -> str:
    return _AFTER_KEY.sub(rf"\1{HIDDEN}", key)


def suggestion(word: str, known: Iterable[str]) -> str:
    """Return the suffix for an "unknown X" message: the closest match, and all known words."""
    names = list(known)
    close = difflib.get_close_matches(word, names, n=1)
    meant = f"; did you mean {close[0]!r}?" if close else ";"
    return f"{meant} allowed: {', '.join(names)}"


def read_document(path: Path) -> Element | None:
    """Return the root element, or None for an empty file. Raise ConfigError if it is unreadable or invalid YAML."""
    try:
        data = path.read_bytes()
    except OSError as error:
        raise ConfigError(f"cannot read the configuration {path}: {error.strerror}") from None
    if len(data) > FILE_LIMIT_BYTES:
        raise ConfigError(f"{path}: configuration file too large: {len(data)} bytes, the limit is {FILE_LIMIT_BYTES}")
    text = _decoded(path, data)
    try:
        root = yaml.compose(text, Loader=_Loader)
    except yaml.MarkedYAMLError as error:
        _reject_lookalike(str(path), text, 1)       # PyYAML would blame a later line
        line = f":{error.problem_mark.line + 1}" if error.problem_mark else ""
        problem = _QUOTED_INPUT.sub("", error.problem or "")
        column = f" (column {error.problem_mark.column + 1})" if error.problem_mark else ""
        raise ConfigError(f"{path}{line}: not valid YAML: {problem}{column}") from None
    except yaml.reader.ReaderError as error:
        line_number = text.count("\n", 0, error.position) + 1
        raise ConfigError(
            f"{path}:{line_number}: contains the control character {error.character:#04x}: is the file saved as UTF-8?"
        ) from None
    return None if root is None else Element(root, str(path), "", root.start_mark.line + 1)


def _decoded(path: Path, data: bytes) -> str:
    """Decode a file by its byte-order mark, or else as UTF-8."""
    try:
        return data.decode(marked_encoding(data) or "utf-8")
    except UnicodeDecodeError as error:
        text, at = error.object.decode(error.encoding, "replace"), error.start
        line_number = error.object[:at].decode(error.encoding).count("\n") + 1
        is_secret = _SECRET_LINE.search(text.split("\n")[line_number - 1])
        byte = "a byte" if is_secret else f"the byte {error.object[at]:#04x}"
        raise ConfigError(
            f"{path}:{line_number}: {byte} is not valid {error.encoding.upper()}: save the file as UTF-8"
        ) from None


class _Loader(yaml.SafeLoader):
    """A PyYAML loader that accepts tabs wherever YAML allows them: between values, before a comment, and in JSON."""

    def scan_to_next_token(self) -> None:
        """Skip to the start of the next token."""
        super().scan_to_next_token()
        while self.peek() == "\t":
            before = self.buffer[self.pointer - self.column : self.pointer]
            while self.peek() in " \t":
                self.forward()
            if not self.flow_level and not before.strip() and self.peek() not in "#\r\n\0":
                raise yaml.scanner.ScannerError(None, None, "a tab indents the line: use spaces", self.get_mark())
            super().scan_to_next_token()
