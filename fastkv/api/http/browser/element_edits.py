"""`POST /elements/{key}`: adds, replaces or removes one element of a Redis collection, or a document, for the console.

The condition is on the element and not on the key's revision, which changes too often in a busy collection.
"""

from binascii import a2b_base64
from functools import partial
from typing import Any

from fastkv._core.codes import Status
from fastkv.api.http.body_parser import STEP_BYTES, UNPARSED, parse_json, require_object
from fastkv.api.http.browser.elements import PREFIX, command_error
from fastkv.api.http.keys.kv import key_not_found
from fastkv.api.http.large_json import parse_later
from fastkv.api.http.params import Params, invalid, key_from_path
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import HttpError, error_from_status
from fastkv.api.http.shards.ownership import require_slot
from fastkv.service.requests.command_request import CommandReply, CommandRequest
from fastkv.service.requests.results import Failure

FIELDS: dict[str, dict[str, tuple[str, ...]]] = {
    "list": {"remove": ("position", "value"), "add": ("value",)},
    "hash": {"remove": ("field", "value"), "add": ("field", "value")},
    "set": {"remove": ("member",), "add": ("member",)},
    "zset": {"remove": ("member", "score"), "add": ("member", "score")},
    "stream": {"remove": ("id",), "add": ("field", "value")},
    "json": {"remove": ("value",), "add": ("value",)},
}

SCRIPT = b"""
local key, call = KEYS[1], redis.call
local kind, removes, old, old_value, adds, new, new_value, creates = unpack(ARGV)
removes, adds = removes == '1', adds == '1'
local stored = call('TYPE', key).ok
if creates and stored ~= 'none' then return {err = 'CONFLICT the key already exists'} end
if kind == 'json' and (stored == 'ReJSON-RL' or stored == 'none') then
    if (call('JSON.GET', key) or '') ~= old then return {err = 'CONFLICT the document has changed'} end
    return adds and call('JSON.SET', key, '$', new) or call('DEL', key)
end
if stored ~= kind and not creates then return {err = stored == 'none' and 'ERR no such key' or 'WRONGTYPE'} end

local function find(name)
    if kind == 'set' then return call('SISMEMBER', key, name) == 1 and '' end
    if kind == 'stream' then return #call('XRANGE', key, name, name, 'COUNT', 1) == 1 and '' end
    local value = call(({list = 'LINDEX', hash = 'HGET', zset = 'ZSCORE'})[kind], key, name)
    return kind == 'zset' and value and tonumber(value) or value
end

if removes and find(old) ~= (kind == 'zset' and tonumber(old_value) or old_value) then
    return {err = 'CONFLICT the element has changed or was removed'}
end
local is_named = kind ~= 'list' and kind ~= 'stream'
local in_place = adds and removes and (kind == 'list' or is_named and old == new)
if adds and is_named and not in_place and find(new) then return {err = 'CONFLICT the new element already exists'} end

if not adds then        -- adding comes first: only that can fail, and an emptied key would lose its TTL
elseif kind == 'list' and in_place then call('LSET', key, old, new)
elseif kind == 'list' then call('RPUSH', key, new)
elseif kind == 'hash' then call('HSETEX', key, 'KEEPTTL', 'FIELDS', 1, new, new_value)
elseif kind == 'set' then call('SADD', key, new)
elseif kind == 'zset' then call('ZADD', key, new_value, new)
else call('XADD', key, '*', new, new_value)
end
if removes and not in_place and kind == 'list' then
    local marker = redis.sha1hex(table.concat(call('TIME')) .. math.random())
    call('LSET', key, old, marker)
    call('LREM', key, 1, marker)
elseif removes and not in_place then
    call(({hash = 'HDEL', set = 'SREM', zset = 'ZREM', stream = 'XDEL'})[kind], key, old)
end
return 1
"""


def edit(context: Context, request: Request, document: object = UNPARSED) -> None:
    """Handle `POST /elements/{key}`."""
    key, db = key_from_path(request.path[len(PREFIX) :]), Params(request.query, ("db",)).db(context.limits.databases)
    if b"idempotency-key" in request.headers or b"if-match" in request.headers:
        invalid('this route supports neither Idempotency-Key nor If-Match; "remove" is its condition')
    if document is UNPARSED:
        if len(request.body) > STEP_BYTES:
            parse_later(request, partial(edit, context, request))
            return
        document = parse_json(request.body)
    body = require_object(document, {"type", "remove", "add", "create"})
    creates = body.get("create", False)
    if (kind := str(body.get("type"))) not in FIELDS or body.keys().isdisjoint(("remove", "add")):
        invalid(f'the body needs a "type" ({", ".join(FIELDS)}), and "remove", "add" or both')
    if type(creates) is not bool or (creates and "remove" in body):
        invalid('"create" must be true or false, and excludes "remove"')
    words = [b"EVAL", SCRIPT, b"1", key, kind.encode()]
    for action, names in FIELDS[kind].items():
        cells = [_cell(body[action], action, name) for name in names if action in body]
        words += [b"%d" % bool(cells), *cells, b"", b""][:3]
    if creates:
        words.append(b"1")

    def done(request: Request, reply: CommandReply | Failure) -> None:
        if isinstance(reply, Failure):
            request.fail(error_from_status(reply.status, reply.message))
        elif reply.payload.startswith(b"-"):
            request.fail(script_error(key, reply))
        else:
            request.respond_json(200, {"removed": "remove" in body, "added": "add" in body})

    require_slot(context, key)
    context.service.commands.write(request.caller, CommandRequest([words], db), request.callback(done))


def _cell(element: Any, action: str, name: str) -> bytes:
    fields = element if isinstance(element, dict) else {}
    if type(decoded := fields.get(name, fields.get(f"{name}_base64"))) is bytes:
        return decoded
    if type(value := fields.get(name)) is str or (name in ("position", "score") and type(value) in (int, float)):
        return str(value).encode()
    try:
        return a2b_base64(fields[f"{name}_base64"], strict_mode=True)
    except (KeyError, TypeError, ValueError):
        invalid(f'"{action}" must be an object with "{name}", or a valid "{name}_base64"')


def script_error(key: bytes, reply: CommandReply) -> HttpError:
    """Return the response for the error reply of a script on one key."""
    code, _, text = reply.payload[1:].partition(b" script: ")[0].rstrip().partition(b" ")
    if text == b"no such key":
        return key_not_found(key)
    if code == b"WRONGTYPE":
        return HttpError(409, "WRONG_TYPE", "the key holds another type; GET /kv/{key} shows which")
    if code == b"CONFLICT":
        return HttpError(412, "PRECONDITION_FAILED", f"{text.decode()}; nothing was done")
    return command_error(key, reply.status or Status.INVALID_REQUEST, text)
