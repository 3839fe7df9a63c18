# A read that is served individually, not as one key of a batch. See unbatched_reads.pyx.

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from fastkv._core.frontend.replies cimport Sink
from fastkv._core.state.apply cimport Table


cdef class UnbatchedRead:
    cdef Table table
    cdef Sink sink
    cdef uint64_t request_id
    cdef uint64_t revision
    cdef uint32_t received_us
    cdef uint8_t opcode
    cdef uint8_t db
    cdef bytes body
