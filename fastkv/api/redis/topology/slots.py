"""What hash slots mean for Redis sessions. The engine checks the keys of commands itself."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from fastkv._core.codes import Status
from fastkv._core.redis.errors import CROSS_SLOT
from fastkv.api.redis.replies import CommandError
from fastkv.model.shard_map import slot_of

if TYPE_CHECKING:
    from fastkv.api.redis.session import Session


def check_slot(session: Session, names: Iterable[bytes]) -> None:
    """Raise CROSSSLOT or MOVED unless the keys or shard channels are in one slot of this shard."""
    if (slots := session.service.local_shard.slots) is None:
        return
    by_slot = {slot_of(name): name for name in names}
    if len(by_slot) > 1:
        raise CommandError(CROSS_SLOT.decode(), "CROSS_SLOT")
    for slot, name in by_slot.items():
        if not slots.serves(name):
            raise CommandError(session.service.shards.redis_error(slot).decode(), "MOVED")


async def wait_for_subscribers(session: Session) -> None:
    """Hold a message for a shard channel while a split moves the subscribers here. Raise CommandError on a timeout."""
    if not session.clients.may_spublish.is_set():
        async with session.timeout(Status.TIMEOUT):
            await session.clients.may_spublish.wait()
