"""`GET /tree`: one level of the keys as a tree, or the number of keys in one of its folders."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from typing import Any

from fastkv._core.codes import MAX_KEY_BYTES, Consistency, Status
from fastkv._core.frontend.denials import range_denied
from fastkv._core.operations import KeyAccess
from fastkv._core.redis.helpers.glob import literal_prefix
from fastkv.api.http.cross_shard import note_range
from fastkv.api.http.elements import DEFAULT_LIMIT, MAX_LIMIT, json_fields
from fastkv.api.http.params import Params, excerpt, invalid
from fastkv.api.http.records import expiry_fields
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import NO_STORE, error_from_status, read_error
from fastkv.errors import FastKVError
from fastkv.service.diagnostics.key_tree import Entry, Level, range_of
from fastkv.service.diagnostics.key_usage import PART_S
from fastkv.service.results import TYPE_NAMES, Failure, Record
from fastkv.service.trial import Finding
from fastkv.wire.transaction_json import range_within

PARAMS = ("prefix", "numbered", "match", "type", "start", "limit", "count", "consistency", "db")
MIN_PART_S = 0.05


def list_tree(context: Context, request: Request) -> None:
    """Handle `GET /tree`."""
    params, service = Params(request.query, PARAMS), context.service
    prefix, pattern, position = (_key_param(params, name) for name in ("prefix", "match", "start"))
    is_numbered, only_counts = params.boolean("numbered"), params.boolean("count")
    db, key_type = params.db(context.limits.databases), _type_param(params)
    level = Level(prefix, params.integer("limit", DEFAULT_LIMIT, low=1, high=MAX_LIMIT), is_numbered=is_numbered)
    start, end = range_within(literal_prefix(pattern), *range_of(prefix, is_numbered=is_numbered))
    note_range(context, request, Finding.HTTP_TREE, start, end)

    async def read() -> dict[str, Any]:
        # A search usually takes all of its time. It gets less after a wait, so that the queue moves on.
        is_search = pattern or only_counts or key_type is not None
        waited_s = time.perf_counter() - request.started if is_search else 0
        search = service.scans.search(db, end, pattern, key_type, max(PART_S - waited_s, MIN_PART_S))
        body: dict[str, Any] = {}
        if only_counts:
            body["count"], rest = await search.count(max(start, position))
        else:
            rest = await search.fill(level, max(start, position))
            body["entries"] = [_entry_json(entry, request) for entry in level.entries]
        if search.is_served is not None:
            body |= {"shard": service.shards.local.name, "partial": True}
        return body if rest is None else body | json_fields(next=rest)

    def confirmed(request: Request, failure: Failure | None) -> None:
        if failure is None:
            service.peers.spawn(_respond(request, read))
        elif failure.status == Status.PERMISSION_DENIED:
            denial = range_denied(request.caller, KeyAccess.READS, start, end, db=db)
            request.fail(error_from_status(failure.status, denial))
        else:
            request.fail(read_error(failure))

    stale = params.consistency() == Consistency.STALE_READ
    done = request.callback(confirmed)
    service.scans.confirm_range(request.caller, start, end, done, stale=stale, historical=True, db=db)


async def _respond(request: Request, read: Callable[[], Awaitable[dict[str, Any]]]) -> None:
    try:
        request.respond_json(200, await read(), headers=NO_STORE)
    except FastKVError as error:
        request.fail(error_from_status(Status[error.code], str(error).encode()))
    except Exception:
        request.fail_internal()


def _key_param(params: Params, name: str) -> bytes:
    if len(value := params.text(name)) > MAX_KEY_BYTES + 1:
        invalid(f"'{name}' has {len(value)} bytes, but a key has at most {MAX_KEY_BYTES}")
    return value


def _type_param(params: Params) -> int | None:
    name = excerpt(params.text("type")).lower()
    if name and name not in TYPE_NAMES:
        invalid(f"'type' must be one of {', '.join(TYPE_NAMES)}, not {name!r}")
    return TYPE_NAMES.index(name) if name else None


def _entry_json(entry: Entry, request: Request) -> dict[str, Any]:
    """Describe a folder or a key. A folder with a single key is replaced by that key."""
    if entry.count > 1 or entry.has_more:
        folder = {"numbered": entry.is_numbered, "count": entry.count, "more": entry.has_more}
        return json_fields(prefix=entry.prefix) | folder
    key, key_type, length, _, revision, lease_id, deadline_ms = entry.first
    expiry = expiry_fields(Record(b"", revision, 0, 0, lease_id, deadline_ms), request.connection.server)
    return {**json_fields(key=key), "type": TYPE_NAMES[key_type], "length": length, "revision": revision, **expiry}
