# What has changed lately: every change of a key, with the record before it and the one behind it. See history.pyx.
#
#   oldest block ──► … ──► newest block            changes are written at the end, and forgotten by the block
#
# Three things are made of it. Watchers are told what has changed. A read as of an earlier revision finds the first
# change behind that revision: what stood there before is the answer. And a transaction that fails half way takes back
# what it has done.

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t


cpdef enum Cause:
    CHANGED = 1                     # it has a new record
    DELETED = 2
    EXPIRED = 3                     # deleted, because its time was over


cdef enum:
    EVENT_HEADER_BYTES = 24


# A change as it is kept, and as watchers get it:
# `u8 cause | u8 0 | u16 key length | u32 record length | u32 former length | u32 0 | u64 revision | key |
# former | record`
cdef struct Event:
    uint64_t revision
    const uint8_t* key
    const uint8_t* prev           # the record before; nothing where there was no key
    const uint8_t* record           # the record behind; nothing where there is no key any more
    uint32_t prev_len
    uint32_t record_len
    uint16_t key_len
    uint8_t cause


cdef struct Block:
    uint8_t* data
    Py_ssize_t length
    Py_ssize_t capacity
    uint64_t last_revision
    uint64_t last_write                # when the last change was written


# A place between two changes. Blocks keep their numbers, so a place stays good while changes are added.
cdef struct HistoryPosition:
    uint64_t number
    Py_ssize_t at


cdef class History:
    cdef Block* blocks
    cdef Py_ssize_t count
    cdef Py_ssize_t block_capacity
    cdef uint64_t first_number      # of blocks[0]
    cdef Block spare                # the last one that was forgotten, to be used again
    cdef readonly Py_ssize_t nbytes
    cdef readonly uint64_t compacted    # changes up to this revision may be missing; all behind it are there
    cdef public uint64_t now        # the time that changes are kept by; whoever calls `trim` says what it counts

    # Writes a change but for its record. Answers the room for that.
    cdef uint8_t* add(
        self, Cause cause, uint64_t revision, const uint8_t* key, Py_ssize_t key_len,
        const uint8_t* prev, Py_ssize_t prev_len, Py_ssize_t record_len,
    ) except NULL
    # The place behind all changes, and behind those up to a revision.
    cdef HistoryPosition end(self) noexcept nogil
    cdef HistoryPosition seek_after(self, uint64_t revision) noexcept nogil
    # The change at a place, and on to the next one; False at the end.
    cdef bint next(self, HistoryPosition* position, Event* out) noexcept nogil
    # Forgets the changes behind a place, all of which are newer than `revision`.
    cdef void truncate(self, HistoryPosition position, uint64_t revision) noexcept nogil

    cdef int open_block(self, Py_ssize_t nbytes) except -1
    cdef void drop_first(self) noexcept nogil


# Whether it is of a key in [start, end); an empty `end` is no bound.
cdef bint in_range(const Event* event, bytes start, bytes end) noexcept
cdef int encode_event(const Event* event, bint with_prev, uint8_t* at) noexcept nogil
cdef inline Py_ssize_t event_bytes(const Event* event, bint with_prev) noexcept nogil:
    return EVENT_HEADER_BYTES + event.key_len + <Py_ssize_t>event.record_len + (event.prev_len if with_prev else 0)
