"""Decides whether a client has received the elements popped for it. `node/redis/pop_recovery.py` returns them."""

import asyncio
from dataclasses import dataclass

from fastkv._core.redis.connection.redis_connection import RedisConnection
from fastkv._core.redis.internal_commands.kept_pops import undo_record
from fastkv.node.redis.pop_recovery import PopRecovery

POLL_S = 0.1
DELIVERED_POLLS = 10
"""A reply that the kernel has had for this many polls is delivered, even if the client stays silent."""
NOTHING_POPPED = frozenset({b"$-1\r\n", b"*-1\r\n", b"_\r\n", b"*0\r\n"})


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
        self._recovery, self.new_ticket = recovery, recovery.new_ticket
        self._pending: list[_Delivery] = []

    @property
    def busy(self) -> bool:
        """Whether any delivered or undeliverable elements are still kept."""
        return bool(self._pending) or self._recovery.busy

    def give_back(self, ticket: int) -> None:
        """Undo or prevent a kept pop."""
        self._recovery.give_back(ticket)
        asyncio.get_running_loop().call_soon(self._recovery.flush)      # the pops of a pipeline return together

    def undo(self, ticket: int, db: int, arguments: list[bytes], reply: bytes) -> bool:
        """Undo a command whose client has gone. Return False if it has popped nothing. `ticket` is 0 unless kept."""
        record = undo_record(db, arguments, reply)
        if record and ticket:
            self.give_back(ticket)
        elif record:
            self._recovery.undo(record)
            asyncio.get_running_loop().call_soon(self._recovery.flush)
        return bool(record)

    def send(self, connection: RedisConnection, ticket: int, reply: bytes) -> None:
        """Send the reply of a pop, and follow its delivery."""
        if reply in NOTHING_POPPED:
            connection.push(reply)
            return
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
