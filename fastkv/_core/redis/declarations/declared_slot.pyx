"""The hash slot of the keys that a command names, which is known before it runs."""

from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.encoding.slices cimport borrow
from fastkv._core.state.shards.slots cimport NO_SLOT, hash_slot, join_slots

from fastkv._core.redis.declarations.key_specs import NO_KEYS, ONE_KEY, CountedKeys, KeyRange


cpdef int declared_slot(keys, Arguments arguments) except? -1:
    """Return the slot of the keys that a `KeyRange` finds, NO_SLOT or MANY_SLOTS. The arity must have been checked."""
    cdef int slot = NO_SLOT
    if keys is ONE_KEY:
        return hash_slot(arguments.at(1))
    if keys is NO_KEYS:
        return NO_SLOT
    if isinstance(keys, CountedKeys) or not keys.is_movable:
        counted = keys.counted_positions(arguments) if keys.is_movable else ()
        for positions in (KeyRange.find(keys, range(arguments.count)), counted):
            for i in positions:
                slot = join_slots(slot, hash_slot(arguments.at(i)))
    else:
        for key in keys.find(arguments) or ():
            slot = join_slots(slot, hash_slot(borrow(key)))
    return slot
