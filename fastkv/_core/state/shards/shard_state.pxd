# The replicated shard record, and a standby's position. See shard_state.pyx.

cimport cython
from libc.stdint cimport uint64_t

from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.shards.slots cimport Slots


cdef enum:
    COPY_HEADER_BYTES = 8           # the source's index, which the whole entry follows


@cython.final
cdef class ShardState:
    cdef readonly Slots slots       # None unless the cluster is sharded
    cdef readonly uint64_t position     # on a standby, the last entry of the source that it has applied
    cdef readonly uint64_t digest
    cdef bytes stored
    cdef bint has_position
    cdef bint changed

    # Apply an ENTRY_SHARDS. Return OK, CHANGE_REFUSED, or INVALID_REQUEST if it is corrupt.
    cdef int apply_change(self, Keyspace keys, bytes body, uint64_t state_hash, bint is_copy) except -1
    cdef int set_stored(self, bytes stored) except -1

    # Return whether to apply the copy of the source's entry `index`. A new leader may propose one again.
    cdef inline bint awaits(self, uint64_t index) noexcept:
        return self.position and index == self.position + 1 and not self.slots.is_released
