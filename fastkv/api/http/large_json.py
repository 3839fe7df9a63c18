"""Parses a large JSON body in steps. It holds long values or the many steps of a transaction, so its result differs:

* A long string is `bytes`. If the name of its field ends with `_base64`, they are already decoded.
* An array is `Items`, which parses each small item only when that is used.
"""

import binascii
import codecs
import json
from array import array
from collections.abc import Callable, Sequence
from typing import Any

from fastkv._core.json_bounds import PART_BYTES, next_items, value_end
from fastkv.api.http.body_parser import DUPLICATE_FIELD, STEP_BYTES, loads_strict
from fastkv.api.http.params import invalid
from fastkv.api.http.request import Request
from fastkv.api.http.responses import HttpError
from fastkv.api.json_reader import LARGE, TOO_DEEP, JsonReader, decode_base64, join_parts
from fastkv.service.requests.slices import run_in_slices
from fastkv.wire.requests import Incremental
from fastkv.wire.transaction_json import BASE64, MAX_LEVELS

MAX_FIELDS = 1 << 18
"""Outside of the small items of arrays. No valid body has nearly as many."""
MAX_DEPTH = 3 * (MAX_LEVELS + 2)
"""A transaction that has one level too many gets the same error as in a small body."""


class TooManyItems(Exception):
    """The arrays of a body have more items than its route accepts. The text is the name of the last one's field."""


def parse_later(request: Request, handle: Callable[[Any], None]) -> None:
    """Parse a body that should have no arrays, and then pass it to `handle`. Later requests wait for this one."""

    def work() -> Incremental[None]:
        try:
            document = yield from parse_in_steps(request.body, max_items=0)
        except TooManyItems:
            document = []       # as invalid as the rest would be
        handle(document)

    request.is_barrier = True
    run_in_slices(request.guard(work()), 1)


def parse_in_steps(body: bytes, max_items: int) -> Incremental[Any]:
    """Parse as `parse_json` does. Raises HttpError, or TooManyItems once the arrays have more than `max_items`."""
    try:
        if (encoding := json.detect_encoding(body)) != "utf-8":
            parts = (body[at : at + STEP_BYTES] for at in range(0, len(body), STEP_BYTES))
            body = yield from join_parts(map(str.encode, codecs.iterdecode(parts, encoding)))
        reader = JsonReader(body, loads_strict)
        document = yield from _Parser(reader, max_items).value("", 0)
        if reader.peek():
            raise reader.invalid("expected the end of the body")
    except ValueError as error:
        raise _invalid_json(error) from None
    return document


def _invalid_json(error: ValueError) -> HttpError:
    return HttpError(400, "INVALID_JSON", f"the body is not valid JSON: {error}")


class Items(Sequence[Any]):
    """The items of an array. Millions of parsed ones would stall the garbage collector."""

    def __init__(self, reader: JsonReader) -> None:
        self._reader = reader
        self.starts = array("Q")
        """The position after the opening bracket, after each comma, and after the closing bracket."""
        self.large: dict[int, Any] = {}
        """By start. These are parsed already."""

    def __len__(self) -> int:
        return max(0, len(self.starts) - 1)

    def __getitem__(self, index: Any) -> Any:
        start, end = self.starts[index], self.starts[index + 1] - 1
        try:
            return self.large[start] if start in self.large else self._reader.parse(start, end)
        except ValueError as error:
            raise _invalid_json(error) from None


class _Parser:
    def __init__(self, reader: JsonReader, max_items: int) -> None:
        self._reader = reader
        self._fields_left, self._items_left = MAX_FIELDS, max_items

    def value(self, name: str, depth: int) -> Incremental[Any]:
        """Parse the next value, which is that of the field `name`."""
        reader = self._reader
        if depth > MAX_DEPTH:
            raise ValueError(TOO_DEEP)
        yield
        if reader.peek() == b"{":
            return (yield from self._object(depth))
        if reader.peek() == b"[":
            return (yield from self._array(name, depth))
        if (value := reader.read_small()) is not LARGE:
            return value
        parts = reader.string_parts()
        try:
            return (yield from join_parts(decode_base64(parts) if name.endswith(BASE64) else parts))
        except binascii.Error as error:
            invalid(f"{name[-64:]} is not valid base64: {error}")

    def _object(self, depth: int) -> Incremental[dict[str, Any]]:
        fields: dict[str, Any] = {}
        for name in self._reader.parts():
            self._fields_left -= 1
            if self._fields_left < 0:
                invalid(f"the body has more than {MAX_FIELDS} fields")
            if name in fields:
                raise HttpError(400, "INVALID_JSON", DUPLICATE_FIELD)
            fields[name] = yield from self.value(name, depth + 1)
        return fields

    def _array(self, name: str, depth: int) -> Incremental[Items]:
        reader = self._reader
        items = Items(reader)
        for _ in reader.parts():
            starts = [reader.position, *next_items(reader.text, reader.position)]
            items.starts.extend(starts)
            self._items_left -= len(starts)
            if self._items_left < 0:
                raise TooManyItems(name[:64])
            reader.position = starts[-1]
            reader.peek()
            if (end := value_end(reader.text, reader.position, PART_BYTES)) is None:
                items.large[starts[-1]] = yield from self.value("", depth + 1)
            else:
                reader.position = end
            yield
        items.starts.append(reader.position)
        return items
