# Views of the state for range reads. See read_view.pyx.

from libc.stdint cimport uint64_t

from fastkv._core.internal_key cimport Key
from fastkv._core.state.memtable cimport Memtable, Record, Slot, TreePosition
from fastkv._core.state.store_lookup cimport StoreLookup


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
    # The next two are None, unless the view is closed before anything changes.
    cdef StoreLookup store_lookup   # finds the store's records in place, so that they are not copied
    cdef Gaps gaps
    cdef Py_ssize_t examined_keys   # including deleted ones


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
    cdef Overlay newer
    cdef Overlay older
    cdef object stored
    cdef object below               # the store's next (key, record)
    cdef object borrowed            # keeps `record` alive
    cdef bytes key
    cdef Key record                 # valid until the next `advance` or change

    # Move to the next key. Return False at the end.
    cdef bint advance(self) except -1
    cdef int seek(self) except -1
    cdef bint step(self) except -1
    cdef int load_stored(self) except -1
    cdef bint skip_gap(self, bytes first) except -1
