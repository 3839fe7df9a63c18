"""Handlers for `/lease`. A lease is a TTL that many keys can share."""

from collections.abc import Callable
from typing import Any

from fastkv.api.http.body_parser import STEP_BYTES, parse_json
from fastkv.api.http.keys.kv import write_error
from fastkv.api.http.params import MAX_LEASE, Params, excerpt, idempotency_key, invalid, ttl_to_ms
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import JSON, json_body, read_error, set_bytes
from fastkv.service.requests.results import Failure, Lease, Leases, LeaseWithKeys, WriteResult
from fastkv.service.requests.slices import CHUNK_ITEMS
from fastkv.wire.requests import GrantLease, KeepLeaseAlive, LeaseWrite, RevokeLease

PREFIX = b"/lease/"


def grant(context: Context, request: Request) -> None:
    """Handle `POST /lease`: grant a lease with the TTL in the body."""
    body = parse_json(request.body) if len(request.body) <= STEP_BYTES else None
    if not isinstance(body, dict) or body.keys() != {"ttl"} or type(body["ttl"]) not in (int, float):
        invalid('the body must be an object with only a ttl in seconds, such as {"ttl": 30}')
    ttl_ms = ttl_to_ms(body["ttl"])

    def done(result: WriteResult) -> None:
        request.respond_json(201, {"lease": result.number, "ttl": ttl_ms / 1000})

    _submit(context, request, GrantLease(ttl_ms), done)


def keep_alive(context: Context, request: Request) -> None:
    """Handle `PUT /lease/{id}`: reset the lease's TTL."""
    lease_id = _lease_id(request)

    def done(result: WriteResult) -> None:
        request.respond_json(200, {"lease": lease_id, "ttl": result.number / 1000})

    _submit(context, request, KeepLeaseAlive(lease_id), done)


def revoke(context: Context, request: Request) -> None:
    """Handle `DELETE /lease/{id}`: revoke the lease and delete its keys."""
    lease_id = _lease_id(request)

    def done(result: WriteResult) -> None:
        request.respond_json(200, {"lease": lease_id, "revoked": True, "revision": result.revision})

    _submit(context, request, RevokeLease(lease_id), done)


def _submit(context: Context, request: Request, write: LeaseWrite, done: Callable[[WriteResult], None]) -> None:
    Params(request.query, ())
    request.op = "lease"

    def finish(request: Request, result: WriteResult | Failure) -> None:
        if isinstance(result, Failure):
            request.fail(write_error(request, result))
        else:
            done(result)

    context.service.kv.write_lease(request.caller, write, request.callback(finish), idempotency_key(request.headers))


def leases(context: Context, request: Request) -> None:
    """Handle `GET /lease`: list all leases."""
    Params(request.query, ())
    context.service.kv.leases(request.caller, request.callback(_leases_done))


def _leases_done(request: Request, found: Leases | Failure) -> None:
    if isinstance(found, Failure):
        request.fail(read_error(found))
    elif found.count <= CHUNK_ITEMS:
        request.respond_json(200, {"leases": [_lease_json(info) for info in found.at(range(found.count))]})
    elif request.method == b"HEAD":
        request.respond(200, b"")
    else:
        _LongList(request, found).send_chunk()


class _LongList:
    """Sends a list of leases one chunk at a time, as fast as the client reads."""

    def __init__(self, request: Request, found: Leases) -> None:
        self._request = request
        self._found = found
        self._sent = 0
        self.memory_bytes = found.nbytes
        request.long_lived = self
        request.start_stream(JSON)

    def send_chunk(self) -> None:
        """Send the next leases."""
        positions = range(self._sent, min(self._sent + CHUNK_ITEMS, self._found.count))
        text = b"," if self._sent else b'{"leases":['
        text += json_body([_lease_json(info) for info in self._found.at(positions)]).strip(b"[]\n")
        self._sent = positions.stop
        if self._sent < self._found.count:
            self._request.send(text, then=self.send_chunk)
        else:
            self._request.long_lived = None
            self._request.end_stream(text + b"]}\n")

    def finish_now(self) -> None:
        """Continue, because the list ends by itself."""

    def cancel(self) -> None:
        """Release the list."""
        self._request.long_lived = self._request.produce = None


def lease(context: Context, request: Request) -> None:
    """Handle `GET /lease/{id}`: return one lease, and its keys in one database."""
    lease_id, db = _lease_id(request), Params(request.query, ("db",)).db(context.limits.databases)
    request.op = "leases"
    context.service.kv.lease(request.caller, lease_id, request.callback(_lease_done), db)


def _lease_done(request: Request, found: LeaseWithKeys | Failure) -> None:
    if isinstance(found, Failure):
        request.fail(read_error(found))
        return
    keys: list[dict[str, Any]] = [{} for _ in found.keys]
    for fields, key in zip(keys, found.keys, strict=True):
        set_bytes(fields, "key", key)
    request.respond_json(200, {**_lease_json(found.lease), "keys": keys})


def _lease_json(info: Lease) -> dict[str, Any]:
    """Return the JSON fields of a lease, with the remaining and the granted TTL in seconds."""
    times = {"ttl": info.left_ms / 1000, "granted_ttl": info.ttl_ms / 1000}
    return {"lease": info.lease_id, **times, "key_count": info.key_count}


def _lease_id(request: Request) -> int:
    text = request.path.removeprefix(PREFIX)
    if not text.isdigit() or len(text) > 19 or not 1 <= int(text) <= MAX_LEASE:
        invalid(f"invalid lease ID {excerpt(text)!r}: must be an integer from 1 to {MAX_LEASE}")
    return int(text)
