"""Delivers the messages that scripts publish. They arrive through the log, in order with changes of permissions.

A node that has just started applies old entries. Their messages are dropped until its first read round has finished.
"""

import asyncio
from contextlib import suppress
from functools import partial

from fastkv.api.redis.messaging.pubsub_registry import PubSubRegistry
from fastkv.api.redis.messaging.subscription_starts import WAIT_S, SubscriptionStarts
from fastkv.service.node_service import NodeService
from fastkv.service.requests.results import Failure

RETRY_S = 0.05


class ScriptMessages:
    """Passes the messages of applied entries to this node's subscribers."""

    def __init__(self, service: NodeService, channels: PubSubRegistry) -> None:
        self._service, self._channels = service, channels
        self.starts = SubscriptionStarts(service, channels)
        self._started = False
        self._caught_up = asyncio.Event()

    def start(self) -> None:
        """Start the read round, once. Call it when a client connects, so that a subscription rarely has to wait."""
        if not self._started:
            self._started = True
            self._confirm()

    async def skip_old(self) -> None:
        """Wait until this node has applied the entries from before its start. Call it before subscribing."""
        self.start()
        if not self._caught_up.is_set():
            with suppress(TimeoutError):
                async with asyncio.timeout(WAIT_S):
                    await self._caught_up.wait()

    def _confirm(self) -> None:
        loop = asyncio.get_running_loop()

        def done(failure: Failure | None) -> None:
            if failure is None:
                self._caught_up.set()
            else:
                loop.call_later(RETRY_S, self._confirm)

        self._service.kv.confirm(done)

    def deliver(self, channel: bytes, message: bytes, sharded: bool, index: int) -> None:
        """Pass on a message of the entry at `index`, unless that is from before this node's start."""
        if self._caught_up.is_set():
            deliver = partial(self._channels.deliver_logged, channel, message, sharded, index)
            self._service.held_messages.add_applied(deliver, len(channel) + len(message))
        elif self._channels.receiver_count(channel, sharded):
            self._channels.close_listeners("this node cannot tell whether a script's message is new", 0)
