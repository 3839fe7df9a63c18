"""Handlers for `/kv/{key}`: get, put, delete, increment and append."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from fastkv._core.codes import FrameFlag, Opcode, Status
from fastkv.api.http.body_parser import value_from_body
from fastkv.api.http.long_poll import wait_for_change
from fastkv.api.http.params import (
    Params,
    etag_matches,
    expiry_param,
    idempotency_key,
    invalid,
    key_from_path,
    write_condition,
)
from fastkv.api.http.records import expiry_fields, record_json
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import (
    BYTES,
    NEGOTIATED,
    HttpError,
    error_from_status,
    etag,
    json_body,
    read_error,
    set_bytes,
)
from fastkv.wire.client import STALE_PREFIX_BYTES, decode_record, decode_stale_prefix, encode_append_argument
from fastkv.wire.counter import decode_number, encode_number, parse_counter

# Plain integers, because each IntEnum member costs a lookup and a slow comparison.
_OK, _KEY_NOT_FOUND, _PRECONDITION_FAILED = map(int, (Status.OK, Status.KEY_NOT_FOUND, Status.PRECONDITION_FAILED))
_INVALID_REQUEST = int(Status.INVALID_REQUEST)
_CREATED, _STALE, _RESULT_DROPPED = map(int, (FrameFlag.CREATED, FrameFlag.STALE, FrameFlag.RESULT_DROPPED))
_PUT, _DELETE = int(Opcode.PUT), int(Opcode.DELETE)
_GET_AND_SET, _GET_AND_DELETE = int(Opcode.GET_AND_SET), int(Opcode.GET_AND_DELETE)
_PREFIX_BYTES = len(b"/kv/")

_NO_FIELDS: Mapping[str, Any] = {}
READ_PARAMS = ("consistency", "revision", "after", "wait")
DELETE_PARAMS = ("if_revision", "prev")
PUT_PARAMS = (*DELETE_PARAMS, "ttl", "lease")


def put(context: Context, request: Request) -> None:
    """Handle `PUT /kv/{key}`: respond with 201 for a new key and 200 for an existing one."""
    request.key = key_from_path(request.path[_PREFIX_BYTES:])
    params = Params(request.query, PUT_PARAMS)
    compare, lease = write_condition(params, request.headers), expiry_param(params) if request.query else None
    once = idempotency_key(request.headers)
    request.value = value_from_body(request)
    data = request.value.encode() if isinstance(request.value, str) else request.value
    if len(data) > context.limits.value_bytes:
        message = f"value too large: {len(data)} bytes, the limit is {context.limits.value_bytes} (limits.value_bytes)"
        raise HttpError(413, "VALUE_TOO_LARGE", message)
    operation, request.finish = (_GET_AND_SET, _get_and_set_done) if params.boolean("prev") else (_PUT, _put_done)
    context.service.write(
        request.caller, operation, request.key, data, request.deliver, compare=compare, lease=lease, once=once
    )


def _get_and_set_done(request: Request, status: int, flags: int, revision: int, payload: bytes) -> None:
    if flags & _RESULT_DROPPED:
        request.fail(_prev_lost_error(request.key, revision))
    else:
        _put_done(request, status, flags, revision, payload, {"prev": _prev_json(request, status, payload)})


def _put_done(
    request: Request, status: int, flags: int, revision: int, payload: bytes, extra: Mapping[str, Any] = _NO_FIELDS
) -> None:
    if status != _OK:
        request.fail(write_error(request, status, revision, payload))
        return
    fields: dict[str, Any] = {}
    set_bytes(fields, "key", request.key)
    if isinstance(request.value, str):
        fields["value"] = request.value
    else:
        set_bytes(fields, "value", request.value)
    fields["message"] = "Key-value pair stored successfully"
    fields["revision"] = revision
    fields.update(extra)
    request.respond_json(201 if flags & _CREATED else 200, fields, headers=etag(revision))


def _prev_json(request: Request, status: int, record: bytes) -> dict[str, Any] | None:
    """Return the record before the write, for `prev=true`, or None if the key did not exist."""
    return record_json(None, decode_record(record), request.connection.server) if status == _OK and record else None


def _prev_lost_error(key: bytes, revision: int) -> HttpError:
    fields: dict[str, Any] = {}
    set_bytes(fields, "key", key)
    fields["revision"] = revision
    message = "the write was already applied, and the previous value is no longer available"
    return HttpError(410, "ANSWER_LOST", message, fields=fields)


def delete(context: Context, request: Request) -> None:
    """Handle `DELETE /kv/{key}`."""
    request.key = key_from_path(request.path[_PREFIX_BYTES:])
    params = Params(request.query, DELETE_PARAMS)
    compare = write_condition(params, request.headers)
    once = idempotency_key(request.headers)
    with_prev = params.boolean("prev")
    operation, request.finish = (_GET_AND_DELETE, _get_and_delete_done) if with_prev else (_DELETE, _delete_done)
    context.service.write(request.caller, operation, request.key, b"", request.deliver, compare=compare, once=once)


def _get_and_delete_done(request: Request, status: int, flags: int, revision: int, payload: bytes) -> None:
    if flags & _RESULT_DROPPED:
        request.fail(_prev_lost_error(request.key, revision))
    else:
        _delete_done(request, status, flags, revision, payload, {"prev": _prev_json(request, status, payload)})


def _delete_done(
    request: Request, status: int, flags: int, revision: int, payload: bytes, extra: Mapping[str, Any] = _NO_FIELDS
) -> None:
    if status == _KEY_NOT_FOUND:
        request.fail(key_not_found(request.key))
        return
    if status != _OK:
        request.fail(write_error(request, status, revision, payload))
        return
    fields: dict[str, Any] = {}
    set_bytes(fields, "key", request.key)
    fields["message"] = "Key deleted successfully"
    fields["revision"] = revision
    fields.update(extra)
    request.respond_json(200, fields)


def get(context: Context, request: Request) -> None:
    """Handle `GET /kv/{key}`: respond with JSON, or with the raw value if the client requests that."""
    request.key = key_from_path(request.path[_PREFIX_BYTES:])
    request.finish = _get_done
    if not request.query:
        context.service.read(request.caller, request.key, 0, request.deliver)
        return
    params = Params(request.query, READ_PARAMS)
    if params.has("after"):
        wait_for_change(context, request, params, _get_done)
        return
    if params.has("wait"):
        invalid("'wait' requires 'after'")
    consistency, revision = params.consistency(), params.read_revision()
    if revision is None:
        context.service.read(request.caller, request.key, consistency, request.deliver)
    else:
        context.service.read_as_of(request.caller, request.key, revision, request.deliver)


def _get_done(request: Request, status: int, flags: int, revision: int, payload: bytes) -> None:
    if status != _OK and status != _KEY_NOT_FOUND:
        request.fail(read_error(status, revision, payload))
        return
    fields: dict[str, Any] = {}
    headers = NEGOTIATED
    if flags & _STALE:
        applied_index, age_ms = decode_stale_prefix(payload)
        payload = payload[STALE_PREFIX_BYTES:]
        headers += b"X-Fastkv-Applied-Index: %d\r\nX-Fastkv-Age-Ms: %d\r\n" % (applied_index, age_ms)
        fields = {"applied_index": applied_index, "age_ms": age_ms}
    if status == _KEY_NOT_FOUND:
        if revision:
            fields["revision"] = revision      # a long poll saw no change up to this revision
        request.fail(key_not_found(request.key, fields, headers))
        return
    record = decode_record(payload)
    revision = record.mod_revision
    if b"if-match" in request.headers and not etag_matches(request.headers[b"if-match"], revision):
        request.fail(precondition_failed(request.key, revision))
        return
    if b"if-none-match" in request.headers and etag_matches(request.headers[b"if-none-match"], revision):
        request.not_modified(revision)
        return
    headers += etag(revision)
    server = request.connection.server
    if accepts(request, BYTES):
        for name, number in expiry_fields(record.lease, server).items() if record.lease else ():
            headers += b"X-Fastkv-%b: %b\r\n" % (name.capitalize().encode(), str(number).encode())
        # nosniff: a browser must not render a stored value as a page of this origin.
        headers += b"X-Fastkv-Version: %d\r\nX-Content-Type-Options: nosniff\r\n" % record.version
        request.respond(200, record.value, content_type=BYTES, headers=headers)
        return
    body = record_json(request.key, record, server)
    if fields:
        body.update(fields)
    request.respond(200, json_body(body), headers=headers)


def post(context: Context, request: Request) -> None:
    """Handle `POST /kv/{key}`: increment a number with `?incr=N`, or append to the value with `?append=true`."""
    params = Params(request.query, ("append", "incr", "if_revision", "ttl", "lease"))
    if params.has("incr") == params.boolean("append"):
        message = "POST requires exactly one of ?incr=N and ?append=true; use PUT to store a value"
        raise HttpError(405, "METHOD_NOT_ALLOWED", message, headers=b"Allow: DELETE, GET, HEAD, POST, PUT\r\n")
    if params.has("incr"):
        _increment(context, request, params)
    else:
        _append(context, request, params)


def _increment(context: Context, request: Request, params: Params) -> None:
    delta = parse_counter(params.text("incr").strip())
    if delta is None:
        invalid("'incr' must be a 64-bit integer, such as 1 or -3")
    request.finish = _increment_done
    _submit_update(context, request, params, Opcode.INCR, encode_number(delta))


def _append(context: Context, request: Request, params: Params) -> None:
    value = value_from_body(request)
    request.op = "append"
    request.finish = _append_done
    data = value.encode() if isinstance(value, str) else value
    _submit_update(context, request, params, Opcode.APPEND_VALUE, encode_append_argument(data))


def _submit_update(context: Context, request: Request, params: Params, operation: int, argument: bytes) -> None:
    request.key = key_from_path(request.path.removeprefix(b"/kv/"))
    context.service.write(
        request.caller,
        operation,
        request.key,
        argument,
        request.deliver,
        compare=write_condition(params, request.headers),
        lease=expiry_param(params),
        once=idempotency_key(request.headers),
    )


def _increment_done(request: Request, status: int, flags: int, revision: int, payload: bytes) -> None:
    _respond_updated(request, status, revision, payload, lambda number: {"value": str(number)})


def _append_done(request: Request, status: int, flags: int, revision: int, payload: bytes) -> None:
    _respond_updated(request, status, revision, payload, lambda number: {"value_bytes": number})


def _respond_updated(
    request: Request, status: int, revision: int, payload: bytes, make_fields: Callable[[int], dict[str, object]]
) -> None:
    if status != Status.OK:
        request.fail(write_error(request, status, revision, payload))
        return
    body: dict[str, object] = {}
    set_bytes(body, "key", request.key)
    body |= {**make_fields(decode_number(payload)), "revision": revision}
    request.respond_json(200, body, headers=etag(revision))


def accepts(request: Request, content_type: bytes) -> bool:
    """Return whether `Accept` lists `content_type` and does not list JSON. `*/*` does not match."""
    accept = request.headers.get(b"accept", b"*/*")
    if accept == b"*/*":
        return False
    accept = accept.lower()
    return content_type in accept and b"application/json" not in accept


def key_not_found(key: bytes, fields: dict[str, Any] | None = None, headers: bytes = b"") -> HttpError:
    """Return the 404 error for a missing key."""
    named: dict[str, Any] = {}
    set_bytes(named, "key", key)
    return HttpError(404, "KEY_NOT_FOUND", "Key not found", fields={**named, **(fields or {})}, headers=headers)


def precondition_failed(key: bytes, revision: int) -> HttpError:
    """Return the 412 error for a key whose mod revision is `revision` (0 if the key does not exist)."""
    fields: dict[str, Any] = {}
    set_bytes(fields, "key", key)
    fields["revision"] = revision
    state = f"is at revision {revision}" if revision else "does not exist"
    return HttpError(
        412,
        "PRECONDITION_FAILED",
        f"the key {state}; nothing was changed",
        fields=fields,
        headers=etag(revision) if revision else b"",
    )


def write_error(request: Request, status: int, revision: int, payload: bytes) -> HttpError:
    """Return the error for a write that failed or whose outcome is unknown."""
    if status == _PRECONDITION_FAILED:
        return precondition_failed(request.key, revision)
    fields: dict[str, Any] = {}
    if request.key:
        set_bytes(fields, "key", request.key)
    if status == _INVALID_REQUEST and b"idempotency-key" in request.headers:
        # This node encoded the command itself, so a reused idempotency key is the only possible cause.
        message = "this Idempotency-Key was already used for a different write; nothing was changed"
        return HttpError(422, "IDEMPOTENCY_KEY_REUSED", message, fields=fields)
    return error_from_status(status, payload, fields)
