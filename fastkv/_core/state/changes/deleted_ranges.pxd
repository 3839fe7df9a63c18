# The ranges that recent entries have deleted. See deleted_ranges.pyx.

cimport cython
from libc.stdint cimport uint64_t


@cython.final
cdef class DeletedRanges:
    cdef list pending               # (start, end) of each that the current entry has deleted
    cdef object recent              # (start, end, revision), the newest first
    cdef Py_ssize_t recent_bytes
    cdef uint64_t count             # of all that were ever committed

    # Finish the current entry. No earlier entry has reached `revision`, and every later change does.
    cdef int commit(self, uint64_t revision) except -1
    # Return the ranges that were committed since `count` had this value, unless they are forgotten.
    cdef list since(self, uint64_t count)
