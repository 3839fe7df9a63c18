"""The simulated connection between shards: it delays requests and responses, and loses some while faults last."""

import asyncio

from fastkv._core.codes import Status
from fastkv.errors import Unavailable, error_for
from fastkv.service.access.principal import UNRESTRICTED
from fastkv.wire.shards import CHANGES_WAIT_S, Ask
from tests.sim.events import MS


class ShardLink:
    """Sends each request to a random node of a cluster. An operator's address of a cluster is its name."""

    def __init__(self, process, cluster, addresses):
        self._process, self._cluster, self.addresses = process, cluster or addresses[0], addresses

    async def request(self, ask, body=b"", timeout_s=None):
        process, events = self._process, self._process.world.events
        target = events.rng.choice(process.world.neighbours[self._cluster].endpoints).process
        future = asyncio.get_running_loop().create_future()

        def finish(status, response):
            if not future.done():
                future.set_result((status, response))

        def send(to, *action):
            has_faults = not process.world.faults.stopped
            if to is not None and not (has_faults and events.chance(0.03)):
                to.later(events.between(1, 150 * MS if has_faults and events.chance(0.1) else MS), *action)

        def handle():
            respond = target.while_alive(lambda *response: send(process, finish, *response))
            target.service.shards.handle_request(UNRESTRICTED, bytes([ask]) + body, respond)

        send(target, handle)
        wait_us = int(CHANGES_WAIT_S * 1e6) if ask == Ask.CHANGES and body else 0
        process.later(300 * MS + wait_us if target else MS, finish, None, b"")
        status, response = await future
        if status != Status.OK:
            raise Unavailable("no response") if status is None else error_for(status, response.decode())
        return response

    def retire(self):
        self.close()

    def close(self):
        """Do nothing: there is no connection."""
