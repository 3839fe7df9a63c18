# The changes to keys that are not applied yet. See changes.pyx.

cimport cython
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.internal_key cimport Key
from fastkv._core.state.memory.prefetch cimport prefetch


cdef enum ChangeKind:
    WRITTEN
    EDITED                          # the value resembles the previous one, so a patch is worth trying
    PARTIAL                         # a long string with edits; the data is a `Partial`
    BLOCK                           # a part of such a string, which is not logged; see partial_strings.pyx
    DELETED
    UNKNOWN                         # another API's entry in flight may change the key


cdef struct Partial:
    uint64_t id
    Py_ssize_t length


# The key and the data follow the struct.
cdef struct Change:
    Change* next                    # in its bucket
    Change* older                   # what the key held before this change's scope; NULL for the applied state
    Py_ssize_t index                # in `pending` or `settled`
    Py_ssize_t data_len
    uint64_t lease
    uint32_t hash
    uint32_t effect_at              # where the workspace has prepared its effect
    uint16_t effect_len             # 0 if it has not
    uint16_t key_len
    uint8_t kind
    uint8_t key_type
    uint8_t is_pending


cdef inline Key key_of(const Change* change) noexcept:
    return Key(<const uint8_t*>(change + 1), change.key_len)


cdef inline Key data_of(const Change* change) noexcept:
    return Key(<const uint8_t*>(change + 1) + change.key_len, change.data_len)


cdef inline Partial partial_of(const Change* change) noexcept:
    cdef Partial string
    memcpy(&string, data_of(change).at, sizeof(Partial))
    return string


cdef inline Key contents_of(const Change* change) noexcept:
    """Return the new value of a key. That of a PARTIAL change has only a length, and no address."""
    return Key(NULL, partial_of(change).length) if change.kind == PARTIAL else data_of(change)


cdef inline void prefetch_ahead(Change** changes, Py_ssize_t at, Py_ssize_t count) noexcept:
    """Prefetch a later change of a list. Those of a large entry have left the CPU's cache."""
    if at + 16 < count:
        prefetch(changes[at + 16])
        prefetch(<const void*>(<size_t>changes[at + 16] + sizeof(Change)))


# Return a change whose data is `head` followed by `tail`. Pass it to `Changes.add` or `Changes.settle`.
cdef Change* new_change(ChangeKind kind, Key key, Key head, Key tail) except NULL


@cython.final
cdef class Changes:
    cdef Change** buckets           # they hold the newest change of each key
    cdef Py_ssize_t bucket_count
    cdef Py_ssize_t count           # of keys
    cdef WriteBuffer pending        # the addresses of the request's changes
    cdef WriteBuffer settled        # those of the entries; NULL where a later entry has replaced one
    cdef Py_ssize_t command_start   # the index of the command's first change
    cdef Py_ssize_t entry_start     # that of the current entry's first change
    cdef Py_ssize_t retired         # that of the first address in `settled`

    # Return the newest change of a key, or NULL. It is valid until the key changes again, or a scope ends.
    cdef Change* find(self, Key key) noexcept
    # Add a change to the command. Return the length of the data that it replaces within the entry, or -1 if none.
    cdef Py_ssize_t add(self, Change* change) except -2
    # Add a change directly to the entry. The request must not have changed its key.
    cdef int settle(self, Change* change) except -1

    cdef void finish_command(self) noexcept
    cdef void rollback_command(self) noexcept
    # Call `finish_command` first.
    cdef int finish_request(self) except -1
    cdef void rollback_request(self) noexcept
    # Keep the entry's changes, and return the mark with which to `retire` them.
    cdef Py_ssize_t finish_entry(self) noexcept
    cdef void rollback_entry(self) noexcept
    # Drop the changes of the entries up to a mark, because they are applied.
    cdef void retire(self, Py_ssize_t mark) noexcept
    # Return all changed keys, in no particular order.
    cdef list keys(self)

    cdef inline void prefetch_keys(self, const uint32_t* hashes, int count) noexcept:
        cdef int i
        for i in range(count if self.bucket_count else 0):
            prefetch(self.buckets + (hashes[i] & (self.bucket_count - 1)))

    cdef inline Py_ssize_t request_count(self) noexcept:
        return self.pending.length // <Py_ssize_t>sizeof(Change*)

    cdef inline Change** of_request(self) noexcept:
        return <Change**>self.pending.data

    cdef inline Py_ssize_t entry_count(self) noexcept:
        return self.settled.length // <Py_ssize_t>sizeof(Change*) + self.retired - self.entry_start

    cdef inline Change** of_entry(self) noexcept:
        return <Change**>self.settled.data + (self.entry_start - self.retired)

    cdef inline bint is_in_flight(self, const Change* change) noexcept:
        return not change.is_pending and change.index < self.entry_start
