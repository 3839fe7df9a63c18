# The hash slots that a shard serves. See slots.pyx.

cimport cython
from libc.stdint cimport uint8_t, uint16_t, uint64_t

from fastkv._core.codes cimport Status
from fastkv._core.internal_key cimport Key


cdef enum:
    SLOT_COUNT = 16384
    BITMAP_BYTES = 2048
    SLOT_BYTES = 2                  # the payload of a result with MOVED
    # In place of the slot of a request:
    NO_SLOT = -1                    # it has used no key yet
    MANY_SLOTS = -2
    UNCHECKED = -3                  # it may use any key


cdef int hash_slot(Key key) noexcept nogil
cpdef bytes moved_message(int slot)


cdef inline int join_slots(int before, int slot) noexcept nogil:
    return slot if before == NO_SLOT or before == slot else MANY_SLOTS


@cython.final
cdef class Slots:
    cdef readonly object record
    cdef readonly uint64_t version
    cdef readonly uint64_t revision         # at which the owned slots last changed
    cdef readonly uint64_t hash_before      # the state hash before the entry with this record
    cdef readonly bint is_standby           # the record is that of the source
    cdef readonly bint is_restored          # it serves nothing until `fastkv shard init`
    cdef readonly bint is_released
    cdef readonly bint is_partial           # it does not serve all slots
    cdef uint8_t[BITMAP_BYTES] bitmap

    cdef inline bint has(self, int slot) noexcept nogil:
        return self.bitmap[slot >> 3] >> (slot & 7) & 1

    # Return the Status for a request on a slot, on NO_SLOT or on MANY_SLOTS.
    cdef inline uint16_t status_of(self, int slot) noexcept nogil:
        if self.is_restored:
            return Status.NO_SLOTS
        if slot == MANY_SLOTS:
            return Status.CROSS_SLOT
        return Status.OK if slot == NO_SLOT or self.has(slot) else Status.MOVED
