"""Handlers for `/kv/{key}`: get, put, delete, increment and append."""

from collections.abc import Callable
from functools import partial
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.limits import Limit, refusal
from fastkv.api.http.body_parser import UNPARSED, value_from_body
from fastkv.api.http.keys.long_poll import wait_for_change
from fastkv.api.http.keys.records import expiry_fields, record_json
from fastkv.api.http.large_json import parse_later
from fastkv.api.http.long_values import LARGE_VALUE_BYTES
from fastkv.api.http.params import (
    Params,
    etag_matches,
    expiry_param,
    idempotency_key,
    invalid,
    key_from_path,
    write_condition,
)
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import (
    BYTES,
    NEGOTIATED,
    HttpError,
    error_from_status,
    etag,
    read_error,
    set_bytes,
    set_value,
)
from fastkv.api.http.shards.ownership import require_slot
from fastkv.service.requests.results import TYPE_NAMES, Failure, GetResult, Record, WriteResult
from fastkv.wire.counter import parse_counter
from fastkv.wire.requests import Append, Delete, Get, Increment, Put, Write

_PREFIX_BYTES = len(b"/kv/")

READ_PARAMS = ("consistency", "revision", "after", "wait", "db")
DELETE_PARAMS = ("if_revision", "prev", "db")
PUT_PARAMS = (*DELETE_PARAMS, "ttl", "lease", "replace_type")
POST_PARAMS = ("append", "incr", "if_revision", "ttl", "lease", "db")


def put(context: Context, request: Request, document: object = UNPARSED) -> None:
    """Handle `PUT /kv/{key}`: respond with 201 for a new key and 200 for an existing one."""
    request.key = key_from_path(request.path[_PREFIX_BYTES:])
    params = Params(request.query, PUT_PARAMS)
    if_revision, expiry = write_condition(params, request.headers), expiry_param(params) if request.query else None
    once = idempotency_key(request.headers)
    _require_key(context, request)
    request.value = value = value_from_body(request, document)
    if value is None:
        parse_later(request, partial(put, context, request))
        return
    data = value.encode() if isinstance(value, str) else value
    if len(data) > context.limits.value_bytes:
        message = refusal(Limit.VALUE_SIZE, len(data), context.limits.value_bytes).decode()
        raise HttpError(413, "VALUE_TOO_LARGE", message)
    if len(data) > LARGE_VALUE_BYTES:
        request.value = None
    write = Put(request.key, data, expiry, params.boolean("prev"), params.db(context.limits.databases))
    if params.boolean("replace_type"):
        if write.with_prev:
            invalid("specify 'prev' or 'replace_type', not both")
        write.replace_type = True
    done = request.callback(_put_with_prev_done if write.with_prev else _put_done)
    context.service.kv.write(request.caller, write, done, if_revision=if_revision, once=once)


def _require_key(context: Context, request: Request) -> None:
    if context.service.topology.others:      # the cheapest test for a cluster without shards
        require_slot(context, request.key)


def _put_with_prev_done(request: Request, result: WriteResult | Failure) -> None:
    _put_done(request, result, with_prev=True)


def _put_done(request: Request, result: WriteResult | Failure, with_prev: bool = False) -> None:
    if isinstance(result, Failure):
        request.fail(write_error(request, result))
        return
    fields: dict[str, Any] = {}
    set_bytes(fields, "key", request.key)
    if isinstance(request.value, str):
        fields["value"] = request.value
    elif request.value is not None:
        set_value(fields, "value", request.value)
    fields["message"] = "Key-value pair stored successfully"
    _respond_written(request, result, 201 if result.created else 200, fields, etag(result.revision), with_prev)


def _respond_written(
    request: Request, result: WriteResult, status: int, fields: dict[str, Any], headers: bytes, with_prev: bool
) -> None:
    if result.dropped:
        request.fail(_prev_lost_error(request.key, result.revision))
        return
    fields["revision"] = result.revision
    if with_prev:
        fields["prev"] = None if result.prev is None else record_json(None, result.prev, request.connection.server)
    request.respond_json(status, fields, headers=headers)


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
    write = Delete(request.key, params.boolean("prev"), params.db(context.limits.databases))
    _submit(context, request, params, write, _delete_with_prev_done if write.with_prev else _delete_done)


def _delete_with_prev_done(request: Request, result: WriteResult | Failure) -> None:
    _delete_done(request, result, with_prev=True)


def _delete_done(request: Request, result: WriteResult | Failure, with_prev: bool = False) -> None:
    if isinstance(result, Failure):
        request.fail(write_error(request, result))
    elif not result.number:
        request.fail(key_not_found(request.key))
    else:
        fields: dict[str, Any] = {}
        set_bytes(fields, "key", request.key)
        fields["message"] = "Key deleted successfully"
        _respond_written(request, result, 200, fields, b"", with_prev)


def get(context: Context, request: Request) -> None:
    """Handle `GET /kv/{key}`: respond with JSON, or with the raw value if the client requests that."""
    request.key = key_from_path(request.path[_PREFIX_BYTES:])
    if not request.query:
        _require_key(context, request)
        context.service.kv.get(request.caller, Get(request.key), request.callback(_get_done))
        return
    params = Params(request.query, READ_PARAMS)
    if params.has("after"):
        wait_for_change(context, request, params, _get_done)
        return
    if params.has("wait"):
        invalid("'wait' requires 'after'")
    read = Get(request.key, params.consistency(), params.read_revision(), params.db(context.limits.databases))
    _require_key(context, request)
    context.service.kv.get(request.caller, read, request.callback(_get_done))


def _get_done(request: Request, result: GetResult | Failure, unchanged_until: int = 0) -> None:
    """Respond to a read. `unchanged_until` is the revision up to which a long poll saw no change."""
    if isinstance(result, Failure):
        request.fail(read_error(result))
        return
    fields: dict[str, Any] = {}
    headers = NEGOTIATED
    record, stale = result.record, result.staleness
    if stale is not None:
        headers += b"X-Fastkv-Applied-Index: %d\r\nX-Fastkv-Age-Ms: %d\r\n" % (stale.applied_index, stale.age_ms)
        fields = {"applied_index": stale.applied_index, "age_ms": stale.age_ms}
    if record is None:
        if unchanged_until:
            fields["revision"] = unchanged_until
        request.fail(key_not_found(request.key, fields, headers))
        return
    revision = record.mod_revision
    if b"if-match" in request.headers and not etag_matches(request.headers[b"if-match"], revision):
        request.fail(precondition_failed(request.key, revision))
        return
    if b"if-none-match" in request.headers and etag_matches(request.headers[b"if-none-match"], revision):
        request.not_modified(revision)
        return
    headers += etag(revision)
    if accepts(request, BYTES):
        _respond_raw(request, record, headers)
        return
    body = record_json(request.key, record, request.connection.server)
    if fields:
        body.update(fields)
    request.respond_json(200, body, headers=headers)


def _respond_raw(request: Request, record: Record, headers: bytes) -> None:
    if not record.has_value:
        fields: dict[str, Any] = {"type": TYPE_NAMES[record.type]}
        set_bytes(fields, "key", request.key)
        message = f"the key holds a {fields['type']}, which has no raw value; read it with a Redis client"
        request.fail(HttpError(409, "WRONG_TYPE", message, fields=fields))
        return
    for name, number in expiry_fields(record, request.connection.server).items():
        headers += b"X-Fastkv-%b: %b\r\n" % (name.capitalize().encode(), str(number).encode())
    # nosniff: a browser must not render a stored value as a page of this origin.
    headers += b"X-Fastkv-Version: %d\r\nX-Content-Type-Options: nosniff\r\n" % record.version
    request.respond(200, record.value, content_type=BYTES, headers=headers)


def post(context: Context, request: Request, document: object = UNPARSED) -> None:
    """Handle `POST /kv/{key}`: increment a number with `?incr=N`, or append to the value with `?append=true`."""
    params = Params(request.query, POST_PARAMS)
    if params.has("incr") == params.boolean("append"):
        message = "POST requires exactly one of ?incr=N and ?append=true; use PUT to store a value"
        raise HttpError(405, "METHOD_NOT_ALLOWED", message, headers=b"Allow: DELETE, GET, HEAD, POST, PUT\r\n")
    request.key = key_from_path(request.path[_PREFIX_BYTES:])
    expiry, db = expiry_param(params), params.db(context.limits.databases)
    if params.has("incr"):
        delta = parse_counter(params.text("incr").strip())
        if delta is None:
            invalid("'incr' must be a 64-bit integer, such as 1 or -3")
        _submit(context, request, params, Increment(request.key, delta, expiry, db), _increment_done)
    elif (value := value_from_body(request, document)) is None:
        parse_later(request, partial(post, context, request))
    else:
        request.op = "append"
        data = value.encode() if isinstance(value, str) else value
        _submit(context, request, params, Append(request.key, data, expiry, db), _append_done)


def _submit(
    context: Context,
    request: Request,
    params: Params,
    write: Write,
    finish: Callable[[Request, WriteResult | Failure], None],
) -> None:
    if_revision, once = write_condition(params, request.headers), idempotency_key(request.headers)
    _require_key(context, request)
    context.service.kv.write(request.caller, write, request.callback(finish), if_revision=if_revision, once=once)


def _increment_done(request: Request, result: WriteResult | Failure) -> None:
    _respond_updated(request, result, lambda number: {"value": str(number)})


def _append_done(request: Request, result: WriteResult | Failure) -> None:
    _respond_updated(request, result, lambda number: {"value_bytes": number})


def _respond_updated(
    request: Request, result: WriteResult | Failure, make_fields: Callable[[int], dict[str, object]]
) -> None:
    if isinstance(result, Failure):
        request.fail(write_error(request, result))
        return
    body: dict[str, object] = {}
    set_bytes(body, "key", request.key)
    body |= {**make_fields(result.number), "revision": result.revision}
    request.respond_json(200, body, headers=etag(result.revision))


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


def write_error(request: Request, failure: Failure) -> HttpError:
    """Return the error for a write that failed or whose outcome is unknown."""
    if failure.status == Status.PRECONDITION_FAILED:
        return precondition_failed(request.key, failure.revision)
    fields: dict[str, Any] = {}
    if request.key:
        set_bytes(fields, "key", request.key)
    if failure.status == Status.INVALID_REQUEST and b"idempotency-key" in request.headers:
        # This node encoded the command itself, so a reused idempotency key is the only possible cause.
        message = "this Idempotency-Key was already used for a different write; nothing was changed"
        return HttpError(422, "IDEMPOTENCY_KEY_REUSED", message, fields=fields)
    return error_from_status(failure.status, failure.message, fields)
