# Finds two writes of a transaction that can change the same key. See write_conflicts.pyx.

from libc.stdint cimport uint8_t, uint16_t, uint32_t


# A key, or the keys in [key, end); an empty `end` is unbounded.
cdef struct Write:
    const uint8_t* key
    const uint8_t* end
    uint16_t key_len
    uint16_t end_len
    uint8_t db
    uint8_t is_range
    uint8_t may_repeat              # a delete under etcd's rules, which may overlap other deletes
    uint32_t rank
    # Of this write and the earlier ones of the same single key:
    uint32_t lowest_rank
    uint32_t lowest_strict_rank     # of those without `may_repeat`


cdef struct WriteList:
    Write* items                    # in the order of the transaction
    uint32_t count
    uint32_t capacity
    uint32_t ranges


# Append a write, whose keys the caller sets. Returns NULL if there is no memory.
cdef Write* append_write(WriteList* writes, bint is_range) noexcept nogil
# Record that the writes in [first, middle) and those from `middle` on are in opposite branches.
cdef void separate_branches(WriteList* writes, uint32_t first, uint32_t middle) noexcept nogil
# Return a Status: OK, WRITTEN_TWICE, or OVERLOADED if there is no memory.
cdef int find_conflict(WriteList* writes) noexcept nogil
cdef void clear_writes(WriteList* writes) noexcept nogil
