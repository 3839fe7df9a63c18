"""All commands, and how a session has one done.

The commands of a connection are done one after the other, in its order: `answer` is called for the next one only when
the one before has its answer. The plainest commands do not come here where the session is `plain`, because the compiled
connection does them.
"""

from __future__ import annotations

from collections.abc import Sequence

from fastkv.api.redis import (
    bitops,
    client_commands,
    command_info,
    config_command,
    connection_commands,
    counters,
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
from fastkv.api.redis.replies import SILENCE, Answer, Refused, Several
from fastkv.api.redis.session import Ready, Session
from fastkv.service.principal import STRANGER

ABOUT_KEYS = (strings, bitops, lcs, counters, expiry, keys, multi)
ABOUT_CONNECTIONS = (connection_commands, client_commands, pubsub)
ABOUT_EVERYTHING = (server_commands, scans, info, sentinel, config_command)
COMMANDS = {
    command.name.encode(): command
    for module in (*ABOUT_KEYS, *ABOUT_CONNECTIONS, *ABOUT_EVERYTHING)
    for command in module.COMMANDS
}
SCRIPTS = scripts.Scripts(COMMANDS)
COMMANDS |= {command.name.encode(): command for command in scripts.about(SCRIPTS)}
COMMANDS |= {command.name.encode(): command for command in command_info.about(COMMANDS)}

ONLY_LISTENS = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
NEVER_LIMITED = frozenset({b"multi", b"discard", b"unwatch", b"reset", b"quit"})
"""Commands that rate limits count but do not refuse, because that would change what the following commands mean."""


async def answer(session: Session, arguments: Sequence[bytes], over_limit: Refused | None = None) -> Answer:
    """Execute a command, or queue it after MULTI, and return its reply, which may be a `Refused`.

    The first argument is the command's name, in any case. `over_limit` is the error if the command exceeds a limit.
    """
    skipped, session.skipping = session.skipping, False
    try:
        told = await _do(session, arguments, over_limit)
    except Refused as refusal:
        told = refusal
    return SILENCE if skipped or session.silent else told


async def _do(session: Session, arguments: Sequence[bytes], over_limit: Refused | None) -> Answer:
    try:
        if over_limit is not None and arguments[0].lower() not in NEVER_LIMITED:
            raise over_limit
        command = _found(session, arguments)
        ready = _ready(session, command, arguments)
        if session.queue is not None and command.in_multi:
            return multi.queue(session, ready, arguments)
    except Refused as refusal:
        raise multi.spoil(session, arguments, refusal) from None
    if ready.on_session is not None:
        reply = await ready.on_session()
    else:
        assert ready.on_keys is not None, "a command is about the connection or about keys"
        if ready.writes:
            return await session.carry_out(ready.on_keys, ready.keys, writes=True)
        reply = await session.look(ready.on_keys, ready.keys)
    # Whatever has an effect is bounded before the effect: this error would wrongly say that nothing was done.
    if command.name != "exec" and not isinstance(reply, Several):
        ReplyBudget().add(reply)
    return reply


def _found(session: Session, arguments: Sequence[bytes]) -> Command:
    """The command that is meant. Refused if it is not possible here."""
    command = find(COMMANDS, arguments)
    if session.caller is STRANGER and command.known_only:
        raise Refused("NOAUTH Authentication required.", "UNAUTHENTICATED")
    if session.only_listens and not command.while_listening:
        raise Refused(f"ERR Can't execute '{command.name}': {ONLY_LISTENS}")
    if session.queue is not None and command.alone:
        raise Refused("ERR Command not allowed inside a transaction")
    return command


def _ready(session: Session, command: Command, arguments: Sequence[bytes]) -> Ready:
    on_keys, on_session = command.on_keys, command.on_session
    rest = arguments[1 + command.name.count("|") :]
    if on_session is not None:
        return Ready(on_session=lambda: on_session(session, rest))
    assert on_keys is not None, "a command is about the connection or about keys"
    looked_at = command.keys.of(arguments) if command.reads else ()
    return Ready(lambda keys: on_keys(keys, rest), keys=looked_at, writes=command.writes)
