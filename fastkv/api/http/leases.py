"""Handlers for `/lease`. A lease is a TTL that many keys can share."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from fastkv._core.codes import LeaseOp, Opcode, Status
from fastkv.api.http.body_parser import parse_json
from fastkv.api.http.kv import write_error
from fastkv.api.http.params import MAX_LEASE, Params, excerpt, idempotency_key, invalid, ttl_to_ms
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import error_from_status, json_body, set_bytes
from fastkv.service.chunked import map_in_chunks
from fastkv.wire.transactions import encode_lease_argument
from fastkv.wire.watches import Lease, decode_leases, decode_leases_at, lease_count_of

PREFIX = b"/lease/"


def grant(context: Context, request: Request) -> None:
    """Handle `POST /lease`: grant a lease with the TTL in the body."""
    body = parse_json(request.body)
    if not isinstance(body, dict) or body.keys() != {"ttl"} or type(body["ttl"]) not in (int, float):
        invalid('the body must be an object with only a ttl in seconds, such as {"ttl": 30}')
    ttl_ms = ttl_to_ms(body["ttl"])

    def done(revision: int, payload: bytes) -> None:
        request.respond_json(201, {"lease": int.from_bytes(payload, "little"), "ttl": ttl_ms / 1000})

    _submit(context, request, encode_lease_argument(LeaseOp.GRANT, ttl_ms=ttl_ms), done)


def keep_alive(context: Context, request: Request) -> None:
    """Handle `PUT /lease/{id}`: reset the lease's TTL."""
    lease_id = _lease_id(request)

    def done(revision: int, payload: bytes) -> None:
        request.respond_json(200, {"lease": lease_id, "ttl": int.from_bytes(payload, "little") / 1000})

    _submit(context, request, encode_lease_argument(LeaseOp.KEEP_ALIVE, lease_id), done)


def revoke(context: Context, request: Request) -> None:
    """Handle `DELETE /lease/{id}`: revoke the lease and delete its keys."""
    lease_id = _lease_id(request)

    def done(revision: int, payload: bytes) -> None:
        request.respond_json(200, {"lease": lease_id, "revoked": True, "revision": revision})

    _submit(context, request, encode_lease_argument(LeaseOp.REVOKE, lease_id), done)


def _submit(context: Context, request: Request, argument: bytes, done: Callable[[int, bytes], None]) -> None:
    Params(request.query, ())
    request.op = "lease"

    def finish(request: Request, status: int, flags: int, revision: int, payload: bytes) -> None:
        if status == Status.OK:
            done(revision, payload)
        else:
            request.fail(write_error(request, status, revision, payload))

    request.finish = finish
    once = idempotency_key(request.headers)
    context.service.write(request.caller, Opcode.LEASE, b"", argument, request.deliver, once=once)


def leases(context: Context, request: Request) -> None:
    """Handle `GET /lease`: list all leases."""

    def done(payload: bytes) -> None:
        def encode_chunk(numbers: Sequence[int]) -> bytes:
            return json_body([_lease_json(info) for info in decode_leases_at(payload, numbers)]).strip(b"[]\n")

        def respond(chunks: list[bytes]) -> None:
            request.respond(200, b'{"leases":[%b]}\n' % b",".join(chunks))

        map_in_chunks(range(lease_count_of(payload)), encode_chunk, respond)

    _query(context, request, 0, done)


def lease(context: Context, request: Request) -> None:
    """Handle `GET /lease/{id}`: return one lease and its keys."""

    def done(payload: bytes) -> None:
        found = decode_leases(payload)
        keys: list[dict[str, Any]] = [{} for _ in found.keys]
        for fields, key in zip(keys, found.keys, strict=True):
            set_bytes(fields, "key", key)
        request.respond_json(200, {**_lease_json(found.leases[0]), "keys": keys})

    _query(context, request, _lease_id(request), done)


def _query(context: Context, request: Request, lease_id: int, done: Callable[[bytes], None]) -> None:
    Params(request.query, ())
    request.op = "leases"

    def finish(request: Request, status: int, flags: int, revision: int, payload: bytes) -> None:
        if status == Status.OK:
            done(payload)
        else:
            request.fail(error_from_status(status, payload))

    request.finish = finish
    context.service.leases(request.caller, lease_id, request.deliver)


def _lease_json(info: Lease) -> dict[str, Any]:
    """Return the JSON fields of a lease, with the remaining and the granted TTL in seconds."""
    times = {"ttl": info.left_ms / 1000, "granted_ttl": info.ttl_ms / 1000}
    return {"lease": info.lease_id, **times, "key_count": info.key_count}


def _lease_id(request: Request) -> int:
    text = request.path.removeprefix(PREFIX)
    if not text.isdigit() or len(text) > 19 or not 1 <= int(text) <= MAX_LEASE:
        invalid(f"invalid lease ID {excerpt(text)!r}: must be an integer from 1 to {MAX_LEASE}")
    return int(text)
