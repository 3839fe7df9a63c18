"""Recognises a request for another shard before this one spends a log entry or a read round on it.

Such a request then needs no leader here. The check is no proof of ownership, because this node may lag: the node
checks again where the outcome is decided.
"""

from fastkv._core.codes import Status
from fastkv._core.state.shards.slots import moved_message
from fastkv.api.http.request import Context
from fastkv.api.http.responses import error_from_status
from fastkv.model.shard_map import slot_of_range


def require_slot(context: Context, start: bytes, end: bytes | None = None) -> None:
    """Raise MOVED if the key `start`, or the whole range up to `end`, is in a slot that this shard does not serve."""
    slots = context.service.local_shard.slots
    if slots is None or slots.is_standby or slots.is_restored or slots.serves(start):
        return
    if (slot := slot_of_range(start, end)) is not None:
        raise error_from_status(Status.MOVED, moved_message(slot))
