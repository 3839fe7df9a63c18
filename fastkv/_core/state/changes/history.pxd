# Recent changes to keys, each with the previous and the new record. See history.pyx.
#
#   oldest block ──► … ──► newest block            changes are appended, and discarded a block at a time
#
# The history has three uses. Watches deliver its events. A historical read finds the key's first change after the
# requested revision and returns that change's previous record. A transaction that fails partway uses it to roll back.
#
# A small entry can replace or delete gigabytes, so the history keeps only the first of its previous values. Of the
# others it keeps the header, and marks them as *omitted*. For edits of long strings, see `edits.pxd`.

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.internal_key cimport to_user
from fastkv._core.record cimport visible_bytes


cpdef enum Cause:
    CHANGED = 1                     # the key has a new record
    DELETED = 2
    EXPIRED = 3                     # deleted because its TTL or lease expired


cdef enum:
    EVENT_HEADER_BYTES = 24


# A decoded change. Its form in memory and in the history's files is:
# `u8 cause | u8 0 | u16 key length | u32 record length | u32 prev length | u32 prev omitted | u64 revision | key |
# prev | record`
# Watchers receive the same, but with the database in the second byte, the user key, and the visible part of a record.
cdef struct Event:
    uint64_t revision
    const uint8_t* key
    const uint8_t* prev           # previous record; empty if the key did not exist
    const uint8_t* record         # new record; empty if the key was deleted
    uint32_t prev_len
    uint32_t record_len
    uint16_t key_len
    uint8_t cause
    bint prev_omitted             # `prev` is only the header of the previous record


cdef struct Block:
    uint8_t* data
    Py_ssize_t length
    Py_ssize_t capacity
    uint64_t last_revision
    uint64_t last_write                # value of `History.now` at the last append


# A position between two changes. Block numbers are stable, so a position stays valid while changes are appended.
cdef struct HistoryPosition:
    uint64_t number
    Py_ssize_t at


cdef class History:
    cdef Block* blocks
    cdef Py_ssize_t count
    cdef Py_ssize_t block_capacity
    cdef uint64_t first_number        # block number of blocks[0]
    cdef list owners                  # the object that holds each block's bytes, which a writer of files may share
    cdef bytearray spare              # the last discarded block, kept for reuse
    cdef readonly Py_ssize_t nbytes
    cdef readonly uint64_t compacted  # changes up to this revision may be missing; all later ones are kept
    cdef public uint64_t now          # timestamp for new changes, in the units of the caller of `trim`

    # Append a change, and return the space for its new record, which the caller fills.
    cdef uint8_t* add(
        self, Cause cause, uint64_t revision, const uint8_t* key, Py_ssize_t key_len,
        const uint8_t* prev, Py_ssize_t prev_len, Py_ssize_t record_len, bint omit_prev,
    ) except NULL
    # Return the position after all changes, or after all changes up to `revision`.
    cdef HistoryPosition end(self) noexcept nogil
    cdef HistoryPosition seek_after(self, uint64_t revision) noexcept nogil
    # Read the change at `position` and advance it. Return False at the end.
    cdef bint next(self, HistoryPosition* position, Event* out) noexcept nogil
    # Discard the changes after `position`, which must all be newer than `revision`.
    cdef int truncate(self, HistoryPosition position, uint64_t revision) except -1

    cdef int open_block(self, Py_ssize_t nbytes) except -1
    cdef int append_block(self, Block block, object owner) except -1
    cdef int drop_first(self) except -1


# Return whether the event's key is in [start, end). An empty `end` means unbounded.
cdef bint in_range(const Event* event, bytes start, bytes end) noexcept
cdef int encode_event(const Event* event, bint with_prev, uint8_t* at) noexcept nogil
cdef inline Py_ssize_t event_bytes(const Event* event, bint with_prev) noexcept nogil:
    return (
        EVENT_HEADER_BYTES + to_user(event.key, event.key_len).nbytes + visible_bytes(event.record, event.record_len)
        + (visible_bytes(event.prev, event.prev_len) if with_prev else 0))
