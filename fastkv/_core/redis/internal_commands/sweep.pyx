"""The internal command that deletes the keys of other shards. `service/shards/sweep.py` sends it.

    SWEEP database start count      examines up to `count` keys, and replies with the last one; nil at the end
"""

from fastkv._core.codes cimport Status
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.encoding.slices cimport borrow
from fastkv._core.state.shards.slots cimport Slots, UNCHECKED, hash_slot

from fastkv._core.internal_key import internal_range
from fastkv._core.redis.errors import Abort
from fastkv._core.state.views.read_view import decode_items

SWEEP = b"shard:sweep"

cdef enum:
    MAX_WORK = 40_000               # about 4 ms
    MAX_BYTES = 1 << 20


def sweep(Context c not None, list arguments not None):
    """Execute SWEEP, as `Context.run` does. No entry in flight adds such a key, so the applied ones are all."""
    cdef Slots slots = c.workspace.table.slots
    cdef Py_ssize_t work_limit = c.workspace.work + MAX_WORK
    cdef bytes key = None
    if slots is None or slots.is_restored or not slots.record.sweeping:
        raise Abort(b"ERR this cluster has no sweep in progress", Status.CHANGE_REFUSED)
    c.db, c.slot, c.workspace.no_touch = int(arguments[1]), UNCHECKED, True
    start, end = internal_range(c.db, arguments[2], b"")
    items, _, _, more = c.workspace.table.scan_now(start, end, int(arguments[3]), MAX_BYTES, False, True)
    for key, _ in decode_items(items):
        if not slots.has(hash_slot(borrow(key))):
            c.delete(borrow(key))
        if c.workspace.work > work_limit:
            more = True
            break
    c.reply.bulk(key if more else None)
    return True
