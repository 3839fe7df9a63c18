"""`DELETE /kv?prefix=…`: deletes all keys with a prefix atomically, at one revision.

If there are too many keys, or the cluster's protocol version has no range delete, the handler scans the keys that exist
at the start and deletes them page by page. Each delete is then a separate write, so other clients may see a partial
result.
"""

from __future__ import annotations

from fastkv._core.codes import DELETE_RANGE_MIN_VERSION, MAX_KEY_BYTES, Consistency, Opcode, Status
from fastkv._core.log.command import prefix_end
from fastkv.api.http.kv import write_error
from fastkv.api.http.params import Params, idempotency_key, invalid
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import HttpError, error_from_status
from fastkv.api.http.scan import Range
from fastkv.wire.client import decode_scan_page

PAGE_KEYS = 256
"""The maximum number of deletes in flight for one request."""
CONDITIONS = (b"if-match", b"if-none-match")


def delete_prefix(context: Context, request: Request) -> None:
    """Handle `DELETE /kv?prefix=…`: respond with the number of deleted keys and the revision of the last deletion."""
    prefix = Params(request.query, ("prefix",)).text("prefix")
    if not prefix:
        invalid("'prefix' is required and must not be empty, because that would delete every key")
    for name in CONDITIONS:
        if name in request.headers:
            invalid(f"{name.decode()} applies to a single key and is not supported with 'prefix'")
    once = idempotency_key(request.headers)
    version = context.service.cluster_status().get("protocol_version", 1)
    if version < DELETE_RANGE_MIN_VERSION or len(prefix) > MAX_KEY_BYTES:
        if once is not None:
            invalid("Idempotency-Key is not supported for this request: the keys would be deleted one by one")
        _PagedDelete(context, request, prefix, {}).request_page()
        return

    def done(request: Request, status: int, flags: int, revision: int, payload: bytes) -> None:
        if status == Status.OK:
            request.respond_json(200, {"deleted": int.from_bytes(payload, "little"), "revision": revision})
        elif status == Status.TOO_MANY_KEYS and once is None:
            _PagedDelete(context, request, prefix, {"in_parts": True}).request_page()
        else:
            request.fail(write_error(request, status, revision, payload))

    request.finish = done
    end = prefix_end(prefix)
    context.service.write(request.caller, Opcode.DELETE_RANGE, prefix, end, request.deliver, once=once)


class _PagedDelete:
    """Deletes the keys with a prefix one by one. `extra_fields` are added to the response."""

    def __init__(self, context: Context, request: Request, prefix: bytes, extra_fields: dict[str, object]) -> None:
        self._context = context
        self._request = request
        self._extra_fields = extra_fields
        self._range = Range(
            prefix, prefix_end(prefix), reverse=False, keys_only=True, consistency=int(Consistency.LINEARIZABLE)
        )
        self._cursor = b""
        self._in_flight = 0
        self._deleted = 0
        self._revision = 0
        self._outcome_unknown = False
        self._failure: HttpError | None = None

    def request_page(self) -> None:
        """Request the next page of keys."""
        self._request.finish = self._page_done
        scan_request = self._range.request(self._cursor, PAGE_KEYS)
        self._context.service.scan(self._request.caller, scan_request, self._request.deliver)

    def _page_done(self, request: Request, status: int, flags: int, revision: int, payload: bytes) -> None:
        if status != Status.OK:
            self._failure = error_from_status(status, payload)
            self._respond()
            return
        page = decode_scan_page(payload)
        self._cursor = page.cursor
        self._revision = max(self._revision, page.revision)
        self._in_flight = len(page.items)
        if not page.items:
            self._respond()
        for key, _ in page.items:
            self._context.service.write(self._request.caller, Opcode.DELETE, key, b"", self._key_done)

    def _key_done(self, status: int, flags: int, revision: int, payload: bytes) -> None:
        self._in_flight -= 1
        if status == Status.OK:
            self._deleted += 1
            self._revision = max(self._revision, revision)
        elif status != Status.KEY_NOT_FOUND:
            self._outcome_unknown = self._outcome_unknown or status == Status.OUTCOME_UNKNOWN
            self._failure = error_from_status(status, payload)
        if self._in_flight:
            return
        try:
            if self._cursor and self._failure is None:
                self.request_page()
            else:
                self._respond()
        except Exception:
            self._request.fail_internal()

    def _respond(self) -> None:
        done = {"deleted": self._deleted, "revision": self._revision, **self._extra_fields}
        if self._failure is None:
            self._request.respond_json(200, done)
        elif self._deleted or self._outcome_unknown:
            message = f"{self._deleted} keys were deleted, possibly more: {self._failure.message}; retry the request"
            self._request.fail(HttpError(504, "PARTLY_DONE", message, fields=done))
        else:
            self._request.fail(self._failure)
