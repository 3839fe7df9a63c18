# Views of the state for range reads. See read_view.pyx.

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.internal_key cimport Key
from fastkv._core.state.memory.memtable cimport Memtable, Record, Slot, TreePosition
from fastkv._core.state.store.store_lookup cimport StoreLookup


cdef class Gaps:
    cdef list bounds                # sorted: the start and the end of each gap

    # Add the range [start, end), and return the bounds of the gap that now contains it.
    cdef tuple add(self, bytes start, bytes end)
    # Split the gap that contains a new key, if there is one.
    cdef int exclude(self, bytes key) except -1


cdef class TableView:
    cdef Memtable newer
    cdef Memtable older
    cdef object store_view
    cdef object on_close
    cdef public uint64_t revision
    cdef readonly bint is_open
    cdef bint is_borrowed           # another view closes `store_view`
    cdef StoreLookup store_lookup   # None, or finds the store's latest records in place, so that they are not copied
    cdef object borrowed            # keeps the last record from `store_view` alive
    cdef Gaps gaps                  # None, unless the view belongs to a transaction
    cdef Py_ssize_t examined_keys   # including deleted ones

    # Return a key's record or tombstone in the memtables, or NULL.
    cdef Record* find_in_memory(self, const uint8_t* key, Py_ssize_t key_len) noexcept
    # For a key that the memtables lack at `revision`, replace the store's latest record, or NULL, with the one at that
    # revision. Return whether the key existed.
    cdef bint confirm_stored(
        self, const uint8_t* key, Py_ssize_t key_len, uint64_t revision, const uint8_t** record, Py_ssize_t* nbytes,
    ) except -1


cdef class Overlay:
    cdef Memtable table
    cdef uint64_t revision
    cdef TreePosition position
    cdef bytes bound
    cdef bint reverse
    cdef object key
    cdef Record* record

    cdef int advance(self) except -1
    cdef int step(self) except -1
    cdef int load_visible(self) except -1
    cdef bint beyond(self, Slot* slot)


cdef class Merge:
    cdef TableView view
    cdef uint64_t revision
    cdef bytes start
    cdef bytes end
    cdef bint reverse
    cdef Py_ssize_t needed_bytes    # the caller reads no more of each record
    cdef Overlay newer
    cdef Overlay older
    cdef object stored
    cdef object below               # the store's next (key, record)
    cdef object borrowed            # keeps `record` alive, unless it is read in place
    cdef bytes key
    cdef Key record                 # valid until the next `advance` or change

    # Move to the next key. Return False at the end.
    cdef bint advance(self) except -1
    cdef int seek(self) except -1
    cdef bint step(self) except -1
    cdef int load_stored(self) except -1
    cdef bint skip_gap(self, bytes first) except -1


# Append a key and its record as an item of a SCAN response.
cdef int encode_item(WriteBuffer out, bytes key, Key record, bint keys_only) except -1
