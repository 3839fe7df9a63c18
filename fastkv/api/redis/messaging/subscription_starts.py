"""Finds where a subscription starts, so that it skips the earlier messages that reach it later (docs/adr/0160)."""

import asyncio
from collections import deque
from functools import partial

from fastkv.api.redis.messaging.pubsub_registry import PubSubRegistry, Start
from fastkv.service.node_service import NodeService

WAIT_S = 1.0
"""How long a subscription waits for the leader. Most messages need no leader, so it then proceeds."""
CLEANUP_INTERVAL_S = 0.05


class SubscriptionStarts:
    """The starts that earlier messages may still follow, oldest first."""

    def __init__(self, service: NodeService, channels: PubSubRegistry) -> None:
        self._service, self._channels = service, channels
        self._pending: deque[Start] = deque()

    def begin(self) -> Start:
        """Return the start of the subscriptions that a client requests now."""
        loop = asyncio.get_running_loop()
        start = Start(self._service.commit_index_bound())
        self._channels.starts_known = is_known = loop.create_future()

        def found(index: int) -> None:
            timer.cancel()
            start.index = index
            is_known.set_result(None)

        give_up = self._service.fetch_commit_index(found)
        timer = loop.call_later(WAIT_S, give_up)
        self._service.held_messages.call_when_delivered(partial(setattr, start, "follows_held", False))
        if not self._pending:
            loop.call_later(CLEANUP_INTERVAL_S, self._clean_up)
        self._pending.append(start)
        return start

    def _clean_up(self) -> None:
        while self._pending and self._pending[0].index <= self._service.applied_index:
            self._service.held_messages.call_when_delivered(partial(self._channels.forget, self._pending.popleft()))
        if self._pending:
            asyncio.get_running_loop().call_later(CLEANUP_INTERVAL_S, self._clean_up)
