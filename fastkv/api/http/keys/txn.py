"""`POST /txn`: executes a transaction atomically, at one revision."""

from collections.abc import Callable, Iterable
from itertools import chain

from fastkv._core.codes import Status
from fastkv._core.log.txn_codec import step_limit
from fastkv.api.http.body_parser import STEP_BYTES, parse_json
from fastkv.api.http.connection.queued import handle_in_turn
from fastkv.api.http.keys.kv import write_error
from fastkv.api.http.keys.txn_json import parse_body, results, written_twice
from fastkv.api.http.large_json import TooManyItems, parse_in_steps
from fastkv.api.http.params import Params, idempotency_key, invalid
from fastkv.api.http.request import LARGE_TXN_BYTES, Context, Request
from fastkv.api.http.responses import HttpError
from fastkv.api.http.shards.ownership import require_slot
from fastkv.service.requests.results import Failure, TxnResult
from fastkv.service.requests.slices import SMALL_STEPS, full_collections, release_in_steps, run_in_slices
from fastkv.wire.requests import DeleteRange, Incremental, Range, Txn, complete
from fastkv.wire.transaction_json import Document, too_many_steps

MANY_OBJECTS_BYTES = 2 << 20
"""A larger transaction may be parsed into more objects than the garbage collector can visit without a stall."""


def transact(context: Context, request: Request) -> None:
    """Handle `POST /txn`: respond with whether the conditions held, and with the result of each step."""
    db = Params(request.query, ("db",)).db(context.limits.databases)
    for name in (b"if-match", b"if-none-match"):
        if name in request.headers:
            invalid(f"{name.decode()} is not supported for transactions; put conditions in 'if'")
    if len(request.body) > LARGE_TXN_BYTES:
        work = request.guard(_execute(context, request, db))
        handle_in_turn(lambda _, __: run_in_slices(work, 1), context, request)
        return
    # Later requests of the connection do not wait for a small transaction, unless it scans.
    document = complete(_parse(context, request, []))
    if _has_scan(document):
        handle_in_turn(lambda _, __: complete(_submit(context, request, document, db)), context, request)
    else:
        complete(_submit(context, request, document, db))


def _has_scan(document: Document) -> bool:
    return any(
        _has_scan(operation.fields["within"]) if isinstance(operation.step, Txn) else isinstance(operation.step, Range)
        for operation in chain(document.then, document.otherwise)
    )


def _execute(context: Context, request: Request, db: int) -> Incremental[None]:
    parsed: list[Document] = []

    def release() -> Incremental[None]:
        while parsed:       # innermost first
            for items in parsed.pop().lists():
                yield from release_in_steps(items)
                items.clear()
            yield
        full_collections.resume(request)

    if len(request.body) > MANY_OBJECTS_BYTES:
        full_collections.suspend(request)
    try:
        document = yield from _parse(context, request, parsed)
        yield from _submit(context, request, document, db, release)
    except Exception:
        run_in_slices(release(), 1)
        raise


def _parse(context: Context, request: Request, parsed: list[Document]) -> Incremental[Document]:
    body, max_steps = request.body, step_limit(context.limits.request_memory_bytes)
    try:
        fields = parse_json(body) if len(body) <= STEP_BYTES else (yield from parse_in_steps(body, max_steps))
    except TooManyItems as field:
        raise HttpError(413, "TRANSACTION_TOO_LARGE", f"{field}: {too_many_steps(max_steps)}") from None
    document = yield from parse_body(fields, context.limits.value_bytes, max_steps, parsed)
    if context.service.topology.others and (keys := _first_keys(document)) is not None:
        require_slot(context, *keys)
    return document


def _submit(
    context: Context, request: Request, document: Document, db: int, release: Callable[[], Iterable[None]] = tuple
) -> Incremental[None]:
    def respond(result: TxnResult | Failure) -> Incremental[None]:
        yield from request.guard(_respond(request, document, result))
        yield from release()

    def finish(_: Request, result: TxnResult | Failure) -> None:
        is_large = isinstance(result, TxnResult) and result.nbytes > STEP_BYTES
        run_in_slices(respond(result), 1 if is_large else SMALL_STEPS)

    done, once = request.callback(finish), idempotency_key(request.headers)
    yield from context.service.kv.transact_incrementally(request.caller, document.request(db), done, once)


def _first_keys(document: Document) -> tuple[bytes, bytes | None] | None:
    """Return the first key or range of a transaction. Its shard checks that the others are in the same slot."""
    if document.compares:
        return document.compares[0].key, document.compares[0].end
    for operation in chain(document.then, document.otherwise):
        step = operation.step
        if isinstance(step, Range | DeleteRange):
            return step.start, step.end
        if not isinstance(step, Txn):
            return step.key, None
    return None


def _respond(request: Request, document: Document, result: TxnResult | Failure) -> Incremental[None]:
    if isinstance(result, Failure):
        if result.status == Status.WRITTEN_TWICE:
            locations = yield from written_twice(document)
            raise HttpError(400, "WRITTEN_TWICE", f"{locations} write the same key; nothing was changed")
        raise write_error(request, result)
    if result.dropped:
        message = "the transaction was already applied, and its result is no longer available"
        raise HttpError(410, "ANSWER_LOST", message, fields={"revision": result.revision})
    yield from request.respond_in_steps(200, results(document, result, request.connection.server))
