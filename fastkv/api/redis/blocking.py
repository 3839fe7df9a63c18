"""Blocking commands, such as BLPOP. The leader keeps them waiting, and the node runs their timeouts.

Cancelling one races with the push that it waits for. So it always ends with the node's answer, even if its client has
gone: either it was not executed, or it has a reply.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from fastkv._core.codes import EFFECTS_MIN_VERSION, Status
from fastkv.api.redis.arguments import stream_option
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.errors import error_for_status
from fastkv.api.redis.pop_delivery import give_back, keeping_pops
from fastkv.api.redis.push_back import push_back
from fastkv.api.redis.replies import NO_REPLY, NULL_ARRAY, CommandError, Reply
from fastkv.api.redis.service_call import call_service, to_reply
from fastkv.api.redis.session import BlockedCommand, Session
from fastkv.service import optimistic_commands
from fastkv.service.command_request import CommandReply, CommandRequest
from fastkv.service.redis_commands import Done

RETRY_S = 0.02


def may_block(command: Command, arguments: Sequence[bytes]) -> bool:
    """Return whether a command may wait. XREAD and XREADGROUP do so only with the option BLOCK."""
    return command.blocks and _timeout_position(command.name, arguments) is not None


def _timeout_position(name: str, arguments: Sequence[bytes]) -> int | None:
    if name.startswith("xread"):
        at = stream_option(arguments, b"block")
        return None if at is None else at + 1
    return 1 if name.endswith("mpop") else len(arguments) - 1


async def execute(session: Session, command: Command, arguments: list[bytes]) -> Reply:
    """Execute a command for which `may_block` is true."""
    request = CommandRequest([arguments], session.require_db(), session.protocol)
    session.connection.wrote |= command.writes
    session.connection.push(b"")        # send the replies to the earlier commands of a pipeline
    blocked = session.blocked = BlockedCommand()
    session.clients.blocked.add(blocked)
    try:
        result = await keeping_pops(session, request, partial(_wait, session, blocked, command.name))
        blocked.was_executed = result is not None
    finally:
        session.blocked = None
        session.clients.blocked.remove(blocked)
        blocked.ended.set()
    if session.gone and (result is None or give_back(session) or await push_back(session.service, request, result)):
        session.close_after_reply = True
        return NO_REPLY
    if result is None:
        return blocked.error or NULL_ARRAY
    return to_reply(result)


async def _wait(session: Session, blocked: BlockedCommand, name: str, request: CommandRequest) -> CommandReply | None:
    """Return the command's reply, or None if it timed out or was cancelled."""
    service, began_s = session.service, time.monotonic()
    upgrade_s = optimistic_commands.RETRY_TIMEOUT_FRACTION * service.config.limits.request_timeout_ms / 1000
    original = request.commands[0]
    arguments: list[bytes] | None = original

    def submit(done: Done) -> None:
        assert arguments is not None, "the loop has checked it"
        blocked.request = service.commands.block(session.caller, request._replace(commands=[arguments]), done)

    while arguments is not None and session.may_block and not blocked.cancelled:
        if service.protocol_version >= EFFECTS_MIN_VERSION:
            try:
                return await call_service(submit)
            except CommandError as error:
                if error.code == Status.TIMEOUT.name:
                    return None
                if error.code != Status.OVERLOADED.name:        # as after a change of permissions
                    raise
            if name == "xread" and blocked.request is not None:
                original = _with_resolved_ids(original, blocked.request.arguments)
        elif time.monotonic() > began_s + upgrade_s:
            await session.confirm_state()       # this node may only be lagging
            if service.protocol_version < EFFECTS_MIN_VERSION:
                raise error_for_status(Status.UNSUPPORTED)
        await asyncio.sleep(RETRY_S)
        arguments = _with_remaining_time(name, original, time.monotonic() - began_s)
    return None


def _with_resolved_ids(arguments: list[bytes], rewritten: list[bytes]) -> list[bytes]:
    """Return an XREAD with the ID that each `$` stood for when it blocked, so that a retry misses no entry."""
    aligned = rewritten[-len(arguments) :]      # the leader inserts an option after the name
    return [new if old == b"$" else old for old, new in zip(arguments, aligned, strict=True)]


def _with_remaining_time(name: str, arguments: list[bytes], elapsed_s: float) -> list[bytes] | None:
    """Return the command with its timeout shortened by `elapsed_s`, or None if no time remains."""
    at = _timeout_position(name, arguments)
    assert at is not None, "the command may block"
    in_ms = name.startswith("xread")
    with suppress(ValueError, OverflowError):       # the engine reports an invalid timeout
        timeout_ms = int(arguments[at]) if in_ms else int(float(arguments[at]) * 1000)
        if timeout_ms > 0:
            left_ms = timeout_ms - int(elapsed_s * 1000)
            text = b"%d" % left_ms if in_ms else b"%d.%03d" % divmod(left_ms, 1000)
            return [*arguments[:at], text, *arguments[at + 1 :]] if left_ms > 0 else None
    return arguments
