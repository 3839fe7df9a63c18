# In-place parsing of binary protocol frames. See frames.pyx.

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.frontend.recv_buffer cimport RecvBuffer


# A complete frame. The body is borrowed: valid until the reader's next compact(), reserve() or get_buffer().
cdef struct Frame:
    const uint8_t* body
    uint64_t request_id
    uint32_t length
    uint16_t code
    uint8_t opcode
    uint8_t flags


cdef class FrameReader(RecvBuffer):
    cdef public Py_ssize_t limit_bytes

    # Raises FrameTooLarge, or BufferError if unconsumed complete frames fill the buffer.
    cdef int reserve(self) except -1
    cdef Py_ssize_t body_bytes(self) except -1
    # Returns 1 with the next complete frame in `out`, or 0 if there is none. Raises FrameTooLarge, also on later calls.
    cdef int next(self, Frame* out) except -1
