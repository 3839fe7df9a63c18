# See text.pyx.

cimport cython
from libc.stdint cimport int64_t

from fastkv._core.redis.staging.workspace cimport Pages


cpdef enum:
    MAX_DEPTH = 256

cdef enum:
    SLICE_BYTES = 16 << 10          # between two chances to pause
    BYTES_PER_WORK = 32


@cython.final
cdef class Budget:
    cdef Pages pages
    cdef public int64_t held_bytes

    cpdef int spend(self, Py_ssize_t work) except -1
    cpdef int hold(self, int64_t nbytes) except -1


@cython.final
cdef class Text:
    cdef readonly bytes data
    cdef readonly Budget budget
    cdef readonly tuple root
    cdef Py_ssize_t deepest

    cdef Py_ssize_t end_of(self, Py_ssize_t at) except -1
