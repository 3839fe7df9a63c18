# See text.pyx.

cimport cython
from libc.stdint cimport int64_t, uint8_t

from fastkv._core.redis.staging.workspace cimport Workspace


cpdef enum:
    MAX_DEPTH = 256
    NODE_BYTES = 160                # a node with what a command makes of it, or another small object in a list

cdef enum:
    SLICE_BYTES = 16 << 10          # between two chances to pause
    BYTES_PER_WORK = 32
    COPY_BYTES = 1 << 20            # the same two for bytes that are only copied
    COPIED_BYTES_PER_WORK = 256


@cython.final
cdef class Budget:
    cdef Workspace workspace
    cdef public int64_t held_bytes

    cpdef int spend(self, Py_ssize_t work) except -1
    cpdef int hold(self, int64_t nbytes) except -1
    cdef bytes copy(self, const uint8_t* data, Py_ssize_t nbytes)


@cython.final
cdef class Text:
    cdef readonly bytes data
    cdef readonly Budget budget
    cdef readonly tuple root
    cdef Py_ssize_t deepest

    cdef Py_ssize_t string_end(self, Py_ssize_t at) except -1
    cdef Py_ssize_t end_of(self, Py_ssize_t at) except -1
