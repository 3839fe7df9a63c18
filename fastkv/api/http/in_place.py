"""`POST /kv/{key}`: adds to a number with `?incr=N`, or appends to a value with `?append=true`."""

from __future__ import annotations

from collections.abc import Callable

from fastkv._core.codes import Opcode, Status
from fastkv.api.http.body_parser import value_from_body
from fastkv.api.http.context import Context
from fastkv.api.http.kv import write_error
from fastkv.api.http.params import Params, ending, idempotency_key, invalid, key_from_path, write_condition
from fastkv.api.http.request import Request
from fastkv.api.http.responses import HttpError, etag, set_bytes
from fastkv.wire.client import encode_append_argument
from fastkv.wire.counter import decode_number, encode_number, parse_counter


def change(context: Context, request: Request) -> None:
    """Handle `POST /kv/{key}`: increment a number with `?incr=N`, or append to the value with `?append=true`."""
    params = Params(request.query, ("append", "incr", "if_revision", "ttl", "lease"))
    if params.given("incr") == params.truth("append"):
        message = "POST adds to a number with ?incr=1, or the body to the value with ?append=true; PUT stores a value"
        raise HttpError(405, "METHOD_NOT_ALLOWED", message, headers=b"Allow: DELETE, GET, HEAD, POST, PUT\r\n")
    if params.given("incr"):
        _increase(context, request, params)
    else:
        _append(context, request, params)


def _increase(context: Context, request: Request, params: Params) -> None:
    by = parse_counter(params.text("incr").strip())
    if by is None:
        invalid("incr is a whole number of 64 bits, such as 1 or -3")
    request.finish = _increased
    _write(context, request, params, Opcode.INCR, encode_number(by))


def _append(context: Context, request: Request, params: Params) -> None:
    value = value_from_body(request)
    request.op = "append"
    request.finish = _appended
    data = value.encode() if isinstance(value, str) else value
    _write(context, request, params, Opcode.APPEND_VALUE, encode_append_argument(data))


def _write(context: Context, request: Request, params: Params, operation: int, argument: bytes) -> None:
    request.key = key_from_path(request.path.removeprefix(b"/kv/"))
    context.service.write(
        request.caller,
        operation,
        request.key,
        argument,
        request.deliver,
        compare=write_condition(params, request.headers),
        lease=ending(params),
        once=idempotency_key(request.headers),
    )


def _increased(request: Request, status: int, flags: int, revision: int, payload: bytes) -> None:
    _answer(request, status, revision, payload, lambda number: {"value": str(number)})


def _appended(request: Request, status: int, flags: int, revision: int, payload: bytes) -> None:
    _answer(request, status, revision, payload, lambda number: {"value_bytes": number})


def _answer(
    request: Request, status: int, revision: int, payload: bytes, says: Callable[[int], dict[str, object]]
) -> None:
    if status != Status.OK:
        request.fail(write_error(request, status, revision, payload))
        return
    answer: dict[str, object] = {}
    set_bytes(answer, "key", request.key)
    answer |= {**says(decode_number(payload)), "revision": revision}
    request.respond_json(200, answer, headers=etag(revision))
