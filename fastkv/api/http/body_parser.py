"""Parses request bodies: as JSON if the content type is JSON, in any common spelling; otherwise as the raw value.

Only the content type decides, never the content, because a store must return exactly the bytes that it was given.
Multipart forms are rejected, because a client that uploads a file does not want the form's framing stored with it.
"""

import binascii
import functools
import json
import re
from collections.abc import Mapping
from typing import Any, Final

import orjson

from fastkv.api.http.params import excerpt, invalid
from fastkv.api.http.request import Request
from fastkv.api.http.responses import HttpError

STEP_BYTES: Final = 256 << 10
"""A larger JSON body is for `large_json`, because parsing it here could stall the node."""
UNPARSED: Final = object()
DUPLICATE_FIELD: Final = "an object in the body has a duplicate field"
_JSON_TYPES = frozenset({b"application/json", b"text/json", b"application/x-json", b"text/x-json", b"json"})
"""Media types parsed as JSON. `+json` types (GeoJSON, JSON-LD) are not: such a document is itself the value."""
_MEDIA_TYPE = re.compile(rb"[\s\"']*([^\s;,\"']*)")
_CHARSET = re.compile(rb"\bcharset\s*=[\s\"']*([^\s;,\"']+)")
_UNICODE = re.compile(rb"utf[-_]?(8|(16|32)([-_]?[bl]e)?)|(us-)?ascii")
_DOCUMENT_HINT = ". To store a JSON document as the value, send it with Content-Type: application/octet-stream"


def value_from_body(request: Request, document: object = UNPARSED) -> str | bytes | None:
    """Return the value in the body of a PUT or an append; None if it is large JSON, whose `document` is needed."""
    headers, body = request.headers, request.body
    if headers.get(b"content-encoding", b"identity").strip().lower() != b"identity":
        raise HttpError(415, "UNSUPPORTED_MEDIA_TYPE", "Content-Encoding is not supported for request bodies")
    if not body:
        raise HttpError(400, "EMPTY_BODY", 'the body is empty; to store an empty value, send {"value": ""} as JSON')
    if b"content-type" not in headers:
        return body
    media_type, charset = _media_type(headers[b"content-type"])
    if media_type in _JSON_TYPES:
        if charset and not _UNICODE.fullmatch(charset):
            raise HttpError(415, "UNSUPPORTED_MEDIA_TYPE", f"unsupported JSON charset {excerpt(charset)}; use UTF-8")
        if document is not UNPARSED:
            return _value_from_json(document)
        return _value_from_json(parse_json(body)) if len(body) <= STEP_BYTES else None
    if media_type == b"multipart/form-data":
        message = "multipart forms are not supported; send the raw file with `curl -T FILE URL` or --data-binary @FILE"
        raise HttpError(415, "UNSUPPORTED_MEDIA_TYPE", message)
    return body


def parse_json_object(body: bytes, allowed: set[str]) -> Mapping[str, Any]:
    """Parse a small body that must be a JSON object with no fields other than `allowed`."""
    if len(body) > STEP_BYTES:
        raise HttpError(413, "TOO_LARGE", f"the body has {len(body)} bytes, but this route accepts {STEP_BYTES}")
    return require_object(parse_json(body), allowed)


def require_object(document: object, allowed: set[str]) -> Mapping[str, Any]:
    """Return a parsed body, which must be an object with no fields other than `allowed`."""
    if not isinstance(document, dict):
        raise HttpError(400, "INVALID_JSON", "the body must be a JSON object")
    _reject_unknown_fields(document, allowed)
    return document


@functools.lru_cache(maxsize=64)
def _media_type(content_type: bytes) -> tuple[bytes, bytes]:
    """Return the lowercase media type and charset, each empty if absent. Cached because clients repeat a few values."""
    lower = content_type.lower()
    media_type, charset = _MEDIA_TYPE.match(lower), _CHARSET.search(lower)
    return media_type[1] if media_type else b"", charset[1] if charset else b""


def _value_from_json(document: object) -> str | bytes:
    if not isinstance(document, dict):
        raise _value_required('the body must be an object with the field "value" or "value_base64"')
    _reject_unknown_fields(document, {"value", "value_base64"}, _DOCUMENT_HINT)
    if len(document) != 1:
        raise _value_required('the body must have exactly one of "value" and "value_base64"')
    ((name, value),) = document.items()
    if isinstance(value, bytes):
        return value
    if not isinstance(value, str):
        raise _value_required(f'"{name}" must be a string')
    if name == "value":
        return value
    try:
        return binascii.a2b_base64(value, strict_mode=True)
    except ValueError as error:
        invalid(f"value_base64 is not valid base64: {error}")


def _value_required(problem: str) -> HttpError:
    return HttpError(400, "VALUE_REQUIRED", problem + _DOCUMENT_HINT)


def parse_json(body: bytes) -> Any:
    """Parse a JSON body. Also accept a byte-order mark and UTF-16, which some editors and shells produce."""
    try:
        return loads_strict(body)
    except orjson.JSONDecodeError as error:
        reason = error
    try:
        text = body.decode(json.detect_encoding(body))
    except UnicodeDecodeError as error:
        byte = "invalid" if b'"password"' in body else f"0x{body[error.start]:02x}"
        message = f"the body is not UTF-8: byte {error.start + 1} is {byte}; save it as UTF-8"
        raise HttpError(400, "INVALID_JSON", message) from None
    try:
        return loads_strict(text.encode())
    except orjson.JSONDecodeError:
        raise HttpError(400, "INVALID_JSON", f"the body is not valid JSON: {reason}") from None


def loads_strict(body: bytes) -> Any:
    """Parse JSON and reject duplicate fields, because a proxy may use the first one while orjson uses the last.

    A dropped duplicate changes the number of strings, and counting strings is much faster than walking the document.
    """
    document = orjson.loads(body)
    if b"," in body:
        try:
            reencoded = orjson.dumps(document)
        except orjson.JSONEncodeError:
            raise HttpError(400, "INVALID_JSON", "the body is nested too deeply") from None
        if _count_quotes(reencoded) != _count_quotes(body):
            raise HttpError(400, "INVALID_JSON", DUPLICATE_FIELD)
    return document


def _count_quotes(text: bytes) -> int:
    """Count the quotation marks that begin or end a string in a JSON text."""
    return text.count(b'"') - text.replace(b"\\\\", b"").count(b'\\"')


def _reject_unknown_fields(document: dict[str, Any], allowed: set[str], hint: str = "") -> None:
    unknown = document.keys() - allowed
    if unknown:
        invalid(f"unknown field {excerpt(min(unknown).encode())!r}; allowed: {', '.join(sorted(allowed))}{hint}")
