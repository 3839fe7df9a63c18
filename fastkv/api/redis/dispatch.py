"""The table of all Redis commands, and their dispatch.

The commands of a connection execute in order: `dispatch` is called for a command only after the previous one has its
reply. While `Session.fast_path_allowed` is true, the compiled connection executes fast-path commands itself.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from fastkv.api.redis import (
    bitops,
    client_commands,
    command_info,
    config_command,
    connection_commands,
    counters,
    databases,
    expiry,
    info,
    keys,
    lcs,
    multi,
    pubsub,
    scans,
    scripts,
    sentinel,
    server_commands,
    strings,
)
from fastkv.api.redis.command_table import Command, find
from fastkv.api.redis.limits import ReplyBudget
from fastkv.api.redis.replies import NO_REPLY, CommandError, Reply, ReplySequence
from fastkv.api.redis.session import BoundCommand, Session
from fastkv.api.redis.txn_buffer import DbKey, TxnBuffer
from fastkv.service.principal import ANONYMOUS

KEY_MODULES = (strings, bitops, lcs, counters, expiry, keys, multi)
CONNECTION_MODULES = (connection_commands, client_commands, pubsub)
SERVER_MODULES = (server_commands, databases, scans, info, sentinel, config_command)
COMMANDS = {
    command.name.encode(): command
    for module in (*KEY_MODULES, *CONNECTION_MODULES, *SERVER_MODULES)
    for command in module.COMMANDS
}
SCRIPTS = scripts.ScriptCache(COMMANDS)
COMMANDS |= {command.name.encode(): command for command in scripts.build_commands(SCRIPTS)}
COMMANDS |= {command.name.encode(): command for command in command_info.build_commands(COMMANDS)}

SUBSCRIBER_MODE_ERROR = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
NEVER_LIMITED = frozenset({b"multi", b"discard", b"unwatch", b"select", b"reset", b"quit"})
"""Commands that rate limits count but do not refuse, because that would change what the following commands mean."""
SCRIPT_NAMES = {"evalsha": slice(1, 2), "evalsha_ro": slice(1, 2), "script|exists": slice(2, None)}
"""The arguments that are SHA-1s of scripts, by command."""


async def dispatch(session: Session, arguments: Sequence[bytes], over_limit: CommandError | None = None) -> Reply:
    """Execute a command, or queue it after MULTI, and return its reply, which may be a `CommandError`.

    The first argument is the command's name, in any case. `over_limit` is the error if the command exceeds a limit.
    """
    skipped, session.skip_next_reply = session.skip_next_reply, False
    try:
        result = await _execute(session, arguments, over_limit)
    except CommandError as error:
        result = error
        if arguments[0].lower() == b"select":
            _after_failed_select(session, arguments)
    return NO_REPLY if skipped or session.replies_off else result


def _after_failed_select(session: Session, arguments: Sequence[bytes]) -> None:
    """Keep a new connection out of database 0, which Redis would leave selected.

    ioredis sends SELECT when it connects and only logs a failure, so it would use another application's keys.
    """
    if not session.connection.used_db and session.queue is None and list(arguments[1:]) != [b"0"]:
        session.db_unknown = True


async def _execute(session: Session, arguments: Sequence[bytes], over_limit: CommandError | None) -> Reply:
    try:
        if over_limit is not None and arguments[0].lower() not in NEVER_LIMITED:
            raise over_limit
        command = find(COMMANDS, arguments)
        if session.caller is ANONYMOUS and command.requires_auth:
            await connection_commands.authenticate_by_certificate(session)
        _check_allowed(session, command)
        if command.name in SCRIPT_NAMES and session.clients.fetch_scripts is not None:
            await session.clients.fetch_scripts(arguments[SCRIPT_NAMES[command.name]])
        bound = _bind(session, command, arguments)
        if session.queue is not None and command.queueable:
            return multi.queue(session, bound, arguments)
    except CommandError as error:
        raise multi.flag_transaction_error(session, arguments, error) from None
    if bound.on_session is not None:
        reply = await bound.on_session()
    else:
        assert bound.on_keys is not None, "every command has a session handler or a key handler"
        if bound.writes:
            return await session.execute(bound.on_keys, bound.keys, writes=True)
        reply = await session.execute_read(bound.on_keys, bound.keys)
    # Commands with side effects are bounded before they act, since this error would imply that nothing was done.
    if command.name != "exec" and not isinstance(reply, ReplySequence):
        ReplyBudget().add(reply)
    return reply


def _check_allowed(session: Session, command: Command) -> None:
    """Raise CommandError if the command is not allowed in the session's current state."""
    if session.caller is ANONYMOUS and command.requires_auth:
        raise CommandError("NOAUTH Authentication required.", "UNAUTHENTICATED")
    if session.subscriber_mode and not command.while_subscribed:
        raise CommandError(f"ERR Can't execute '{command.name}': {SUBSCRIBER_MODE_ERROR}")
    if session.queue is not None and command.no_multi:
        raise CommandError("ERR Command not allowed inside a transaction")


def _bind(session: Session, command: Command, arguments: Sequence[bytes]) -> BoundCommand:
    on_keys, on_session = command.on_keys, command.on_session
    rest = arguments[1 + command.name.count("|") :]
    if on_session is not None:
        return BoundCommand(on_session=lambda: on_session(session, rest))
    assert on_keys is not None, "every command has a session handler or a key handler"
    db = session.require_db()

    def run(keys: TxnBuffer) -> Reply:
        keys.db = db        # commands in other databases may share the buffer
        return on_keys(keys, rest)

    read_keys: Sequence[DbKey] = [(db, key) for key in command.keys.of(arguments)] if command.reads else ()
    if command.locate is not None:
        with suppress(CommandError):        # the handler reports an invalid argument
            read_keys = command.locate(rest, db, session.service.config.limits.databases)
    return BoundCommand(run, keys=read_keys, writes=command.writes)
