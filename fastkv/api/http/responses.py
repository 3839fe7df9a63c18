"""Builds responses: status line and headers, JSON bodies with a trailing newline, and errors."""

from base64 import b64encode
from http import HTTPStatus
from typing import Any, Final

import orjson

from fastkv._core.codes import Status
from fastkv.api.http.long_values import LONG_BYTES, LongValue
from fastkv.errors import FastKVError, error_for
from fastkv.service.requests.results import Failure

JSON: Final = b"application/json"
NDJSON = b"application/x-ndjson"
EVENTS = b"text/event-stream"
BYTES: Final = b"application/octet-stream"
METRICS = b"text/plain; version=0.0.4; charset=utf-8"

CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
LAST_CHUNK = b"0\r\n\r\n"

RETRY_AFTER = b"Retry-After: 1\r\n"
RECONNECT = b"retry: 1000\n"
"""Tells an `EventSource` how many milliseconds to wait before it reconnects."""
NO_STORE = b"Cache-Control: no-store\r\n"
UNBUFFERED: Final = b"X-Accel-Buffering: no\r\n"
"""Disables response buffering in proxies such as nginx."""
NEGOTIATED: Final = b"Vary: Accept\r\nCache-Control: no-cache\r\n"
"""Headers for key responses, whose type depends on `Accept`: a cache must keep the types apart and always revalidate.

Without them, some caches serve an old response for minutes, and a read would miss acknowledged writes.
"""

_STATUS_LINES: Final = {status.value: b"HTTP/1.1 %d %s\r\n" % (status, status.phrase.encode()) for status in HTTPStatus}
_CHUNKED: Final = b"Transfer-Encoding: chunked\r\n"
_CONNECTION: Final = {
    # Keyed by (HTTP/1.0, keep-alive). An HTTP/1.1 connection is kept alive by default and needs no header.
    (False, True): b"",
    (False, False): b"Connection: close\r\n",
    (True, True): b"Connection: keep-alive\r\n",
    (True, False): b"Connection: close\r\n",
}

_HTTP_STATUS = {
    "PRECONDITION_FAILED": 412,
    "INVALID_KEY": 400,
    "KEY_TOO_LARGE": 413,
    "VALUE_TOO_LARGE": 413,
    "TOO_LARGE": 413,
    "INVALID_REQUEST": 400,
    "INVALID_DATABASE": 400,
    "UNSUPPORTED": 501,
    "UNAUTHENTICATED": 401,
    "PERMISSION_DENIED": 403,
    "WRONG_CLUSTER": 409,
    "NO_LEADER": 503,
    "OVERLOADED": 429,
    "NO_SPACE": 507,
    "QUOTA_EXCEEDED": 507,
    "TIMEOUT": 503,
    "CURSOR_EXPIRED": 410,
    "OUTCOME_UNKNOWN": 504,
    "CHANGE_REFUSED": 409,
    "NOT_A_NUMBER": 409,
    "WRONG_TYPE": 409,
    "ANSWER_LOST": 410,
    "LEASE_NOT_FOUND": 404,
    "LEASE_EXISTS": 409,
    "KEY_REQUIRED": 409,
    "WRITTEN_TWICE": 400,
    "TRANSACTION_TOO_LARGE": 413,
    "TOO_MANY_KEYS": 413,
    "INVALID_TTL": 400,
    "TOO_MANY_LEASES": 429,
    "TOO_MANY_WATCHES": 429,
    "COMPACTED": 410,
    "FUTURE_REVISION": 400,
    "WATCH_ENDED": 503,
    "CORRUPT_STATE": 503,
    "MOVED": 307,
    "NO_SLOTS": 503,
    "CROSS_SLOT": 400,
    "SHARDED": 501,
}
"""The HTTP status for each error code of `fastkv.errors`."""

_STATUSES_WITH_REVISION = frozenset({Status.COMPACTED, Status.FUTURE_REVISION, Status.WATCH_ENDED})
_RETRY_LATER = frozenset({"NO_LEADER", "OVERLOADED", "TIMEOUT"})


class HttpError(Exception):
    """An error response: an HTTP status, a stable code and a human-readable message.

    `fields` are added to the JSON body. `headers` are complete header lines, ending in CRLF.
    """

    def __init__(
        self,
        status: int,
        code: str,
        message: str,
        *,
        fields: dict[str, Any] | None = None,
        headers: bytes = b"",
    ) -> None:
        super().__init__(message)
        self.status = status
        self.code = code
        self.message = message
        self.fields = fields or {}
        self.headers = headers

    def to_dict(self) -> dict[str, Any]:
        """Return the JSON fields of the error."""
        return {"error": self.message, "code": self.code, **self.fields}

    def body(self) -> bytes:
        """Return the error encoded as JSON."""
        return json_body(self.to_dict())

    def encode(self) -> bytes:
        """Return the whole error, for the node that has forwarded the request."""
        return orjson.dumps([self.status, self.code, self.message, self.fields, self.headers.decode()])

    @staticmethod
    def decode(data: bytes) -> HttpError:
        """Decode the result of `encode`."""
        status, code, message, fields, headers = orjson.loads(data)
        return HttpError(status, code, message, fields=fields, headers=headers.encode())


def head(
    status: int,
    content_type: bytes,
    length: int | None,
    *,
    date: bytes,
    headers: bytes = b"",
    http_1_0: bool = False,
    keep_alive: bool = True,
) -> bytes:
    """Return the status line and headers, including the empty line. `date` and `headers` are complete lines.

    If `length` is None, the body is chunked or, in HTTP/1.0, ends when the connection closes.
    """
    framing = b""
    if length is not None:
        framing = b"Content-Length: %d\r\n" % length
    elif not http_1_0:
        framing = _CHUNKED
    return b"%bContent-Type: %b\r\n%b%b%b%b\r\n" % (
        _STATUS_LINES[status],
        content_type,
        framing,
        date,
        headers,
        _CONNECTION[http_1_0, keep_alive],
    )


def split_response(response: bytes) -> tuple[bytes, bytes]:
    """Split a response that closes its connection into the lines before the Connection header, and the body."""
    lines, _, body = response.partition(b"\r\n" + _CONNECTION[True, False] + b"\r\n")
    return lines + b"\r\n", body


def finish_head(lines: bytes, *, is_stream: bool, http_1_0: bool, keep_alive: bool) -> bytes:
    """Complete the lines from `split_response` with the headers that depend on the client's connection."""
    framing = _CHUNKED if is_stream and not http_1_0 else b""
    return b"%b%b%b\r\n" % (lines, framing, _CONNECTION[http_1_0, keep_alive])


def not_modified(revision: int, *, date: bytes, keep_alive: bool = True, http_1_0: bool = False) -> bytes:
    """Return a 304 response, which has no body and no headers that describe one."""
    connection = _CONNECTION[http_1_0, keep_alive]
    return b"%b%b%b%b%b\r\n" % (_STATUS_LINES[304], etag(revision), NEGOTIATED, date, connection)


def chunk(data: bytes) -> bytes:
    """Encode one chunk of a chunked body. `data` must not be empty, because an empty chunk ends the body."""
    return b"%x\r\n%b\r\n" % (len(data), data)


def etag(revision: int) -> bytes:
    """Return the ETag header line for a key's mod revision."""
    return b'ETag: "%d"\r\n' % revision


def json_body(value: object) -> bytes:
    """Encode a value as UTF-8 JSON with a trailing newline."""
    return orjson.dumps(value, option=orjson.OPT_APPEND_NEWLINE)


def set_bytes(fields: dict[str, Any], name: str, data: bytes) -> None:
    """Set the field `name` to `data` as text, or set `<name>_base64` if it is not UTF-8."""
    try:
        fields[name] = data.decode()
    except UnicodeDecodeError:
        fields[f"{name}_base64"] = b64encode(data).decode()


def set_value(fields: dict[str, Any], name: str, data: bytes) -> None:
    """Do as `set_bytes` for data of any size. The fields then need `Request.respond_json` or `json_parts`."""
    if len(data) > LONG_BYTES:
        fields[name] = LongValue(data)
    else:
        set_bytes(fields, name, data)


def is_event_source(headers: dict[bytes, bytes]) -> bool:
    """Return whether a request accepts only server-sent events, as an `EventSource` does."""
    return headers.get(b"accept", b"").strip().lower() == EVENTS


def read_error(failure: Failure) -> HttpError:
    """Return the error for a failed read or watch. History errors report the available limit in `revision`."""
    fields = {"revision": failure.revision} if failure.status in _STATUSES_WITH_REVISION else None
    return error_from_status(failure.status, failure.message, fields)


def error_from_status(status: int, payload: bytes, fields: dict[str, Any] | None = None) -> HttpError:
    """Return the error for a failure `Status`. `payload` is the node's message, and may be empty.

    The codes come from `fastkv.errors`, so that the HTTP API, the binary protocol and the client library agree.
    """
    return error_from_exception(error_for(status, payload.decode(errors="replace")), fields)


def error_from_exception(error: FastKVError, fields: dict[str, Any] | None = None) -> HttpError:
    """Return the HTTP error with the same code and message."""
    return HttpError(
        _HTTP_STATUS.get(error.code, 500),
        error.code,
        str(error),
        fields=fields,
        headers=RETRY_AFTER if error.code in _RETRY_LATER else b"",
    )
