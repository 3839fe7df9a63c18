"""The HTTP side of a JSON transaction: converts parse errors to HTTP errors, and step results to JSON."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

from fastkv._core.codes import Status
from fastkv._core.log.command import prefix_end
from fastkv.api.http.records import record_json
from fastkv.api.http.request import ServerContext
from fastkv.api.http.responses import HttpError, set_bytes
from fastkv.wire.client import decode_record, decode_scan_page
from fastkv.wire.counter import decode_number
from fastkv.wire.transaction_json import Document, DocumentError, Incremental, Operation, complete, parse_incrementally
from fastkv.wire.transactions import StepResult, decode_results, has_succeeded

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


def parse_body(document: object, value_limit_bytes: int) -> Incremental[Document]:
    """Parse as `parse` does, yielding after each comparison and step."""
    try:
        return (yield from parse_incrementally(document, value_limit_bytes))
    except DocumentError as error:
        raise HttpError(413 if error.code.endswith("TOO_LARGE") else 400, error.code, str(error)) from None


def results(document: Document, outcome: bytes, revision: int, server: ServerContext) -> Incremental[dict[str, Any]]:
    """Return the response to a transaction, yielding after each step and each scanned key."""
    succeeded, each = has_succeeded(outcome), []
    executed = document.then if succeeded else document.otherwise
    for operation, result in zip(executed, decode_results(outcome), strict=True):
        if operation.verb == "txn":
            each.append((yield from results(operation.fields["within"], result.answer, revision, server)))
        elif operation.verb == "scan":
            items = []
            for key, record in decode_scan_page(result.answer).items:
                items.append(record_json(key, record, server, with_value=not operation.fields["keys_only"]))
                yield
            each.append({"items": items})
        else:
            each.append(_result(operation, result, revision, server))
        yield
    return {"succeeded": succeeded, "revision": revision, "results": each}


def _result(operation: Operation, result: StepResult, revision: int, server: ServerContext) -> dict[str, Any]:
    verb, fields = operation.verb, operation.fields
    if verb == "get" and result.status == Status.OK:
        return record_json(fields["key"], decode_record(result.answer), server)
    answer: dict[str, Any] = {}
    name = "prefix" if "prefix" in fields else "key"
    set_bytes(answer, name, fields[name])
    match verb:
        case "get":
            answer["value"] = None
        case "put":
            answer.update(created=result.created, revision=revision)
        case "delete" if name == "prefix":
            answer["deleted"] = int.from_bytes(result.answer, "little")
        case "delete":
            answer["deleted"] = result.status == Status.OK
        case "incr":
            answer.update(value=str(decode_number(result.answer)), revision=revision)
        case _:
            answer.update(value_bytes=decode_number(result.answer), revision=revision)
    if fields.get("prev"):
        answer["prev"] = record_json(None, decode_record(result.answer), server) if result.answer else None
    return answer


def written_twice(document: Document) -> Incremental[str]:
    """Return the locations of two steps that may both execute and write the same key; empty if there are none."""
    writes = []
    for write in _writes(document, ()):
        writes.append(write)
        yield
    writes.sort(key=lambda write: write.start)
    for number, one in enumerate(writes):
        for later in range(number + 1, len(writes)):
            other = writes[later]
            yield
            if one.start != other.start and (one.end is None or (one.end and other.start >= one.end)):
                break
            if not _mutually_exclusive(one.path, other.path):
                return " and ".join(sorted((one.location, other.location)))
    return ""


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
