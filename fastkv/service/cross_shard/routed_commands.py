"""Executes the Redis requests of a session on the shards of their keys.

`_core/redis/connection/dispatcher.pyx` does the same for the requests that need no session.
"""

import asyncio
from collections.abc import Collection, Iterable
from functools import partial

from fastkv._core.codes import Status
from fastkv._core.redis.connection.dispatcher import MAX_PAUSES, NO_OWNER, moved_slot
from fastkv._core.redis.encoding.requests import ClientFlag, Unexecuted
from fastkv.service.cross_shard.command_routes import CommandRoutes, Pause, Route
from fastkv.service.cross_shard.identity import Identity
from fastkv.service.requests.command_request import CommandReply, CommandRequest
from fastkv.service.requests.redis_commands import RedisCommands
from fastkv.service.requests.results import Failure


class RoutedRequest:
    """A request for one slot, and its result once it has one."""

    def __init__(self, request: CommandRequest) -> None:
        self.request = request._replace(scope=ClientFlag.SPANS_SHARDS)
        self.result: CommandReply | Failure | None = None
        self.route: Route | Pause | None = None
        """The way on which it was last sent."""
        self.has_moved = False
        self.pauses = 0

    def accept(self, result: CommandReply | Failure) -> None:
        """Keep a result, unless the request must be sent again."""
        self.has_moved = result.status == Status.MOVED
        if isinstance(result, CommandReply) and self.has_moved:
            self.request = self.request._replace(slot=moved_slot(result.payload, self.request.slot))
        elif result.status != Unexecuted.SKIPPED:
            self.result = result
        elif self.pauses >= MAX_PAUSES:
            self.result = Failure(Status.NO_LEADER, NO_OWNER % self.request.slot)


class RoutedCommands:
    """The Redis engines of all shards."""

    def __init__(self, routes: CommandRoutes, commands: RedisCommands) -> None:
        self._routes, self._commands = routes, commands

    async def send(
        self, identity: Identity, requests: Collection[RoutedRequest], *, writes: bool, stale: bool = False
    ) -> None:
        """Send each request to its shard, all at the same time. One that gets no result must be sent again."""
        finished, missing, caller = asyncio.Event(), len(requests), identity.caller

        def done(routed: RoutedRequest, result: CommandReply | Failure) -> None:
            nonlocal missing
            routed.accept(result)
            if not (missing := missing - 1):
                finished.set()

        for each in requests:
            each.route = self._routes.find(identity, each.request.slot, each.route, each.has_moved)
            each.pauses += isinstance(each.route, Pause)
            if each.route is not None:
                self._commands.add(each.route.open(writes), caller, each.request, partial(done, each))
            elif writes:
                self._commands.write(caller, each.request, partial(done, each))
            else:
                self._commands.read(caller, each.request, partial(done, each), stale=stale)
        await finished.wait()

    def have_one_owner(self, identity: Identity, slots: Iterable[int]) -> bool:
        """Return whether slots are on the same shard, as far as this node knows."""
        routes = {self._routes.find(identity, slot) for slot in slots}
        return sum(not isinstance(route, Pause) for route in routes) <= 1
