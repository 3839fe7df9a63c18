"""`POST /txn`: executes a transaction atomically, at one revision."""

from __future__ import annotations

from fastkv._core.codes import FrameFlag, Opcode, Status
from fastkv.api.http.body_parser import parse_json
from fastkv.api.http.kv import write_error
from fastkv.api.http.params import Params, idempotency_key, invalid
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import HttpError
from fastkv.api.http.txn_json import parse, results, written_twice
from fastkv.wire.transactions import decode_outcome


def transact(context: Context, request: Request) -> None:
    """Handle `POST /txn`: respond with whether the conditions held, and with the result of each step."""
    Params(request.query, ())
    for name in (b"if-match", b"if-none-match"):
        if name in request.headers:
            invalid(f"{name.decode()} is not supported for transactions; put conditions in 'if'")
    document = parse(parse_json(request.body), context.limits.value_bytes)

    def done(request: Request, status: int, flags: int, revision: int, payload: bytes) -> None:
        if status == Status.WRITTEN_TWICE:
            message = f"{written_twice(document)} write the same key; nothing was changed"
            request.fail(HttpError(400, "WRITTEN_TWICE", message))
        elif status != Status.OK:
            request.fail(write_error(request, status, revision, payload))
        elif flags & FrameFlag.RESULT_DROPPED:
            message = "the transaction was already applied, and its result is no longer available"
            request.fail(HttpError(410, "ANSWER_LOST", message, fields={"revision": revision}))
        else:
            request.respond_json(200, results(document, decode_outcome(payload), revision, request.connection.server))

    request.finish = done
    once = idempotency_key(request.headers)
    context.service.write(request.caller, Opcode.TXN, b"", document.encode(), request.deliver, once=once)
