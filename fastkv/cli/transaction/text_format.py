"""Parses the text format of transactions, which has one condition or step per line.

    if    stock:7 revision = 41
          order:9 missing
    then  put stock:7 4
          put order:9 "two of them" --ttl 1h
    else  get stock:7

`if`, `then` and `else` may also be on their own lines. A step is written like the command with the same name. A word
may be quoted, and uses the escapes that `fastkv scan` prints.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from fastkv.cli import ALIASES
from fastkv.cli.options import parse_duration
from fastkv.cli.transaction.builder import VERBS, Branch, Kind, TransactionBuilder
from fastkv.errors import FastKVError, RequestError
from fastkv.wire.transaction_json import COMPARED, RELATIONS

COMMANDS = {"del" if verb == "delete" else verb: verb for verb in VERBS}
"""Maps command names to operations."""

_PART = re.compile(r"""'([^']*)'|"((?:[^"\\]|\\.)*)"|((?:[^\s"'\\]|\\.)+)""")
_ESCAPE = re.compile(r"\\(x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}|.)")
_CONTROLS = {"n": "\n", "r": "\r", "t": "\t"}
_PUNCTUATION = "\\\"'# "


class Word(NamedTuple):
    """A token of a line."""

    text: bytes
    bare: bool
    """Whether the word is unquoted. Only an unquoted word can be a keyword or an option."""

    def __str__(self) -> str:
        return self.text.decode(errors="backslashreplace")


def read_lines(text: str) -> TransactionBuilder:
    """Parse a transaction. Raises RequestError with the number of the invalid line."""
    builder = TransactionBuilder()
    part = "then"
    bare_if = 0     # the number of a line with an `if` that no condition has followed yet
    for number, line in enumerate(text.split("\n"), start=1):
        if line.lstrip().startswith("#"):
            continue
        try:
            words = list(_words(line))
            if words and words[0].bare and str(words[0]).removesuffix(":") in ("if", "then", "else"):
                part = str(words.pop(0)).removesuffix(":")
                bare_if = number if part == "if" else bare_if
            if words and part == "if":
                _require(builder, words)
                bare_if = 0
            elif words:
                _add(builder.then if part == "then" else builder.otherwise, words)
        except (ValueError, FastKVError) as error:
            raise RequestError(f"line {number}: {error}") from None
    if bare_if:
        raise RequestError(f"line {bare_if}: `if` has no condition; add one, or remove it to write unconditionally")
    return builder


def _words(line: str) -> Iterator[Word]:
    at, end = 0, len(line)
    while at < end:
        if line[at].isspace():
            at += 1
            continue
        text, bare = "", True
        while at < end and not line[at].isspace():
            found = _PART.match(line, at)
            if found is None:
                raise ValueError(f"unterminated {line[at]}; write \\{line[at]} for the literal character")
            quoted, escaped, plain = found.groups()
            text += quoted if quoted is not None else _ESCAPE.sub(_unescaped, escaped if plain is None else plain)
            bare, at = bare and plain is not None, found.end()
        yield Word(text.encode(errors="surrogateescape"), bare)


def _unescaped(found: re.Match[str]) -> str:
    escape = found[1]
    if len(escape) == 1:
        if escape not in _CONTROLS and escape not in _PUNCTUATION:
            raise ValueError(f"invalid escape \\{escape}; write \\\\ for a backslash")
        return _CONTROLS.get(escape, escape)
    code = int(escape[1:], 16)
    # A single byte above 0x7f is not valid UTF-8, so represent it as surrogateescape does.
    return chr(code + 0xDC00 if escape[0] == "x" and code > 0x7F else code)


def _require(builder: TransactionBuilder, words: list[Word]) -> None:
    """Parse a condition: `KEY exists`, `KEY missing` or `KEY revision = 41`. `--prefix PREFIX` may replace KEY."""
    prefix = words.pop(0) if words[0].bare and words[0].text == b"--prefix" else None
    if not words:
        raise ValueError("--prefix requires a prefix")
    name = words.pop(0).text
    which = {"key" if prefix is None else "prefix": name}
    match list(map(str, words)):
        case ["exists" | "missing" as wanted]:
            builder.require({**which, "exists": wanted == "exists"})
        case [what, relation, text] if what in COMPARED and relation in RELATIONS:
            operand = words[2].text if what == "value" else _parse_int(what, text)
            builder.require({**which, "op": relation, what: operand})
        case _:
            raise ValueError(
                f"invalid condition: expected KEY exists, KEY missing, or KEY followed by one of "
                f"{', '.join(COMPARED)}, one of {' '.join(RELATIONS)}, and an operand"
            )


def _add(branch: Branch, words: list[Word]) -> None:
    """Parse a step such as `put KEY VALUE --ttl 30s`."""
    name = str(words.pop(0))
    name = ALIASES.get(name, name)
    if name not in COMMANDS:
        raise ValueError(f"unknown step {name!r}; expected one of {', '.join(COMMANDS)}")
    verb = VERBS[COMMANDS[name]]
    options = {"--" + option.replace("_", "-"): option for option in verb.options}
    fields: dict[str, Any] = {}
    positional: list[bytes] = []
    rest = iter(words)
    for word in rest:
        if not word.bare or not word.text.startswith(b"--"):
            positional.append(word.text)
            continue
        option, equals, inline = str(word).partition("=")
        if option not in options:
            raise ValueError(f"{name} has no option {option}; quote it to pass it as a key or value")
        if equals and verb.options[options[option]] is Kind.FLAG:
            raise ValueError(f"{option} takes no value")
        if equals and not inline:
            raise ValueError(f"{option}= is empty; give it a value, or omit it")
        fields[options[option]] = _value(verb.options, options[option], inline, rest)
    if len(positional) > len(verb.positional):
        raise ValueError(f"{name} takes {' and '.join(verb.positional)}; quote an argument that contains spaces")
    branch.add(COMMANDS[name], {**dict(zip(verb.positional, positional, strict=False)), **fields})


def _value(options: Mapping[str, Kind], option: str, inline: str, rest: Iterator[Word]) -> object:
    """Return an option's value, from the text after its `=` or else from the next word."""
    kind = options[option]
    if kind is Kind.FLAG:
        return True
    word = Word(inline.encode(errors="surrogateescape"), bare=True) if inline else next(rest, None)
    if word is None:
        raise ValueError(f"--{option} requires {kind.value}")
    if kind is Kind.TEXT:
        return word.text
    return parse_duration(str(word)) if kind is Kind.TIME else _parse_int(option, str(word))


def _parse_int(what: str, text: str) -> int:
    try:
        return int(text)
    except ValueError:
        raise ValueError(f"{what} must be an integer, not {text!r}") from None
