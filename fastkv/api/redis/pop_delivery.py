"""Gives the connections with kept pops their timer, and keeps a stopping node up until those pops are settled.

`_core/redis/connection/pop_tickets.pyx` decides when a pop is delivered, and `node/redis/pop_recovery.py` acts on that.
"""

import asyncio
import contextlib
from functools import partial

from fastkv._core.codes import Status
from fastkv._core.redis.connection.pop_tickets import POLL_S
from fastkv._core.redis.connection.redis_connection import RedisConnection
from fastkv._core.redis.internal_commands.kept_pops import undo_record
from fastkv.node.redis.pop_recovery import PopRecovery, log_loss
from fastkv.service.access.principal import UNRESTRICTED
from fastkv.service.cross_shard.command_routes import Pause, Route
from fastkv.service.node_service import NodeService
from fastkv.service.requests.command_request import CommandReply, CommandRequest
from fastkv.service.requests.results import Failure

STOPPING_FIELD = "stopping"
"""In a node's report: whether it is shutting down."""
STOP_POLL_S = 0.02
REGISTER_TIMEOUT_S = 1.5
"""By this time, the pops before a shutdown have been released because of their age."""
PEERS_TIMEOUT_S = 4.0
"""Enough for a stopping peer to try to transfer its leadership, and then to release its last pops."""


async def finish_after_pops(connections: list[RedisConnection]) -> None:
    """Finish connections once their clients have had the time to register the jobs that they have popped.

    That may need a second connection. A job is released when its own one closes, so it would be lost otherwise.
    """
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(REGISTER_TIMEOUT_S):
            while any(connection.has_kept_pops for connection in connections):  # noqa: ASYNC110
                await asyncio.sleep(STOP_POLL_S)
    for connection in connections:
        connection.finish()


def _check_undone(db: int, result: CommandReply | Failure) -> None:
    if result.status != Status.OK:
        log_loss(db, (result.message if isinstance(result, Failure) else result.payload).decode(errors="replace"))


class PopDeliveries:
    """The connections whose replies have kept elements."""

    def __init__(self, recovery: PopRecovery, service: NodeService) -> None:
        self._recovery, self._routes, self._commands = recovery, service.routes, service.commands
        config = service.config
        self.issue_old_ticket = self._recovery.issue_old_ticket
        self.semaphores = config.server.redis_semaphore_keys.encode().split()
        self._max_stalled_polls = round(2 * config.server.tcp_keepalive_s / POLL_S)
        self._followed: list[RedisConnection] = []

    @property
    def busy(self) -> bool:
        """Whether any delivered or undeliverable elements are still kept."""
        return bool(self._followed) or self._recovery.busy or self._routes.busy

    def follow(self, connection: RedisConnection) -> None:
        """Poll a connection until it has no kept pops."""
        if not self._followed:
            asyncio.get_running_loop().call_later(POLL_S, self._poll)
        self._followed.append(connection)

    def give_back(self, ticket: int, route: Route | None) -> None:
        """Undo a kept pop. `route` leads to its shard, unless that is this one."""
        (route or self._recovery).tickets.returned.add(ticket)
        self._flush_soon()

    def cancel(self, ticket: int, route: Route | Pause | None) -> None:
        """Undo a request with a ticket, or prevent it if it has not been executed yet."""
        if not isinstance(route, Pause):
            (route or self._recovery).tickets.cancelled.add(ticket)
            self._flush_soon()

    def undo(self, db: int, arguments: list[bytes], reply: bytes, route: Route | None) -> bool:
        """Undo a command without a copy whose client has gone. Return False if it has popped nothing."""
        record = undo_record(db, arguments, reply)
        if record and route is not None:
            request = CommandRequest([[*record[1:3], *reversed(record[3:])]], db)
            self._commands.add(route.open(True), UNRESTRICTED, request, partial(_check_undone, db))
        elif record:
            self._recovery.undo(record)
            self._flush_soon()
        return bool(record)

    async def wait_for_peers(self) -> None:
        """Stay in the majority until the peers have released their recent pops, and stopping peers all of theirs.

        If the whole cluster stops, the next leader would otherwise deliver those elements again.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PEERS_TIMEOUT_S):
                for _ in self._recovery.await_peers(lambda status: STOPPING_FIELD in status.report):
                    await asyncio.sleep(STOP_POLL_S)

    def _flush_soon(self) -> None:
        asyncio.get_running_loop().call_soon(self._recovery.flush)      # the pops of a pipeline return together

    def _poll(self) -> None:
        followed, self._followed = self._followed, []
        for connection in followed:
            if connection.poll_pops(self._max_stalled_polls):
                self.follow(connection)
        self._recovery.flush()
