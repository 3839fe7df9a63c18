"""`server.redis_pop_recovery`: decides whether a client has received the list elements that were popped for it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TypeVar

from fastkv._core.codes import Status
from fastkv._core.frontend.redis_connection import RedisConnection
from fastkv._core.redis.kept_pops import LIST_POPS
from fastkv.api.redis.replies import CommandError
from fastkv.api.redis.session import Session
from fastkv.node.pop_recovery import PopRecovery
from fastkv.service.command_request import CommandReply, CommandRequest

POLL_S = 0.1
DELIVERED_POLLS = 10
"""A reply that the kernel has had for this many polls is delivered, even if the client stays silent."""
NOTHING_POPPED = frozenset({b"$-1\r\n", b"*-1\r\n", b"_\r\n", b"*0\r\n"})

Result = TypeVar("Result", bound=CommandReply | None)


async def keeping_pops(
    session: Session, request: CommandRequest, execute: Callable[[CommandRequest], Awaitable[Result]]
) -> Result:
    """Execute a command. If it pops list elements and they are kept, set `session.pop_ticket`."""
    if not session.service.config.server.redis_pop_recovery or request.commands[0][0].lower() not in LIST_POPS:
        return await execute(request)
    recovery = session.service.commands.pop_recovery
    ticket, prefix = recovery.new_ticket()
    try:
        result = await execute(request._replace(prefix=prefix))
    except CommandError as error:
        if error.code == Status.OUTCOME_UNKNOWN.name:
            recovery.give_back(ticket)
            recovery.flush()
        raise
    if result is not None and result.status == Status.OK and result.payload not in NOTHING_POPPED:
        session.pop_ticket = ticket
    return result


def give_back(session: Session) -> bool:
    """Return the elements that the current command has popped to their list. Return False if none are kept."""
    ticket, session.pop_ticket = session.pop_ticket, 0
    if ticket:
        recovery = session.service.commands.pop_recovery
        recovery.give_back(ticket)
        recovery.flush()
    return bool(ticket)


@dataclass(slots=True)
class _Delivery:
    connection: RedisConnection
    ticket: int
    is_written: bool = False
    """Whether the kernel has accepted the whole reply."""
    received_us: int = 0
    """When the client had last sent something before that."""
    polls: int = 0

    def check_written(self) -> None:
        connection = self.connection
        if not self.is_written and not connection.finished and not connection.unread:
            self.is_written, self.received_us = True, connection.received_us


class PopDeliveries:
    """The replies with kept elements that may not have reached their clients yet."""

    def __init__(self, recovery: PopRecovery) -> None:
        self._recovery = recovery
        self._pending: list[_Delivery] = []

    @property
    def busy(self) -> bool:
        """Whether any delivered or undeliverable elements are still kept."""
        return bool(self._pending) or self._recovery.busy

    def send(self, connection: RedisConnection, ticket: int, reply: bytes) -> None:
        """Send the reply of a pop, and follow its delivery."""
        if not self._pending:
            asyncio.get_running_loop().call_later(POLL_S, self._poll)
        delivery = _Delivery(connection, ticket)
        self._pending.append(delivery)
        connection.push(reply)
        delivery.check_written()

    def _poll(self) -> None:
        self._pending = [delivery for delivery in self._pending if not self._settle(delivery)]
        self._recovery.flush()
        if self._pending:
            asyncio.get_running_loop().call_later(POLL_S, self._poll)

    def _settle(self, delivery: _Delivery) -> bool:
        """Release or return the elements if their fate is known, and return whether it is."""
        connection = delivery.connection
        delivery.check_written()
        if not delivery.is_written:
            if connection.finished:
                self._recovery.give_back(delivery.ticket)
            return connection.finished
        delivery.polls += 1
        if connection.finished or connection.received_us != delivery.received_us or delivery.polls > DELIVERED_POLLS:
            self._recovery.release(delivery.ticket)
            return True
        return False
