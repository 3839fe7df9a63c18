"""`DELETE /kv?prefix=…`: deletes all keys with a prefix atomically, at one revision.

If there are too many keys, the handler scans the keys that exist at the start and deletes them page by page. Each
delete is then a separate write, so other clients may see a partial result. A shard deletes its own keys first, and then
those of the other shards.
"""

from functools import partial

from fastkv._core.codes import MAX_KEY_BYTES, Status
from fastkv._core.log.command import prefix_end
from fastkv.api.http.keys.kv import write_error
from fastkv.api.http.params import Params, idempotency_key, invalid
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import HttpError, error_from_exception
from fastkv.api.http.shards.cross_shard import identity_of, spawn
from fastkv.api.http.shards.ownership import require_slot
from fastkv.errors import FastKVError, TooManyKeys
from fastkv.model.shard_map import slot_of_range
from fastkv.service.cross_shard.deletion import Fallback, RangeDeletion
from fastkv.service.requests.paged_deletion import Outcome, Tally, delete_each_key
from fastkv.service.requests.results import Failure, WriteResult
from fastkv.wire.requests import DeleteRange

CONDITIONS = (b"if-match", b"if-none-match")


def delete_prefix(context: Context, request: Request) -> None:
    """Handle `DELETE /kv?prefix=…`: respond with the number of deleted keys and the revision of the last deletion."""
    service = context.service
    params = Params(request.query, ("prefix", "db"))
    prefix = params.text("prefix")
    db = params.db(context.limits.databases)
    if not prefix:
        invalid("'prefix' is required and must not be empty, because that would delete every key")
    for name in CONDITIONS:
        if name in request.headers:
            invalid(f"{name.decode()} applies to a single key and is not supported with 'prefix'")
    once = idempotency_key(request.headers)
    keys = DeleteRange(prefix, prefix_end(prefix), db)
    require_slot(context, keys.start, keys.end)
    if len(prefix) > MAX_KEY_BYTES:
        if once is not None:
            invalid("Idempotency-Key is not supported for this request: the keys would be deleted one by one")
        _delete_each_key(context, request, keys, Tally())
        return

    def done(request: Request, result: WriteResult | Failure) -> None:
        deletion = RangeDeletion(keys, once, Fallback.EACH_KEY if once is None else Fallback.REFUSE)
        if isinstance(result, WriteResult) and result.is_partial:
            deletion.tally_of(service.local_shard.name).add_atomic(result)
            _delete_on_all_shards(context, request, deletion)
        elif isinstance(result, WriteResult):
            request.respond_json(200, {"deleted": result.number, "revision": result.revision})
        elif result.status != Status.TOO_MANY_KEYS or once is not None:
            request.fail(write_error(request, result))
        elif service.local_shard.slots is not None and slot_of_range(keys.start, keys.end) is None:
            _delete_on_all_shards(context, request, deletion)
        else:
            _delete_each_key(context, request, keys, Tally(in_parts=True))

    service.kv.write(request.caller, keys, request.callback(done), once=once)


def _delete_each_key(context: Context, request: Request, keys: DeleteRange, tally: Tally) -> None:
    def respond(request: Request, error: FastKVError | None) -> None:
        tally.error = error
        if error is None:
            request.respond_json(200, _counts(tally))
        elif tally.outcome is Outcome.NOT_DONE:
            request.fail(error_from_exception(error))
        else:
            request.fail(partly_done(tally.deleted, str(error), _counts(tally), is_uncertain=True))

    access = context.service.cross_shard.local_access(identity_of(request))
    spawn(context, request, delete_each_key(access, keys, tally), respond)


def _delete_on_all_shards(context: Context, request: Request, deletion: RangeDeletion) -> None:
    work = context.service.cross_shard.delete(identity_of(request), deletion)
    spawn(context, request, work, partial(_respond_for_shards, deletion, context.service.local_shard.name))


def _respond_for_shards(deletion: RangeDeletion, own_name: str, request: Request, error: FastKVError | None) -> None:
    assert error is None, "the tallies have the errors"
    tallies = dict(sorted(deletion.tallies.items()))
    revision = tallies[own_name].revision if own_name in tallies else 0
    total = Tally(deletion.deleted, revision, any(tally.in_parts for tally in tallies.values()))
    fields = _counts(total) | {"shards": {name: _shard_json(tally) for name, tally in tallies.items()}}
    outcomes = {tally.outcome for tally in tallies.values()}
    errors = [tally.error for tally in tallies.values() if tally.error is not None]
    if not errors:
        request.respond_json(200, fields)
    elif outcomes == {Outcome.NOT_DONE}:
        request.fail(error_from_exception(errors[0]))
    else:
        is_uncertain = Outcome.UNKNOWN in outcomes
        failure = partly_done(total.deleted, deletion.describe_failures(), fields, is_uncertain=is_uncertain)
        if any(isinstance(each, TooManyKeys) for each in errors):       # the shard has stored that result
            failure = HttpError(504, failure.code, f"{failure.message} without Idempotency-Key", fields=fields)
        request.fail(failure)


def _counts(tally: Tally) -> dict[str, object]:
    return {"deleted": tally.deleted, "revision": tally.revision, **({"in_parts": True} if tally.in_parts else {})}


def _shard_json(tally: Tally) -> dict[str, object]:
    error = {} if tally.error is None else error_from_exception(tally.error).to_dict()
    return {"outcome": tally.outcome.value, **_counts(tally), **error}


def partly_done(deleted: int, cause: str, fields: dict[str, object], *, is_uncertain: bool) -> HttpError:
    """Return the error of a deletion that has stopped half-way."""
    message = f"{deleted} keys were deleted{', possibly more' if is_uncertain else ''}: {cause}; retry the request"
    return HttpError(504, "PARTLY_DONE", message, fields=fields)
