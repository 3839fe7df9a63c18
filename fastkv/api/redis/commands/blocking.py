"""Blocking commands, such as BLPOP. The leader keeps them waiting, and the node runs their timeouts.

Cancelling one races with the push that it waits for. So it always ends with the node's answer, even if its client has
gone: either it was not executed, or it has a reply.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import TypeVar

from fastkv._core.codes import Status
from fastkv._core.redis.context import CommandTrait
from fastkv._core.redis.key_specs import StreamKeys
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.replies import NO_REPLY, NULL_ARRAY, CommandError, Reply
from fastkv.api.redis.service_call import call_service, to_reply
from fastkv.api.redis.session import BlockedCommand, Session
from fastkv.service.command_request import CommandReply, CommandRequest
from fastkv.service.redis_commands import Done

RETRY_S = 0.02
SHORT_COMMAND_BYTES = 12 << 10
"""The memory that every client may use for a blocked command: enough for about ten keys."""

Result = TypeVar("Result", bound=CommandReply | None)


async def keeping_pops(
    session: Session, command: Command, request: CommandRequest, run: Callable[[CommandRequest], Awaitable[Result]]
) -> Result:
    """Execute a command. If it may have popped list elements and they are kept, set `session.pop_ticket`."""
    if not session.service.config.server.redis_pop_recovery or not command.has(CommandTrait.POPS_ELEMENTS):
        return await run(request)
    ticket, prefix = session.clients.pops.new_ticket()
    try:
        result = await run(request._replace(prefix=prefix))
    except CommandError as error:
        if error.code == Status.OUTCOME_UNKNOWN.name:
            session.clients.pops.give_back(ticket)
        raise
    if result is not None and result.status == Status.OK:
        session.pop_ticket = ticket
    return result


async def execute(session: Session, command: Command, arguments: list[bytes], db: int) -> Reply:
    """Execute a command that has a timeout."""
    extra_bytes = max(0, session.command_bytes - SHORT_COMMAND_BYTES)
    if extra_bytes > session.clients.blocking_bytes_left:
        raise CommandError("ERR too many keys to wait for on this node; pass fewer, or raise limits.memory_bytes")
    request = CommandRequest(
        [arguments], db, session.protocol, tracking=session.tracking, no_touch=session.connection.no_touch
    )
    session.connection.wrote |= command.writes
    session.connection.push(b"")        # send the replies to the earlier commands of a pipeline
    blocked = session.blocked = BlockedCommand()
    session.clients.blocking_bytes_left -= extra_bytes
    try:
        result = await keeping_pops(session, command, request, partial(_wait, session, blocked, command))
        blocked.was_executed = result is not None
    finally:
        session.blocked = None
        session.clients.blocking_bytes_left += extra_bytes
        blocked.ended.set()
    session.connection.finds_elements = blocked.request is not None and not blocked.request.has_blocked
    undo = session.clients.pops.undo
    if session.gone and (result is None or undo(session.pop_ticket, db, arguments, result.payload)):
        session.close_after_reply, session.pop_ticket = True, 0
        return NO_REPLY
    if result is None:
        return blocked.error or NULL_ARRAY
    return to_reply(result)


async def _wait(
    session: Session, blocked: BlockedCommand, command: Command, request: CommandRequest
) -> CommandReply | None:
    """Return the command's reply, or None if it timed out or was cancelled."""
    service, began_s = session.service, time.monotonic()
    original = request.commands[0]
    arguments: list[bytes] | None = original

    def submit(done: Done) -> None:
        assert arguments is not None, "the loop has checked it"
        blocked.request = service.commands.block(session.caller, request._replace(commands=[arguments]), done)

    while arguments is not None and session.may_block and not blocked.cancelled:
        try:
            return await call_service(submit)
        except CommandError as error:
            if error.code == Status.TIMEOUT.name:
                return None
            if error.code != Status.OVERLOADED.name:        # as after a change of permissions
                raise
        finally:
            session.has_waited |= blocked.request is not None and blocked.request.has_blocked
        if not command.writes and blocked.request is not None:
            original = _with_resolved_ids(original, blocked.request.arguments)
        await asyncio.sleep(RETRY_S)
        arguments = _with_remaining_time(command, original, time.monotonic() - began_s)
    return None


def _with_resolved_ids(arguments: list[bytes], rewritten: list[bytes]) -> list[bytes]:
    """Return an XREAD with the ID that each `$` stood for when it blocked, so that a retry misses no entry."""
    aligned = rewritten[-len(arguments) :]      # the leader inserts an option after the name
    return [new if old == b"$" else old for old, new in zip(arguments, aligned, strict=True)]


def _with_remaining_time(command: Command, arguments: list[bytes], elapsed_s: float) -> list[bytes] | None:
    """Return the command with its timeout shortened by `elapsed_s`, or None if no time remains."""
    at, in_ms = command.find_timeout(arguments), isinstance(command.keys, StreamKeys)
    with suppress(ValueError, OverflowError):       # the engine reports an invalid timeout
        timeout_ms = int(arguments[at]) if in_ms else int(float(arguments[at]) * 1000)
        if timeout_ms > 0:
            left_ms = timeout_ms - int(elapsed_s * 1000)
            text = b"%d" % left_ms if in_ms else b"%d.%03d" % divmod(left_ms, 1000)
            return [*arguments[:at], text, *arguments[at + 1 :]] if left_ms > 0 else None
    return arguments
