"""Reads a transaction in the JSON format of `POST /txn`, using the parser in `wire.transaction_json`."""

import json
from typing import Any

from fastkv.cli.transaction.builder import TransactionBuilder
from fastkv.errors import FastKVError, RequestError
from fastkv.wire.transaction_json import Document, DocumentError, parse_transaction


def read_document(text: str) -> TransactionBuilder:
    """Parse a transaction. Raises RequestError with the position of invalid JSON, or the invalid field."""
    try:
        return _build(parse_transaction(json.loads(text, object_pairs_hook=_reject_duplicates)))
    except json.JSONDecodeError as error:
        raise RequestError(f"line {error.lineno}, character {error.colno}: invalid JSON: {error.msg}") from None
    except DocumentError as error:
        raise RequestError(str(error)) from None
    except RecursionError:
        raise RequestError("invalid transaction: its JSON is nested too deeply") from None
    except ValueError as error:
        raise RequestError(f"invalid transaction: {error}") from None


def _build(document: Document) -> TransactionBuilder:
    builder = TransactionBuilder()
    for compare in document.compares:
        builder.transaction.compare(compare)
    for branch, operations in ((builder.then, document.then), (builder.otherwise, document.otherwise)):
        for verb, place, fields, _ in operations:
            if verb == "txn":
                branch.add_nested(_build(fields["within"]))
                continue
            try:
                branch.add(verb, fields)
            except FastKVError as error:        # a key is written twice
                raise RequestError(f"{place}: {error}") from None
    return builder


def _reject_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for name, value in pairs:
        if name in found:
            raise ValueError(f"duplicate field {name!r}")
        found[name] = value
    return found
