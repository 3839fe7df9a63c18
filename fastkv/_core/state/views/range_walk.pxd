# A traversal of a range that lets its fiber pause. See range_walk.pyx.

cimport cython

from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.views.read_view cimport Merge, TableView


cdef enum:
    CHUNK_KEYS = 1024
    CHUNK_BYTES = 1 << 20


@cython.final
cdef class RangeWalk:
    cdef Keyspace keys
    cdef object span
    cdef TableView view
    cdef Merge found                # the current key and its record
    cdef Py_ssize_t max_record_bytes
    cdef Py_ssize_t chunk_keys
    cdef Py_ssize_t chunk_bytes

    # Move to the next key. Return False at the end.
    cdef bint advance(self) except -1
    cdef bint next_chunk(self) except -1
    cdef int close(self) except -1

    # Return whether the current key is the last of its chunk. The records of a chunk are valid until the next one
    # begins, and only in between may the caller change keys.
    cdef inline bint ends_chunk(self) noexcept:
        return self.chunk_keys >= CHUNK_KEYS or self.chunk_bytes >= CHUNK_BYTES


# Return the part of a `Span` that its first chunk reads.
cdef object first_chunk(span)
