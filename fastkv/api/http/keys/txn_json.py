"""The HTTP side of a JSON transaction: converts parse errors to HTTP errors, and step results to JSON."""

from collections.abc import Iterator
from itertools import islice
from typing import Any, NamedTuple

from fastkv._core.log.command import prefix_end
from fastkv.api.http.keys.records import record_json
from fastkv.api.http.long_values import json_parts
from fastkv.api.http.request import ServerContext
from fastkv.api.http.responses import HttpError, set_bytes
from fastkv.service.requests.results import GetResult, Page, TxnResult, WriteResult
from fastkv.wire.requests import Incremental, complete
from fastkv.wire.transaction_json import Document, DocumentError, Operation, parse_incrementally

SEARCHED_PAIRS = 16
"""For each write. Many writes of one key in opposite branches would otherwise take quadratic time."""
SEARCHED_WRITES = 100_000
"""Sorting them cannot pause."""

Path = tuple[tuple[int, str], ...]
"""The enclosing transactions of a step, outermost first: the `id` of each, and the branch that contains the step."""


class Write(NamedTuple):
    """A write of a key, or of the keys up to `end` (empty: no bound), and its location in the document."""

    start: bytes
    end: bytes | None
    path: Path
    location: str


def parse(document: object, value_limit_bytes: int) -> Document:
    """Parse the body of `POST /txn`. Raise HttpError if it is invalid."""
    return complete(parse_body(document, value_limit_bytes))


def parse_body(
    document: object, value_limit_bytes: int, max_steps: int | None = None, parsed: list[Document] | None = None
) -> Incremental[Document]:
    """Parse as `parse_incrementally` does. Raise HttpError if it is invalid."""
    try:
        return (yield from parse_incrementally(document, value_limit_bytes, max_steps, parsed))
    except DocumentError as error:
        raise HttpError(413 if error.code.endswith("TOO_LARGE") else 400, error.code, str(error)) from None


def results(document: Document, outcome: TxnResult, server: ServerContext) -> Iterator[bytes]:
    """Yield the JSON of a transaction's response, one step or scanned key at a time."""
    succeeded = b"true" if outcome.succeeded else b"false"
    yield b'{"succeeded":%b,"revision":%d,"results":[' % (succeeded, outcome.revision)
    operations = document.then if outcome.succeeded else document.otherwise
    for number, (operation, result) in enumerate(zip(operations, outcome, strict=True)):
        if number:
            yield b","
        if isinstance(result, TxnResult):
            yield from results(operation.fields["within"], result, server)
        elif isinstance(result, Page):
            yield b'{"items":['
            for position, (key, record) in enumerate(result):
                yield b"," if position else b""
                yield from json_parts(record_json(key, record, server, with_value=not operation.fields["keys_only"]))
            yield b"]}"
        elif isinstance(result, GetResult):
            yield from json_parts(_get_json(operation.fields["key"], result, server))
        else:
            yield from json_parts(_write_json(operation, result, server))
    yield b"]}"


def _get_json(key: bytes, result: GetResult, server: ServerContext) -> dict[str, Any]:
    if result.record is not None:
        return record_json(key, result.record, server)
    answer: dict[str, Any] = {}
    set_bytes(answer, "key", key)
    return {**answer, "value": None}


def _write_json(operation: Operation, result: WriteResult, server: ServerContext) -> dict[str, Any]:
    fields = operation.fields
    answer: dict[str, Any] = {}
    name = "prefix" if "prefix" in fields else "key"
    set_bytes(answer, name, fields[name])
    match operation.verb:
        case "put":
            answer.update(created=result.created, revision=result.revision)
        case "delete":
            answer["deleted"] = result.number if name == "prefix" else bool(result.number)
        case "incr":
            answer.update(value=str(result.number), revision=result.revision)
        case _:
            answer.update(value_bytes=result.number, revision=result.revision)
    if fields.get("prev"):
        answer["prev"] = None if result.prev is None else record_json(None, result.prev, server)
    return answer


def written_twice(document: Document) -> Incremental[str]:
    """Return the locations of two steps that may both execute and write the same key, if they are easy to find."""
    writes = []
    for write in islice(_writes(document, ()), SEARCHED_WRITES):
        writes.append(write)
        yield
    writes.sort(key=lambda write: write.start)
    pairs_left = SEARCHED_PAIRS * len(writes)
    for number, one in enumerate(writes):
        for later in range(number + 1, min(len(writes), number + 1 + pairs_left)):
            other = writes[later]
            pairs_left -= 1
            yield
            if one.start != other.start and (one.end is None or (one.end and other.start >= one.end)):
                break
            if not _mutually_exclusive(one.path, other.path):
                return " and ".join(sorted((one.location, other.location)))
    return "two steps"


def _writes(document: Document, outside: Path) -> Iterator[Write]:
    for branch, operations in (("then", document.then), ("else", document.otherwise)):
        path = (*outside, (id(document), branch))
        for verb, location, fields, _ in operations:
            if verb == "txn":
                yield from _writes(fields["within"], path)
            elif "prefix" in fields:
                yield Write(fields["prefix"], prefix_end(fields["prefix"]), path, location)
            elif verb not in ("get", "scan"):
                yield Write(fields["key"], None, path, location)


def _mutually_exclusive(one: Path, other: Path) -> bool:
    """Return whether two steps are in opposite branches of one transaction, so that at most one executes."""
    first_difference = next(((a, b) for a, b in zip(one, other, strict=False) if a != b), None)
    return first_difference is not None and first_difference[0][0] == first_difference[1][0]
