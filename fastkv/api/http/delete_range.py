"""`DELETE /kv?prefix=…`: deletes all keys with a prefix atomically, at one revision.

If there are too many keys, or the cluster's protocol version has no range delete, the handler scans the keys that exist
at the start and deletes them page by page. Each delete is then a separate write, so other clients may see a partial
result.
"""

from __future__ import annotations

from fastkv._core.codes import DELETE_RANGE_MIN_VERSION, MAX_KEY_BYTES, Consistency, Status
from fastkv._core.log.command import prefix_end
from fastkv.api.http.kv import write_error
from fastkv.api.http.params import Params, idempotency_key, invalid
from fastkv.api.http.redirect import coverage
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import HttpError, error_from_status
from fastkv.api.http.scan import Range
from fastkv.service.results import Failure, Page, WriteResult
from fastkv.wire.requests import Delete, DeleteRange

PAGE_KEYS = 256
"""The maximum number of deletes in flight for one request."""
CONDITIONS = (b"if-match", b"if-none-match")


def delete_prefix(context: Context, request: Request) -> None:
    """Handle `DELETE /kv?prefix=…`: respond with the number of deleted keys and the revision of the last deletion."""
    params = Params(request.query, ("prefix", "db"))
    prefix, db = params.text("prefix"), params.db(context.limits.databases)
    if not prefix:
        invalid("'prefix' is required and must not be empty, because that would delete every key")
    for name in CONDITIONS:
        if name in request.headers:
            invalid(f"{name.decode()} applies to a single key and is not supported with 'prefix'")
    once = idempotency_key(request.headers)
    if context.service.protocol_version < DELETE_RANGE_MIN_VERSION or len(prefix) > MAX_KEY_BYTES:
        if once is not None:
            invalid("Idempotency-Key is not supported for this request: the keys would be deleted one by one")
        _PagedDelete(context, request, prefix, db, {}).request_page()
        return

    def done(request: Request, result: WriteResult | Failure) -> None:
        covered = coverage(context.service, prefix, prefix_end(prefix))
        if isinstance(result, WriteResult):
            request.respond_json(200, {"deleted": result.number, "revision": result.revision, **covered})
        elif result.status == Status.TOO_MANY_KEYS and once is None:
            _PagedDelete(context, request, prefix, db, {"in_parts": True, **covered}).request_page()
        else:
            request.fail(write_error(request, result))

    write = DeleteRange(prefix, prefix_end(prefix), db)
    context.service.kv.write(request.caller, write, request.callback(done), once=once)


class _PagedDelete:
    """Deletes the keys with a prefix one by one. `extra_fields` are added to the response."""

    def __init__(
        self, context: Context, request: Request, prefix: bytes, db: int, extra_fields: dict[str, object]
    ) -> None:
        self._context = context
        self._request = request
        self._extra_fields = extra_fields
        self._range = Range(
            prefix, prefix_end(prefix), reverse=False, keys_only=True, consistency=int(Consistency.LINEARIZABLE), db=db
        )
        self._cursor = b""
        self._in_flight = 0
        self._deleted = 0
        self._revision = 0
        self._outcome_unknown = False
        self._failure: HttpError | None = None

    def request_page(self) -> None:
        """Request the next page of keys."""
        scan_request = self._range.request(self._cursor, PAGE_KEYS)
        self._context.service.kv.range(self._request.caller, scan_request, self._request.callback(self._page_done))

    def _page_done(self, request: Request, page: Page | Failure) -> None:
        if isinstance(page, Failure):
            self._failure = error_from_status(page.status, page.message)
            self._respond()
            return
        self._cursor = page.cursor
        self._revision = max(self._revision, page.revision)
        self._in_flight = page.count
        if not page.count:
            self._respond()
        for key, _ in page:
            self._context.service.kv.write(request.caller, Delete(key, db=self._range.db), self._key_done)

    def _key_done(self, result: WriteResult | Failure) -> None:
        self._in_flight -= 1
        if isinstance(result, Failure):
            self._outcome_unknown = self._outcome_unknown or result.status == Status.OUTCOME_UNKNOWN
            self._failure = error_from_status(result.status, result.message)
        elif result.number:
            self._deleted += 1
            self._revision = max(self._revision, result.revision)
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
