# The reads of one turn of the loop. See read_batch.pyx.

from libc.stdint cimport uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.frontend.replies cimport Waiter, Waiters


cdef class ReadBatch:
    cdef WriteBuffer keys               # u16 length | key, one for each waiter
    cdef Waiters waiters
    cdef list tasks                     # (serve, fail) of reads that are not point reads
    cdef Py_ssize_t served              # how many waiters have their answers, where that is not all
    cdef Py_ssize_t served_bytes        # of `keys`
    cdef bint stopped                   # the next one waited for the disk

    cdef int merge(self, ReadBatch other) except -1
    cdef const uint8_t* requeue(self, const Waiter* waiter, Py_ssize_t key_at) except NULL
