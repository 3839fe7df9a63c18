"""What hash slots mean for Redis sessions. The engine checks the keys of commands itself."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from fastkv._core.redis.errors import CROSS_SLOT
from fastkv.api.redis.messaging.pubsub_registry import SHARD_CHANNEL
from fastkv.api.redis.replies import CommandError
from fastkv.shard_map import slot_of

if TYPE_CHECKING:
    from fastkv.api.redis.session import ClientRegistry, Session


def check_slot(session: Session, names: Iterable[bytes]) -> None:
    """Raise CROSSSLOT or MOVED unless the keys or shard channels are in one slot of this shard."""
    if (slots := session.service.shards.local.slots) is None:
        return
    by_slot = {slot_of(name): name for name in names}
    if len(by_slot) > 1:
        raise CommandError(CROSS_SLOT.decode(), "CROSS_SLOT")
    for slot, name in by_slot.items():
        if not slots.serves(name):
            raise CommandError(session.service.shards.redis_error(slot).decode(), "MOVED")


class SlotFollower:
    """Tells clients when slots have moved, because this node will not see those keys change."""

    def __init__(self, clients: ClientRegistry) -> None:
        self._clients, self._local = clients, clients.service.shards.local
        self._revision = self._local.slots.revision if self._local.slots else 0

    def __call__(self) -> None:
        """Invalidate all caches, and end the subscriptions to moved shard channels."""
        clients, slots = self._clients, self._local.slots
        if slots is None or slots.revision == self._revision:
            return
        self._revision = slots.revision
        clients.invalidations.reset()
        clients.invalidations.send()
        for subscriber in [session.subscriber for session in clients.sessions.values()]:
            for name in [name for name in subscriber.names[SHARD_CHANNEL] if not slots.serves(name)]:
                subscriber.unsubscribe(name, SHARD_CHANNEL)
                subscriber.send(b"sunsubscribe", name, len(subscriber.names[SHARD_CHANNEL]))
