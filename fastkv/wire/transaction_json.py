"""Parses the JSON form of a transaction, for both `POST /txn` and `fastkv txn`.

    {"if": [{"key": "a", "revision": 41}], "then": [{"put": {"key": "a", "value": "4"}}], "else": [{"get": "b"}]}
"""

import binascii
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, NoReturn

from fastkv.codec import MAX_KEY_BYTES, CompareTarget, Relation, prefix_end
from fastkv.config.parsers import parse_quantity
from fastkv.wire.counter import HIGH, LOW
from fastkv.wire.requests import (
    LONGEST_TTL_MS,
    MAX_LEASE_ID,
    Append,
    Compare,
    Delete,
    DeleteRange,
    Expiry,
    Get,
    Increment,
    Incremental,
    Put,
    Range,
    Step,
    Txn,
    complete,
    encode_txn,
)

COMPARED = {
    "value": CompareTarget.VALUE_OF,
    "revision": CompareTarget.MOD_REVISION_OF,
    "create_revision": CompareTarget.CREATE_REVISION_OF,
    "version": CompareTarget.VERSION_OF,
    "lease": CompareTarget.LEASE_OF,
}
RELATIONS = {"=": Relation.EQUAL, "!=": Relation.NOT_EQUAL, "<": Relation.LESS, ">": Relation.GREATER}
FIELDS = {
    "get": ("key",),
    "put": ("key", "value", "ttl", "lease", "prev", "replace_type"),
    "delete": ("key", "prefix", "prev"),
    "incr": ("key", "by", "ttl", "lease"),
    "append": ("key", "value", "ttl", "lease"),
    "scan": ("prefix", "start", "end", "limit", "reverse", "keys_only"),
}
"""The fields of each operation. A string in place of the object is short for the first field."""
VERBS = (*FIELDS, "txn")
MAX_LEVELS = 129
"""As in `_core/log/txn_codec.pxd`, which a client may lack."""
PLACE_CHARS = 200
"""Each step keeps its location, so only the end of a longer one is kept."""
BASE64 = "_base64"
_BINARY = frozenset(name + BASE64 for name in ("key", "value", "prefix", "start", "end"))


class DocumentError(ValueError):
    """The document is not a valid transaction. The message starts with the location, such as `then[2].put`."""

    def __init__(self, message: str, code: str) -> None:
        super().__init__(message)
        self.code = code
        """The error code of the HTTP API."""


class Operation(NamedTuple):
    """One step of a transaction."""

    verb: str
    place: str
    """Its location in the document."""
    fields: dict[str, Any]
    """Validated fields: bytes for strings, seconds for `ttl`, a range for a scan, `within` for a nested `Document`."""
    step: Step


@dataclass(frozen=True, slots=True)
class Document:
    """A parsed transaction."""

    compares: list[Compare] = field(default_factory=list)
    then: list[Operation] = field(default_factory=list)
    otherwise: list[Operation] = field(default_factory=list)
    then_steps: list[Step] = field(default_factory=list)
    otherwise_steps: list[Step] = field(default_factory=list)

    def request(self, db: int | None = None) -> Txn:
        """Return the transaction as a request in database `db`. It shares this object's lists."""
        return Txn(self.compares, self.then_steps, self.otherwise_steps, db)

    def lists(self) -> tuple[list[Any], ...]:
        """Return the lists that hold all of its objects."""
        return self.compares, self.then, self.otherwise, self.then_steps, self.otherwise_steps

    def encode(self) -> bytes:
        """Return the argument of TXN."""
        return complete(encode_txn(self.request()))


def parse_transaction(document: object, value_limit_bytes: int | None = None) -> Document:
    """Validate decoded JSON and return its transaction. Raises DocumentError."""
    return complete(parse_incrementally(document, value_limit_bytes))


def parse_incrementally(
    document: object, value_limit_bytes: int | None, max_steps: int | None = None, parsed: list[Document] | None = None
) -> Incremental[Document]:
    """Parse as `parse_transaction` does, yielding after each comparison and step.

    `parsed` receives each transaction when it starts, so that the caller can free them in steps, even after an error.
    """
    return _Parser(value_limit_bytes, max_steps, [] if parsed is None else parsed).transaction("", document, 0)


def too_many_steps(max_steps: int) -> str:
    """Return the text of the error for a transaction with more comparisons and steps."""
    return (
        f"a transaction may have at most {max_steps} comparisons and steps; split it, or raise "
        "limits.request_memory_bytes"
    )


def range_within(prefix: bytes, start: bytes, end: bytes) -> tuple[bytes, bytes]:
    """Return the range of keys from `start` up to `end` that begin with `prefix`. An empty `end` is unbounded."""
    after = prefix_end(prefix)
    return max(start, prefix), min(end, after) if end and after else end or after


class _Object:
    """A JSON object at a location in the document. A field that holds bytes may also be given as `<name>_base64`."""

    __slots__ = ("fields", "place")

    def __init__(self, place: str, value: object, known: tuple[str, ...]) -> None:
        self.place = place
        if not isinstance(value, dict):
            self.fail(f"expected an object with {', '.join(known)}")
        self.fields: dict[str, Any] = value
        for name in value:
            if name not in known and (name not in _BINARY or name.removesuffix(BASE64) not in known):
                self.fail(f"unknown field {name[:64]!r}; allowed fields: {', '.join(known)}")

    def fail(self, message: str, code: str = "INVALID_PARAMETER") -> NoReturn:
        raise DocumentError(f"{self.place}: {message}" if self.place else message, code)

    def has(self, name: str) -> bool:
        return name in self.fields or name + BASE64 in self.fields

    def data(self, name: str) -> bytes:
        """Return the bytes of a string field; empty if it is missing."""
        encoded = name + BASE64 in self.fields
        if encoded and name in self.fields:
            self.fail(f"{name} is given twice, as text and as base64")
        given = name + BASE64 if encoded else name
        text = self.fields.get(given, "")
        if isinstance(text, bytes):     # a long string, which the server has decoded in steps
            return text
        if not isinstance(text, str):
            self.fail(f"{given} must be a string")
        try:
            return binascii.a2b_base64(text, strict_mode=True) if encoded else text.encode()
        except ValueError as error:
            self.fail(f"{given} is not base64: {error}" if encoded else f"{name} is not UTF-8; use {name}{BASE64}")

    def bound(self, name: str) -> bytes:
        """Return a key or a prefix; empty if it is missing."""
        found = self.data(name)
        if len(found) > MAX_KEY_BYTES:
            self.fail(f"{name} must be at most {MAX_KEY_BYTES} bytes, got {len(found)}", "KEY_TOO_LARGE")
        return found

    def key(self) -> bytes:
        if not self.has("key"):
            self.fail("key is required")
        return self.bound("key") or self.fail(f"key must be 1 to {MAX_KEY_BYTES} bytes", "INVALID_KEY")

    def value(self, limit_bytes: int | None) -> bytes:
        if not self.has("value"):
            self.fail("value or value_base64 is required")
        found = self.data("value")
        if limit_bytes is not None and len(found) > limit_bytes:
            message = f"value must be at most {limit_bytes} bytes (limits.value_bytes), got {len(found)}"
            self.fail(message, "VALUE_TOO_LARGE")
        return found

    def integer(self, name: str, low: int, high: int, default: int = 0) -> int:
        found = self.fields.get(name, default)
        if name in self.fields and (type(found) is not int or not low <= found <= high):
            self.fail(f"{name} must be an integer from {low} to {high}")
        return int(found)

    def flag(self, name: str) -> bool:
        found = self.fields.get(name, False)
        if not isinstance(found, bool):
            self.fail(f"{name} must be true or false")
        return found

    def expiry(self) -> tuple[dict[str, Any], Expiry | None]:
        """Return `ttl` or `lease` as fields, and as the expiry of a request."""
        if "lease" in self.fields:
            if "ttl" in self.fields:
                self.fail("specify either ttl or lease, not both")
            lease = self.integer("lease", 1, MAX_LEASE_ID)
            return {"lease": lease}, Expiry(lease_id=lease)
        if "ttl" not in self.fields:
            return {}, None
        ttl = self.fields["ttl"]
        if isinstance(ttl, str) and (seconds := parse_quantity(ttl.strip(), "s")) is not None:
            ttl = float(seconds)
        if type(ttl) not in (int, float):
            self.fail('ttl must be a number of seconds or a duration, such as 0.5 or "30s"')
        if not 0 < ttl <= LONGEST_TTL_MS // 1000:
            self.fail(f"ttl must be above 0 and at most {LONGEST_TTL_MS // 1000} seconds (100 years)", "INVALID_TTL")
        return {"ttl": ttl}, Expiry(ttl_ms=max(1, round(ttl * 1000)))


class _Parser:
    """Parses one document, and counts its steps across nested transactions."""

    def __init__(self, value_limit_bytes: int | None, max_steps: int | None, parsed: list[Document]) -> None:
        self._parsed = parsed
        self._max_steps = max_steps
        self._value_limit_bytes = value_limit_bytes
        self._steps = 0

    def transaction(self, place: str, value: object, depth: int) -> Incremental[Document]:
        obj = _Object(place, value, ("if", "then", "else"))
        if depth == MAX_LEVELS:
            obj.fail(f"transactions may be nested at most {MAX_LEVELS} deep", "TRANSACTION_TOO_LARGE")
        self._parsed.append(document := Document())
        for each in self._elements(obj, "if"):
            document.compares.append(_compare(*each))
            yield
        branches = ("then", document.then, document.then_steps), ("else", document.otherwise, document.otherwise_steps)
        for part, operations, steps in branches:
            for each in self._elements(obj, part):
                operations.append((yield from self._operation(*each, depth)))
                steps.append(operations[-1].step)
                yield
        return document

    def _elements(self, obj: _Object, part: str) -> Iterator[tuple[str, object]]:
        """Return the location and the value of each element of a list."""
        elements = obj.fields.get(part, [])
        if not isinstance(elements, Sequence) or isinstance(elements, str | bytes):
            obj.fail(f"{part} must be a list")
        place = f"{obj.place}.{part}" if obj.place else part
        if len(place) > PLACE_CHARS:
            place = "..." + place[-PLACE_CHARS:].partition(".")[2]
        self._steps += len(elements)
        if self._max_steps is not None and self._steps > self._max_steps:
            raise DocumentError(f"{place}: {too_many_steps(self._max_steps)}", "TRANSACTION_TOO_LARGE")
        return ((f"{place}[{number}]", each) for number, each in enumerate(elements))

    def _operation(self, place: str, value: object, depth: int) -> Incremental[Operation]:
        obj = _Object(place, value, VERBS)
        named = [(verb, fields) for verb, fields in obj.fields.items() if fields is not None]
        if len(named) != 1:
            obj.fail(f"a step must have exactly one of the fields {', '.join(VERBS)}")
        ((verb, fields),) = named
        place = f"{place}.{verb}"
        if verb == "txn":
            within = yield from self.transaction(place, fields, depth + 1)
            return Operation(verb, place, {"within": within}, within.request())
        if isinstance(fields, str | bytes):
            fields = {FIELDS[verb][0]: fields}
        return Operation(verb, place, *self._step(verb, _Object(place, fields, FIELDS[verb])))

    def _step(self, verb: str, obj: _Object) -> tuple[dict[str, Any], Step]:
        if verb == "scan":
            return _scan(obj)
        if verb == "delete":
            return _delete(obj)
        key = obj.key()
        if verb == "get":
            return {"key": key}, Get(key)
        expiry_fields, expiry = obj.expiry()
        if verb == "incr":
            by = obj.integer("by", LOW, HIGH, default=1)
            return {"key": key, "by": by, **expiry_fields}, Increment(key, by, expiry)
        value = obj.value(self._value_limit_bytes)
        fields = {"key": key, "value": value, **expiry_fields}
        if verb == "append":
            return fields, Append(key, value, expiry)
        prev, replace_type = obj.flag("prev"), obj.flag("replace_type")
        if prev and replace_type:
            obj.fail("specify either prev or replace_type, not both")
        step = Put(key, value, expiry, prev, replace_type=replace_type)
        return {**fields, "prev": prev, "replace_type": replace_type}, step


def _compare(place: str, value: object) -> Compare:
    obj = _Object(place, value, ("key", "prefix", "exists", *COMPARED, "op"))
    named = [name for name in ("exists", *COMPARED) if obj.has(name)]
    if obj.has("key") == obj.has("prefix") or len(named) != 1:
        obj.fail(f"a comparison needs a key or a prefix, and exactly one of exists, {', '.join(COMPARED)}")
    prefix = obj.bound("prefix")
    start, end = (obj.key(), None) if obj.has("key") else (prefix or b"\0", prefix_end(prefix))
    (name,) = named
    op = obj.fields.get("op")
    if name == "exists":
        if op not in (None, "="):
            obj.fail("exists supports only the op =")
        return Compare(start, CompareTarget.VERSION_OF, RELATIONS[">" if obj.flag(name) else "="], 0, end)
    if op is not None and (not isinstance(op, str) or op not in RELATIONS):
        obj.fail(f"op must be one of {' '.join(RELATIONS)}")
    operand = obj.data(name) if name == "value" else obj.integer(name, 0, 2**64 - 1)
    return Compare(start, COMPARED[name], RELATIONS[op or "="], operand, end)


def _delete(obj: _Object) -> tuple[dict[str, Any], Step]:
    prev = obj.flag("prev")
    if not obj.has("prefix"):
        key = obj.key()
        return {"key": key, "prev": prev}, Delete(key, prev)
    prefix = obj.bound("prefix")
    if obj.data("key"):
        obj.fail("specify either a key or a prefix, not both")
    if not prefix:
        obj.fail("prefix must not be empty: it would delete every key")
    if prev:
        obj.fail("prev requires a single key, not a prefix")
    return {"prefix": prefix}, DeleteRange(prefix, prefix_end(prefix))


def _scan(obj: _Object) -> tuple[dict[str, Any], Step]:
    start, end = range_within(obj.bound("prefix"), obj.bound("start"), obj.bound("end"))
    limit, reverse, keys_only = obj.integer("limit", 1, 2**32 - 1), obj.flag("reverse"), obj.flag("keys_only")
    fields = {"start": start, "end": end, "reverse": reverse, "keys_only": keys_only}
    step = Range(start, end, limit, reverse=reverse, keys_only=keys_only)
    return {**fields, "limit": limit} if limit else fields, step
