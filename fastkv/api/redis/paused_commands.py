"""Decides which commands CLIENT PAUSE holds, and holds them. `client_pause` has the state of the pause."""

from collections.abc import Sequence

from fastkv._core.codes import Status
from fastkv._core.redis.commands.scripting import declares_no_writes
from fastkv._core.redis.context import CommandTrait
from fastkv.api.redis.client_pause import PauseMode
from fastkv.api.redis.command_table import ENGINE_COMMANDS, Command
from fastkv.api.redis.commands.multi import check_command_slot
from fastkv.api.redis.errors import error_for_status
from fastkv.api.redis.session import Session
from fastkv.service.requests.command_request import CommandReply, CommandRequest

NEVER_PAUSED = frozenset({"auth", "client", "cluster", "hello", "quit", "sentinel"})
"""Commands that even CLIENT PAUSE ALL does not hold, so that a client can connect and end the pause."""
CLOSED_WHILE_PAUSED = b"the connection is closing while CLIENT PAUSE holds the command; nothing was done"
FUNCTION_MAY_WRITE = b"-ERR Can not execute a script with write flag"


def is_write(session: Session, command: Command, arguments: Sequence[bytes]) -> bool:
    """Return whether a command may write or publish now. After MULTI, that is left to EXEC."""
    if not session.queue.is_open:
        return _may_write(session, command, arguments)
    queued = session.queue.commands() if command.name == "exec" else ()
    return any((each := ENGINE_COMMANDS.get(words[0].lower())) and _may_write(session, each, words) for words in queued)


def _may_write(session: Session, command: Command, arguments: Sequence[bytes]) -> bool:
    match command.name:
        case "eval":
            return not declares_no_writes(arguments[1])
        case "evalsha":
            return not declares_no_writes(session.service.scripts.source(arguments[1]) or b"")
        case "function":
            return arguments[1].lower() not in (b"dump", b"help", b"kill", b"list", b"stats")
        case "pfcount":     # as in Redis, where it stores its result
            return True
    return command.has(CommandTrait.WRITES)


async def hold(session: Session, command: Command, arguments: Sequence[bytes]) -> CommandReply | None:
    """Wait until the pause allows a command. Return its reply if finding that out has executed it."""
    if command.name.partition("|")[0] in NEVER_PAUSED:
        return None
    await _wait(session, PauseMode.ALL)
    if not session.clients.pause.mode or not is_write(session, command, arguments):
        return None
    if command.name == "fcall":     # only the engine knows a function's flags
        words, db = [b"fcall_ro", *arguments[1:]], session.require_db()
        slot = check_command_slot(session, command, words)
        request = CommandRequest([words], db, session.state.protocol, tracking=session.tracking, slot=slot)
        if not (reply := await session.read(request)).payload.startswith(FUNCTION_MAY_WRITE):
            return reply
    await _wait(session, PauseMode.WRITE)
    return None


async def _wait(session: Session, mode: PauseMode) -> None:
    """Wait for the end of a pause. A client that has given up may resend the command, so it is then not executed."""
    if not await session.wait_while_paused(mode):
        raise error_for_status(Status.TIMEOUT, CLOSED_WHILE_PAUSED)
