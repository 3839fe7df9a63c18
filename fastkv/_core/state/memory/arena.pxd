# An arena allocator: memory is allocated piecewise and freed all together. See arena.pyx.

from libc.stdint cimport uint8_t


cdef class Arena:
    cdef list chunks
    cdef uint8_t* free_at
    cdef Py_ssize_t free_bytes
    cdef bint is_large                  # whether new chunks are large
    cdef readonly Py_ssize_t nbytes     # total bytes allocated

    # Return uninitialised, 8-byte aligned memory that lives as long as the arena.
    cdef void* allocate(self, Py_ssize_t nbytes) except NULL
