"""Tells clients that slots have moved, because this node will not see their keys or shard channels again.

After `sunsubscribe`, ioredis asks one random node for the slots, and never again if they have not changed. So that
message waits until all nodes know the new owner, and the new owner's SPUBLISH waits for it (docs/adr/0114).
"""

import asyncio
from functools import partial

from fastkv._core.redis.connection.client_state import FastPath
from fastkv._core.state.shards.slots import Slots
from fastkv.api.redis.messaging.across_shards import has_any_slot
from fastkv.api.redis.messaging.pubsub_registry import SHARD_CHANNEL
from fastkv.api.redis.messaging.subscriber import Subscriber
from fastkv.api.redis.session import ClientRegistry
from fastkv.model.shard_map import missing_slots, slot_of
from fastkv.service.shards.announcer import WAIT_S
from fastkv.wire.shards import ACTIVE, Description

RESUBSCRIBE_S = 0.5
"""How long subscribers have to reach the new shard before it publishes."""
HOLD_S = WAIT_S + 3 * RESUBSCRIBE_S
"""How long the new shard may hold SPUBLISH. It outlasts the source's wait for a node that never learns the move."""


class SlotFollower:
    """Follows the applied record."""

    def __init__(self, clients: ClientRegistry) -> None:
        self._clients = clients
        service = clients.service
        self._local, self._topology, self._announcer = service.local_shard, service.topology, service.announcer
        self._slots = self._local.slots
        """The record at the last call."""
        self._leaving: asyncio.Task[None] | None = None
        self._arriving: asyncio.Task[None] | None = None
        if self._slots is None or not self._slots.is_standby:
            clients.may_spublish.set()

    def __call__(self) -> None:
        """Invalidate all caches if the slots have changed, and move the subscribers of shard channels."""
        old, new = self._slots, self._local.slots
        self._slots = new
        if new is None:
            return
        if old is None:
            for session in self._clients.sessions.values():
                session.state.fast_path = FastPath.OFF      # until it has chosen the commands that cover all shards
        if new.is_standby:
            self._clients.may_spublish.clear()
        elif old is not None and old.is_standby:
            self._arriving = self._clients.service.peers.spawn(self._wait_for_subscribers(new.record.split_from))
        if new.revision != (old.revision if old else 0):
            self._clients.invalidations.reset()     # without delay, or a cache would outlive the new shard's writes
            self._clients.invalidations.send()
            self._begin_leaving(new)

    def stop(self) -> None:
        """Stop waiting for other nodes."""
        for task in self._leaving, self._arriving:
            if task is not None:
                task.cancel()

    def _begin_leaving(self, slots: Slots) -> None:
        local = self._local
        if self._leaving is not None:
            self._leaving.cancel()
        moved = 0
        for name in {name for each in self._bound_subscribers() for name in each.names[SHARD_CHANNEL]}:
            if not slots.serves(name):
                moved |= 1 << slot_of(name)
        local.is_unsubscribing = moved != 0
        if local.role == ACTIVE and local.leads:      # other clients are being redirected
            moved |= slots.record.released
        if moved:
            self._leaving = self._clients.service.peers.spawn(self._leave(moved))

    def _bound_subscribers(self) -> list[Subscriber]:
        """Return the subscribers that receive only the shard channels of this shard's slots."""
        return [session.subscriber for session in self._clients.sessions.values() if not has_any_slot(session)]

    async def _leave(self, moved: int) -> None:
        local = self._local
        await self._announcer.announce(partial(_knows_move, local.name, moved), "the new owner of moved slots")
        if local.is_unsubscribing:
            self._unsubscribe_moved()
            await asyncio.sleep(RESUBSCRIBE_S)
            local.is_unsubscribing = False

    def _unsubscribe_moved(self) -> None:
        if (slots := self._slots) is None:
            return
        for subscriber in self._bound_subscribers():
            for name in [name for name in subscriber.names[SHARD_CHANNEL] if not slots.serves(name)]:
                subscriber.unsubscribe(name, SHARD_CHANNEL)
                subscriber.send(b"sunsubscribe", name, len(subscriber.names[SHARD_CHANNEL]))

    async def _wait_for_subscribers(self, source: str) -> None:
        sources = [shard for shard in self._topology.nearby if shard.name == source]
        what = "the end of subscriptions to moved shard channels"
        try:
            await self._announcer.wait_for(sources, lambda found: not found.is_unsubscribing, what, HOLD_S)
        finally:
            self._clients.may_spublish.set()


def _knows_move(source: str, moved: int, found: Description) -> bool:
    """Return whether a node sends the clients of these slots to other shards than `source`."""
    return not moved & missing_slots(shard for shard in found.shards if shard.name != source)
