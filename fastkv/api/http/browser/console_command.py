"""`/console/command`: runs one Redis command for the console, as the request's user. Both bodies are RESP2."""

from collections.abc import Sequence

from fastkv._core.codes import Status
from fastkv._core.redis.declarations.declared_slot import declared_slot
from fastkv._core.redis.declarations.key_specs import NO_KEYS
from fastkv._core.redis.encoding.argument_list import Arguments
from fastkv._core.state.shards.slots import moved_message
from fastkv.api.http.browser.console import require_enabled
from fastkv.api.http.params import Params, invalid
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import NO_STORE, HttpError, error_from_status
from fastkv.api.http.shards.cross_shard import identity_of, spawn
from fastkv.api.http.shards.forwarding import forward_if_named
from fastkv.api.redis.all_shards.table import NAMES
from fastkv.api.redis.command_table import Command, find
from fastkv.api.redis.dispatch import COMMANDS
from fastkv.api.redis.replies import CommandError, encode
from fastkv.api.redis.single_command import needs_connection, only_reads
from fastkv.errors import FastKVError
from fastkv.model.shard_map import SLOT_COUNT
from fastkv.net.peer_address import format_address
from fastkv.service.access.principal import Guest
from fastkv.wire.resp import InvalidResp, RespReader

RESP = b"application/x-resp"
"""A browser sends this type to another origin only after a CORS preflight, which no node grants."""
MAX_ARGUMENTS = 10_000
"""Parsing more would block the event loop."""


def list_commands(context: Context, request: Request) -> None:
    """Handle `GET /console/command`: return the usage and the summary of each command."""
    Params(request.query, ())
    require_enabled(context)
    commands = {each.name: each.documentation for each in COMMANDS.values() if any(each.documentation)}
    request.respond_json(200, {"commands": commands}, headers=NO_STORE)


def run(context: Context, request: Request) -> None:
    """Handle `POST /console/command`. An error of the command is its reply, with status 200."""
    params = Params(request.query, ("db", "shard"))
    db = params.db(context.limits.databases)
    require_enabled(context)
    arguments = _parse(request)
    try:
        command = find(COMMANDS, arguments)
        _check_allowed(context, command, arguments)
    except CommandError as error:
        request.respond(200, encode(error, 2), content_type=RESP, headers=NO_STORE, code=error.code)
        return
    slot = declared_slot(command.routing_keys, Arguments(arguments))
    has_slot = 0 <= slot < SLOT_COUNT and not command.publishes
    is_named = not has_slot and bool(params.text("shard"))
    if is_named and forward_if_named(context, request, params):
        return
    is_about_node = command.routing_keys is NO_KEYS and command.name not in NAMES and not command.publishes

    def respond(request: Request, reply: bytes | FastKVError) -> None:
        slots = context.service.local_shard.slots
        if isinstance(reply, FastKVError) or not reply:
            request.fail(error_from_status(Status.OUTCOME_UNKNOWN, b"the node has ended the command without a reply"))
        elif reply.startswith(b"-MOVED ") and has_slot and slots is not None and slots.status(slot) != Status.OK:
            request.fail(error_from_status(Status.MOVED, moved_message(slot)))
        else:
            if is_named or is_about_node:
                request.shard = context.service.shards.name
            request.respond(200, reply, content_type=RESP, headers=NO_STORE)

    # The Redis connection counts the command against the user's limits.
    for limiter in request.rate_limiters:
        limiter.refund()
        limiter.release()
    request.rate_limiters = ()
    address = format_address(request.connection.get_extra_info("peername"))
    is_for_one_shard = has_slot or is_named or request.is_forwarded     # HTTP forwards the command for another slot
    guest = Guest(request.caller, address, db, b"console", is_for_one_shard, identity_of(request).credentials)
    assert context.run_command is not None, "the runtime connects the two servers"
    spawn(context, request, context.run_command(guest, arguments), respond)


def _parse(request: Request) -> list[bytes]:
    if request.headers.get(b"content-type") != RESP:
        raise HttpError(415, "UNSUPPORTED_MEDIA_TYPE", f"Content-Type must be {RESP.decode()}")
    if request.body.count(b"\r\n$") > MAX_ARGUMENTS:
        invalid(f"the command has more than {MAX_ARGUMENTS} arguments; use redis-cli")
    try:
        parsed = RespReader(only_commands=True).feed(request.body)
    except InvalidResp as error:
        invalid(f"invalid command: {error}")
    if not parsed or parsed[0][1] != len(request.body):
        invalid("the body must be exactly one command in RESP")
    arguments: list[bytes] = parsed[0][0]
    return arguments


def _check_allowed(context: Context, command: Command, arguments: Sequence[bytes]) -> None:
    name = command.name.upper().replace("|", " ")
    if needs_connection(command, arguments):
        raise CommandError(f"ERR {name} needs a lasting connection, which the console lacks; use redis-cli")
    if not context.service.config.console.writes and not only_reads(command) and not command.remedy:
        raise CommandError(f"ERR {name} may write, but the console is read-only; set console.writes on the node")
