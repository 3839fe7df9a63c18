"""`GET /tree`: one level of the keys as a tree, or the number of keys in one of its folders."""

import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from fastkv._core.codes import MAX_KEY_BYTES, Consistency, Status
from fastkv._core.frontend.denials import read_denied
from fastkv._core.redis.helpers.glob import literal_prefix
from fastkv.api.http.browser.elements import DEFAULT_LIMIT, MAX_LIMIT, json_fields
from fastkv.api.http.keys.records import expiry_fields
from fastkv.api.http.params import Params, excerpt, invalid
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import NO_STORE, HttpError, error_from_exception, error_from_status, read_error
from fastkv.api.http.shards.cross_shard import require_shard_name
from fastkv.api.http.shards.forwarding import forward_if_named
from fastkv.errors import FastKVError
from fastkv.service.diagnostics.key_tree import Entry, KeySearch, Level, range_of
from fastkv.service.diagnostics.key_usage import PART_S, Measured
from fastkv.service.requests.results import TYPE_NAMES, Failure, Record
from fastkv.wire.transaction_json import range_within

SEARCH_PARAMS = ("prefix", "numbered", "match", "type", "start", "db", "shard")
PARAMS = (*SEARCH_PARAMS, "limit", "folders", "count", "consistency")
MIN_PART_S = 0.05

Part = tuple[dict[str, object], bytes | None]
"""The fields of a response, and the start of the next part."""
Work = Callable[[KeySearch, bytes], Awaitable[Part]]


class Search:
    """The keys that the parameters of a request select."""

    def __init__(self, context: Context, request: Request, params: Params) -> None:
        self._service = context.service
        self._request = request
        self._require_shard_name = partial(require_shard_name, context, params)
        self.prefix = _key_param(params, "prefix")
        self.is_numbered = params.boolean("numbered")
        self.db = params.db(context.limits.databases)
        self._pattern = _key_param(params, "match")
        self._position = _key_param(params, "start")
        self._key_type = _type_param(params)
        self._is_stale = params.consistency() == Consistency.STALE_READ
        folder = range_of(self.prefix, is_numbered=self.is_numbered)
        self._start, self._end = range_within(literal_prefix(self._pattern), *folder)

    def answer(self, work: Work, *, is_slow: bool) -> None:
        """Respond with the result of `work`, once the caller may read the keys. It `is_slow` if it takes all keys."""
        service = self._service

        def confirmed(request: Request, failure: Failure | None) -> None:
            if failure is None:
                service.peers.spawn(self._respond(work, is_slow=is_slow))
            elif failure.status == Status.PERMISSION_DENIED:
                denial = read_denied(request.caller, self._start, self._end, self.db)
                request.fail(error_from_status(failure.status, denial))
            else:
                request.fail(read_error(failure))

        caller = self._request.caller
        done = self._request.callback(confirmed)
        service.scans.confirm_range(
            caller, self._start, self._end, done, stale=self._is_stale, historical=True, db=self.db
        )

    async def _respond(self, work: Work, *, is_slow: bool) -> None:
        request = self._request
        # A search usually takes all of its time. It gets less after a wait, so that the queue moves on.
        is_search = is_slow or self._pattern or self._key_type is not None
        waited_s = time.perf_counter() - request.started if is_search else 0
        part_s = max(PART_S - waited_s, MIN_PART_S)
        try:
            self._require_shard_name()      # after the read round, because this node may not have known of a split
            keys = self._service.scans.search(self.db, self._end, self._pattern, self._key_type, part_s)
            body, rest = await work(keys, max(self._start, self._position))
            if keys.is_served is not None:
                body |= {"shard": self._service.local_shard.name, "partial": True}
            request.respond_json(200, body if rest is None else body | json_fields(next=rest), headers=NO_STORE)
        except HttpError as error:
            request.fail(error)
        except FastKVError as error:
            request.fail(error_from_exception(error))
        except Exception:
            request.fail_internal()


def list_tree(context: Context, request: Request) -> None:
    """Handle `GET /tree`."""
    params = Params(request.query, PARAMS)
    if forward_if_named(context, request, params):
        return
    only_counts = params.boolean("count")
    only_folders = params.boolean("folders")
    limit = params.integer("limit", 0 if only_counts else DEFAULT_LIMIT, low=1, high=MAX_LIMIT)
    search = Search(context, request, params)

    async def list_entries(keys: KeySearch, start: bytes) -> Part:
        level = Level(search.prefix, limit, is_numbered=search.is_numbered, only_folders=only_folders)
        rest = await keys.fill(level, start)
        return {"entries": [_entry_json(entry, request) for entry in level.result]}, rest

    search.answer(partial(_count, limit) if only_counts else list_entries, is_slow=only_counts or only_folders)


async def _count(sample_size: int, keys: KeySearch, start: bytes) -> Part:
    count = 0
    sample: list[dict[str, Any]] = []

    async def add(found: list[Measured]) -> None:
        nonlocal count
        count += len(found)
        sample.extend(json_fields(key=each[0]) for each in found[: sample_size - len(sample)])

    rest = await keys.visit(start, add)
    return {"count": count, **({"sample": sample} if sample_size else {})}, rest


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
    if entry.is_folder:
        folder = {"numbered": entry.is_numbered, "count": entry.count, "more": entry.has_more}
        return json_fields(prefix=entry.prefix) | folder
    key, key_type, length, _, revision, lease_id, deadline_ms = entry.first
    expiry = expiry_fields(Record(b"", revision, 0, 0, lease_id, deadline_ms), request.connection.server)
    return {**json_fields(key=key), "type": TYPE_NAMES[key_type], "length": length, "revision": revision, **expiry}
