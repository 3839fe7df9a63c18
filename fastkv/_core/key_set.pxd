# The keys and channels that a user may read, or may write. See key_set.pyx.

cimport cython
from libc.stdint cimport uint8_t

from fastkv._core.internal_key cimport Key


# The keys in [start, end); an empty `end` is unbounded.
cdef struct Span:
    Key start
    Key end


# Sorted spans that neither overlap nor touch.
cdef struct Spans:
    Span* items
    Py_ssize_t count


@cython.final
cdef class KeySet:
    cdef Spans internal
    cdef Spans in_every_db
    cdef readonly list internal_ranges      # owns the bytes of `internal`
    cdef list every_db_ranges               # owns the bytes of `in_every_db`
    cdef readonly bint is_everything        # all keys of all databases
    cdef readonly bint has_keys             # not only channels
    cdef readonly bint fits_inline          # a request can carry it, and releases up to 0.5 can load it

    cdef bint has_key(self, uint8_t db, Key key) noexcept nogil
    cdef bint has_internal_key(self, Key key) noexcept nogil
    cdef bint has_range(self, uint8_t db, Key start, Key end) noexcept nogil
    cdef bint has_channels(self, Key start, Key end) noexcept nogil
    cdef int store(self, list internal_ranges, list every_db_ranges) except -1
