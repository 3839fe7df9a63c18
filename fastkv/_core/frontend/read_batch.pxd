# The reads of one event-loop iteration. See read_batch.pyx.

from libc.stdint cimport uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.frontend.replies cimport Waiter, Waiters


cdef enum:
    LARGE_RECORD_BYTES = 64 << 10       # reading a larger one may be postponed


cdef class ReadBatch:
    cdef WriteBuffer keys               # u16 length | key, one for each waiter
    cdef Waiters waiters
    cdef list tasks                     # (serve, fail) of reads that are not point reads
    cdef Py_ssize_t served              # waiters already handled, if `serve` could not finish
    cdef Py_ssize_t served_bytes        # the corresponding offset in `keys`
    cdef readonly bint has_cold_reads   # some of the remaining waiters wait for a fetch

    cdef int merge(self, ReadBatch other) except -1
    cdef const uint8_t* requeue(self, const Waiter* waiter, Py_ssize_t key_at) except NULL
