"""Builds a transaction from parsed steps, and formats its results."""

import enum
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import orjson

from fastkv.cli.item_format import item_fields
from fastkv.cli.output import as_fields, escape_bytes
from fastkv.client import Item
from fastkv.client.transaction import Deferred, Steps, Transaction


class Kind(enum.Enum):
    """The type of an option, with its description for error messages."""

    TEXT = "a string"
    TIME = "a duration, such as 30s"
    INTEGER = "an integer"
    FLAG = "true or false"


RANGES = {"lease": (1, (1 << 63) - 1), "limit": (1, (1 << 32) - 1)}
"""The valid ranges of integer options."""


class Verb(NamedTuple):
    """The definition of an operation."""

    add: Callable[..., Deferred[Any]]
    """Adds the operation to a branch. Takes the fields as keyword arguments."""
    positional: tuple[str, ...]
    """The positional fields in the text format, in order."""
    required: int
    """The number of positional fields that are required."""
    options: Mapping[str, Kind]


def _put(steps: Steps, *, prev: bool = False, replace_type: bool = False, **fields: Any) -> Deferred[Any]:
    if prev and replace_type:
        raise ValueError("put takes --prev or --replace-type, not both")
    return steps.get_and_set(**fields) if prev else steps.put(**fields, replace_type=replace_type)


def _delete(steps: Steps, *, key: bytes = b"", prefix: bytes | None = None, prev: bool = False) -> Deferred[Any]:
    if (prefix is None) != bool(key) or (prefix is not None and prev):
        raise ValueError("delete takes a key, or a prefix without other options")
    if prefix == b"":
        raise ValueError("the prefix must not be empty: it would match every key")
    if prefix is not None:
        return steps.delete_prefix(prefix)
    return steps.get_and_delete(key) if prev else steps.delete(key)


EXPIRY_OPTIONS = {"ttl": Kind.TIME, "lease": Kind.INTEGER}
VERBS = {
    "get": Verb(Steps.get, ("key",), 1, {}),
    "put": Verb(_put, ("key", "value"), 2, {**EXPIRY_OPTIONS, "prev": Kind.FLAG, "replace_type": Kind.FLAG}),
    "delete": Verb(_delete, ("key",), 0, {"prefix": Kind.TEXT, "prev": Kind.FLAG}),
    "incr": Verb(Steps.incr, ("key",), 1, {"by": Kind.INTEGER, **EXPIRY_OPTIONS}),
    "append": Verb(Steps.append, ("key", "value"), 2, EXPIRY_OPTIONS),
    "scan": Verb(
        Steps.scan,
        ("prefix",),
        0,
        {"start": Kind.TEXT, "end": Kind.TEXT, "limit": Kind.INTEGER, "reverse": Kind.FLAG, "keys_only": Kind.FLAG},
    ),
}


class Branch:
    """The steps of a `then` or `else` branch, kept in order to format their results."""

    def __init__(self, steps: Steps) -> None:
        self._steps = steps
        self._added: list[tuple[str, dict[str, Any]]] = []

    def add(self, name: str, fields: dict[str, Any]) -> None:
        """Add a step. Raises ValueError or FastKVError if it is invalid."""
        verb = VERBS[name]
        if missing := [text for text in verb.positional[: verb.required] if text not in fields]:
            raise ValueError(f"{name} requires a {missing[0]}")
        for field, (low, high) in RANGES.items():
            if field in fields and not low <= fields[field] <= high:
                raise ValueError(f"{field} must be from {low} to {high}, not {fields[field]}")
        verb.add(self._steps, **fields)
        self._added.append((name, fields))

    def add_nested(self, builder: TransactionBuilder) -> None:
        """Add a nested transaction as a step."""
        self._steps.transaction(builder.transaction)
        self._added.append(("txn", {"within": builder}))

    def as_json(self, results: Sequence[Any], revision: int) -> list[dict[str, Any] | orjson.Fragment]:
        """Return each step's result in the JSON format of the command with the same name."""
        return [
            _as_json(verb, fields, result, revision)
            for (verb, fields), result in zip(self._added, results, strict=True)
        ]

    def as_lines(self, results: Sequence[Any]) -> Iterator[str]:
        """Yield text lines for the steps that have output."""
        for (verb, fields), result in zip(self._added, results, strict=True):
            yield from _as_lines(verb, fields, result)


class TransactionBuilder:
    """A transaction and its two branches."""

    def __init__(self) -> None:
        self.transaction = Transaction()
        self.then = Branch(self.transaction)
        self.otherwise = Branch(self.transaction.otherwise)

    def require(self, fields: dict[str, Any]) -> None:
        """Add a condition, such as `{"key": …, "revision": …, "op": "="}`."""
        self.transaction.require(**fields)

    def as_json(self, revision: int) -> dict[str, Any]:
        """Return the result of the committed transaction as JSON fields."""
        results = self._executed.as_json(self.transaction.results, revision)
        return {"succeeded": self.transaction.succeeded, "revision": revision, "results": results}

    def as_lines(self) -> Iterator[str]:
        """Return text lines for the executed steps that have output."""
        return self._executed.as_lines(self.transaction.results)

    @property
    def _executed(self) -> Branch:
        return self.then if self.transaction.succeeded else self.otherwise


def _as_json(verb: str, fields: dict[str, Any], result: Any, revision: int) -> dict[str, Any] | orjson.Fragment:
    if verb == "txn":
        return orjson.Fragment(orjson.dumps(fields["within"].as_json(revision)))    # orjson nests only 255 levels
    if verb == "scan":
        return {"items": [item_fields(item) for item in result]}
    name = "prefix" if fields.get("prefix") is not None else "key"
    target = as_fields(name, fields[name])
    match verb:
        case "get":
            return item_fields(result) if result.exists else {**target, "value": None}
        case "put" | "delete" if fields.get("prev"):
            done = {"revision": revision} if verb == "put" else {"deleted": result.exists}
            return {**target, **done, "prev": item_fields(result) if result.exists else None}
        case "put":
            return {**target, "revision": revision}
        case "delete":
            return {**target, "deleted": result}
        case "incr":
            return {**target, "value": str(result), "number": result, "revision": revision}
        case _:
            return {**target, "value_bytes": result, "revision": revision}


def _as_lines(verb: str, fields: dict[str, Any], result: Any) -> Iterator[str]:
    match verb:
        case "txn":
            yield from fields["within"].as_lines()
        case "scan":
            for item in result:
                key = escape_bytes(item.key)
                yield key if item.value is None else f"{key}\t{escape_bytes(item.value)}"
        case "get" | "put" | "delete" if isinstance(result, Item):
            missing = f"key not found: {escape_bytes(result.key)}"
            key = escape_bytes(result.key)
            if result.value is None:
                yield key if result.exists else missing
            else:
                yield f"{key}\t{escape_bytes(result.value)}"
        case "delete" if "prefix" in fields:
            yield f"{result:,} deleted"
        case "delete":
            yield "deleted" if result else f"key not found: {escape_bytes(fields['key'])}"
        case "incr":
            yield str(result)
        case "append":
            yield f"{result} bytes"
