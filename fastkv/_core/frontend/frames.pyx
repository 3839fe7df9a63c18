"""Zero-copy parsing of binary protocol frames.

`next` parses frames in place in the receive buffer (`recv_buffer.pyx`). A declared length is first checked against
`limit_bytes`, and even a valid length gets memory only as its bytes arrive.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

from fastkv._core.codes cimport FRAME_HEADER_BYTES
from fastkv._core.cursor cimport load_u16, load_u32, load_u64, store_u16, store_u32, store_u64
from fastkv._core.frontend.recv_buffer cimport GROWTH, READ_BYTES, RecvBuffer


class FrameTooLarge(ValueError):
    """A frame header declares a body that exceeds the limit. `nbytes` is its size."""

    nbytes = 0


cdef class FrameReader(RecvBuffer):
    """Splits a stream into frames. `limit_bytes` bounds the body of one frame and may change at any time."""

    def __init__(self, Py_ssize_t limit_bytes):
        self.limit_bytes = limit_bytes

    cdef int reserve(self) except -1:
        # Before HELLO the limit is small, which keeps the buffer small too.
        cdef Py_ssize_t needed = FRAME_HEADER_BYTES + min(max(self.limit_bytes, 0), READ_BYTES - FRAME_HEADER_BYTES)
        self.compact()
        if self.end >= FRAME_HEADER_BYTES:
            needed = max(needed, min(FRAME_HEADER_BYTES + self.body_bytes(), GROWTH * self.end))
        self.ensure_capacity(needed)
        if self.end == self.capacity:
            raise BufferError(f"receive buffer is full: {self.end} bytes of complete frames were not consumed")
        return 0

    cdef Py_ssize_t body_bytes(self) except -1:
        """Return the body length declared by the header at `start`. Raises FrameTooLarge."""
        cdef Py_ssize_t nbytes = load_u32(self.data + self.start)
        if nbytes > self.limit_bytes:
            error = FrameTooLarge(f"frame of {nbytes} bytes is over the limit of {self.limit_bytes}")
            error.nbytes = nbytes
            raise error
        return nbytes

    cdef int next(self, Frame* out) except -1:
        cdef const uint8_t* at = self.data + self.start
        cdef Py_ssize_t left = self.end - self.start - FRAME_HEADER_BYTES
        cdef Py_ssize_t nbytes
        if left < 0:
            return 0
        nbytes = self.body_bytes()
        if left < nbytes:
            return 0
        out.length = <uint32_t>nbytes
        out.opcode = at[4]
        out.flags = at[5]
        out.code = load_u16(at + 6)
        out.request_id = load_u64(at + 8)
        out.body = at + FRAME_HEADER_BYTES
        self.start += FRAME_HEADER_BYTES + nbytes
        return 1

    def frames(self):
        """Remove and return the complete frames, each as (opcode, flags, code, request id, body).

        Raises FrameTooLarge if a frame exceeds the limit. The stream is then unusable, and the frames that this call
        has already parsed are lost.
        """
        cdef Frame frame
        cdef list frames = []
        while self.next(&frame):
            frames.append((
                frame.opcode, frame.flags, frame.code, frame.request_id,
                PyBytes_FromStringAndSize(<const char*>frame.body, frame.length)))
        self.compact()
        return frames


def encode_frame(uint8_t opcode, uint8_t flags, uint16_t code, uint64_t request_id, bytes body not None=b""):
    """Encode one frame. Raises ValueError for a body of 4 GiB or more."""
    cdef Py_ssize_t nbytes = PyBytes_GET_SIZE(body)
    cdef bytes frame
    cdef uint8_t* at
    if nbytes > 0xFFFF_FFFF:
        raise ValueError(f"frame body must be smaller than 4 GiB, got {nbytes} bytes")
    frame = PyBytes_FromStringAndSize(NULL, FRAME_HEADER_BYTES + nbytes)
    at = <uint8_t*>PyBytes_AS_STRING(frame)
    store_u32(at, <uint32_t>nbytes)
    at[4] = opcode
    at[5] = flags
    store_u16(at + 6, code)
    store_u64(at + 8, request_id)
    memcpy(at + FRAME_HEADER_BYTES, PyBytes_AS_STRING(body), nbytes)
    return frame
