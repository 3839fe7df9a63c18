# Memory that is given out piece by piece, and goes all at once. See arena.pyx.

from libc.stdint cimport uint8_t


cdef class Arena:
    cdef list chunks
    cdef uint8_t* free_at
    cdef Py_ssize_t free_bytes
    cdef bint is_large                  # whether to take large chunks from now on
    cdef readonly Py_ssize_t nbytes     # given out

    # Uninitialised memory that lives as long as the arena, 8-byte aligned.
    cdef void* allocate(self, Py_ssize_t nbytes) except NULL
