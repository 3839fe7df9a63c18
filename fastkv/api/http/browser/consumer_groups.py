"""`GET /groups/{key}`: the consumer groups of a Redis stream."""

from typing import Any

from fastkv._core.codes import Status
from fastkv.api.http.browser.element_edits import script_error
from fastkv.api.http.browser.elements import json_fields
from fastkv.api.http.params import Params, key_from_path
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import NO_STORE, read_error
from fastkv.api.http.shards.ownership import require_slot
from fastkv.service.requests.command_request import CommandReply, CommandRequest
from fastkv.service.requests.results import Failure
from fastkv.wire.resp import parse_reply

PREFIX = b"/groups/"
DEFAULT_LIMIT, MAX_LIMIT = 10, 100

SCRIPT = b"""
local groups = redis.pcall('XINFO', 'GROUPS', KEYS[1])
if groups.err then return groups end
local found = {}
for i = 1, math.min(#groups, 100) do
    found[i] = {groups[i], redis.call('XPENDING', KEYS[1], groups[i][2], '-', '+', ARGV[1])}
end
return {#groups, found}
"""


def list_groups(context: Context, request: Request) -> None:
    """Handle `GET /groups/{key}`."""
    key, params = key_from_path(request.path[len(PREFIX) :]), Params(request.query, ("limit", "db"))
    limit = params.integer("limit", DEFAULT_LIMIT, low=1, high=MAX_LIMIT)
    command = CommandRequest([[b"EVAL_RO", SCRIPT, b"1", key, b"%d" % limit]], params.db(context.limits.databases))

    def done(request: Request, reply: CommandReply | Failure) -> None:
        if isinstance(reply, Failure):
            request.fail(read_error(reply))
        elif reply.status != Status.OK or reply.payload.startswith(b"-"):
            request.fail(script_error(key, reply))
        else:
            count, groups = parse_reply(reply.payload)
            body = {"count": count, "groups": [_describe(*group) for group in groups]}
            request.respond_json(200, body, headers=NO_STORE)

    require_slot(context, key)
    context.service.commands.read(request.caller, command, request.callback(done))


def _describe(flat: list[Any], pending: list[list[Any]]) -> dict[str, Any]:
    info = dict(zip(flat[::2], flat[1::2], strict=True))
    return {
        **json_fields(name=info[b"name"], last_delivered_id=info[b"last-delivered-id"]),
        "consumers": info[b"consumers"],
        "lag": info[b"lag"],
        "pending": info[b"pending"],
        "oldest_pending": [
            {**json_fields(id=entry_id, consumer=consumer), "idle_ms": idle_ms, "deliveries": deliveries}
            for entry_id, consumer, idle_ms, deliveries in pending
        ],
    }
