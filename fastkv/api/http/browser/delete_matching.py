"""`DELETE /tree`: deletes a part of the keys that a search finds, each with its own write."""

from functools import partial

from fastkv.api.http.browser.tree import SEARCH_PARAMS, Search
from fastkv.api.http.keys.delete_range import partly_done
from fastkv.api.http.params import Params, invalid
from fastkv.api.http.request import Context, Request
from fastkv.api.http.shards.cross_shard import identity_of
from fastkv.api.http.shards.forwarding import forward_if_named
from fastkv.errors import FastKVError
from fastkv.service.diagnostics.key_tree import KeySearch
from fastkv.service.diagnostics.key_usage import Measured
from fastkv.service.requests.paged_deletion import Outcome, Tally, delete_keys


def delete_part(context: Context, request: Request) -> None:
    """Handle `DELETE /tree`: respond with the number of deleted keys, and the start of the rest."""
    params = Params(request.query, SEARCH_PARAMS, may_be_empty=("start",))
    if not params.text("prefix") and not params.text("match"):
        invalid("'prefix' or 'match' is required, because this would delete every key")
    if b"idempotency-key" in request.headers or b"if-match" in request.headers:
        invalid("this route supports neither Idempotency-Key nor If-Match")
    if forward_if_named(context, request, params):
        return
    search = Search(context, request, params)
    search.answer(partial(_delete, context, request, search.db), is_slow=True)


async def _delete(
    context: Context, request: Request, db: int, keys: KeySearch, start: bytes
) -> tuple[dict[str, object], bytes | None]:
    store = context.service.cross_shard.local_access(identity_of(request))
    tally = Tally()

    async def delete(found: list[Measured]) -> None:
        await delete_keys(store, [each[0] for each in found], db, tally)

    try:
        rest = await keys.visit(start, delete)
    except FastKVError as error:
        tally.error = error
        if tally.outcome is Outcome.NOT_DONE and error.code != "MOVED":
            raise
        fields: dict[str, object] = {"deleted": tally.deleted}
        raise partly_done(tally.deleted, str(error), fields, is_uncertain=tally.is_uncertain) from None
    return {"deleted": tally.deleted}, rest
