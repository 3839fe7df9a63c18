"""Keys and values as JSON: fastkv's own lines, and the documents that Consul and etcd export.

One object a line is read line by line, however long the file is. Anything else, such as an array or an object over
several lines, is read whole.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any, TextIO

from fastkv.cli.json_codec import loads
from fastkv.cli.transfer.entries import BadImportError, Entry, Refused, UnreadableError, from_base64, plain

NAMES = "expected an object with key (or key_base64) and value (or value_base64)"
SEPARATORS = re.compile(r"[\s\[\],]*")
"""What stands between the elements of an array, and around them."""


def read_json(text: TextIO) -> Iterator[Entry | Refused]:
    """The entries of a JSON file of any of these kinds."""
    first = next((line for line in text if line.strip()), "")
    text.seek(0)
    try:
        alone = _loaded(first)
    except ValueError:
        alone = None
    if isinstance(alone, dict) and "kvs" not in alone and "header" not in alone:
        return _lines(text)
    return _documents(text.read())


def _loaded(text: str) -> Any:
    return loads(text) if text.isascii() else json.loads(text)    # orjson knows no lone surrogates


def _lines(text: TextIO) -> Iterator[Entry | Refused]:
    for number, line in enumerate(text, 1):
        if not line.strip():
            continue
        try:
            found = _loaded(line)
        except ValueError as error:
            yield Refused(number, f"not JSON: {error}")
            continue
        yield _entry(number, found)


def _documents(text: str) -> Iterator[Entry | Refused]:
    """The entries of JSON values that follow each other, in an array or not."""
    decoder = json.JSONDecoder()
    line, counted, begin = 1, 0, _after_separators(text, 0)
    while begin < len(text):
        line += text.count("\n", counted, begin)
        counted = begin
        try:
            found, end = decoder.raw_decode(text, begin)
        except json.JSONDecodeError as error:
            raise BadImportError(f"line {error.lineno}: not JSON: {error.msg}") from None
        if isinstance(found, dict) and ("kvs" in found or "header" in found):
            yield from _from_etcd(found, line)
        else:
            yield _entry(line, found)
        begin = _after_separators(text, end)
    if text.lstrip()[:1] == "[" and text.rstrip()[-1] != "]":
        raise BadImportError("the file ends in the middle of its array: a part of it is missing")


def _after_separators(text: str, position: int) -> int:
    match = SEPARATORS.match(text, position)
    assert match is not None
    return match.end()


def _from_etcd(document: dict[str, Any], line: int) -> Iterator[Entry | Refused]:
    """What `etcdctl get --prefix -w json` prints: one object, with keys and values in base64, and no empty values."""
    kvs = document.get("kvs") or []
    if not isinstance(kvs, list):
        raise BadImportError(f"line {line}: kvs is no array")
    for number, pair in enumerate(kvs, 1):
        try:
            key = from_base64(pair["key"], "key")
            yield Entry(line, key, from_base64(pair.get("value", ""), "value"))
        except (UnreadableError, KeyError, TypeError, AttributeError) as error:
            yield Refused(line, f"pair {number} of kvs: {error}")


def _entry(line: int, found: object) -> Entry | Refused:
    """One of fastkv's objects, or one of Consul's, which has flags, and its value in base64."""
    if not isinstance(found, dict):
        return Refused(line, NAMES)
    named = {name.lower(): value for name, value in found.items()}
    try:
        if "flags" in named:
            value = named.get("value")
            return Entry(line, _text(named, "key"), b"" if value is None else from_base64(value, "value"))
        return Entry(line, _text(named, "key"), _text(named, "value"))
    except UnreadableError as error:
        return Refused(line, str(error))


def _text(named: dict[str, Any], name: str) -> bytes:
    coded = f"{name}_base64"
    if coded in named:
        return from_base64(named[coded], coded)
    if name not in named:
        raise UnreadableError(NAMES)
    value = named[name]
    if not isinstance(value, str):
        raise UnreadableError(f"{name} is {json.dumps(value)[:40]}, which is no text: put it in quotes")
    return plain(value, name)
