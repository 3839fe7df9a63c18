# The full batches of an ingress. See write_queue.pyx.

cimport cython
from libc.stdint cimport uint16_t

from fastkv._core.frontend.replies cimport Waiters


@cython.final
cdef class WriteQueue:
    cdef object batches                 # (batch, its waiters, its size), oldest first
    cdef readonly Py_ssize_t nbytes     # 0 exactly if the queue is empty
    cdef readonly Py_ssize_t limit_bytes

    # Return whether another batch may be added. It may be of any size, so that no single write is too large to wait.
    cdef inline bint has_room(self) noexcept:
        return self.nbytes < self.limit_bytes

    cdef int push(self, batch, Waiters waiters, Py_ssize_t nbytes) except -1
    # Remove and return the oldest batch. The queue must not be empty.
    cdef object pop(self)
    # Fail the queued writes, and then those of the ingress's open batches.
    cdef int refuse(self, uint16_t status, tuple open_waiters) except -1
