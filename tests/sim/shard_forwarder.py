"""The simulator's `Forwarder`. While faults are on, it loses and delays requests and responses."""

import asyncio

from fastkv._core.codes import Status
from fastkv.client.retry import RETRYABLE_STATUSES
from fastkv.errors import OutcomeUnknown, Unavailable
from fastkv.wire.shards import Ask
from tests.sim.events import MS

CHECK_US = 20 * MS
"""How soon the sender notices a node that is lost."""


class ShardForwarder:
    """As the client library does, it stays with a node until that fails, and repeats only what was not done."""

    def __init__(self, process):
        self._process, self._connections = process, {}

    async def request(self, identity, shard, frame):
        loop, world = asyncio.get_running_loop(), self._process.world
        deadline = loop.time() + (frame.timeout_s or 1)
        while loop.time() < deadline:
            connection = self._connections.get(shard.name)
            if connection is None or not connection.is_usable:
                target = world.events.rng.choice(world.neighbours[shard.name].endpoints).process
                connection = self._connections[shard.name] = Connection(self._process, target)
            if connection.is_usable:
                status, body = await connection.request(identity.caller, frame.body, deadline - loop.time())
                if status is None and frame.writes:
                    raise OutcomeUnknown("no response")
                if status is not None and status not in RETRYABLE_STATUSES:
                    return status, 0, body
                connection.is_retired = True
            await asyncio.sleep(0.002)
        raise Unavailable("no node has accepted the request")


class Connection:
    """A request may still arrive after its sender has given the connection up."""

    def __init__(self, process, target):
        self._process, self._target, self._events = process, target, process.world.events
        self.is_retired = self._is_broken = self._is_closed = False

    @property
    def is_usable(self):
        target = self._target
        return hasattr(target, "service") and target.alive and not (self.is_retired or self._is_closed)

    async def request(self, caller, body, timeout_s):
        """Return the status and the body of the response, or None and nothing."""
        process, target, events = self._process, self._target, self._events
        future, give_up_at = asyncio.get_running_loop().create_future(), events.now + timeout_s * 1000 * MS

        def finish(status, response):
            if not future.done():
                future.set_result((status, response))

        def handle():
            respond = target.while_alive(lambda *response: self._send(process, finish, *response))
            if body[0] == Ask.REDIS_BATCH:
                target.service.guest_commands.handle_request(self, caller, body, respond)
            else:
                target.service.shards.handle_request(caller, body, respond)
            target.node.ingress.request_wake()

        def check():
            if future.done():
                return
            if self._is_broken or target.paused or not (target.alive and process.alive):
                self._close()
            if self._is_closed or events.now > give_up_at:
                process.later(0, finish, None, b"")
            else:
                events.after(CHECK_US, check)

        self._send(target, handle)
        events.after(CHECK_US, check)
        status, response = await future
        if status == Status.OUTCOME_UNKNOWN:
            self.is_retired = True
        return status, response

    def _send(self, receiver, *action):
        events, has_faults = self._events, not self._process.world.faults.stopped
        if has_faults and events.chance(0.02):
            self._is_broken = True
            if events.chance(0.5):
                receiver.later(events.between(1, 300 * MS), *action)
        elif not self._is_broken:
            receiver.later(events.between(1, 30 * MS if has_faults and events.chance(0.05) else MS), *action)

    def _close(self):
        if not self._is_closed:
            self._is_closed = self._is_broken = True
            guests = self._target.service.guest_commands
            self._target.later(self._events.between(1, 50 * MS), guests.on_disconnect, self)
