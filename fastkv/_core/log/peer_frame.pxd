# The frame around a Raft message. It has no flags, code or request ID.

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memset

from fastkv._core.codes cimport FRAME_HEADER_BYTES
from fastkv._core.cursor cimport store_u32


# Return a frame whose body the caller fills in at `body[0]`.
cdef inline bytes new_frame(uint8_t opcode, Py_ssize_t nbytes, uint8_t** body):
    if nbytes >> 32:
        raise ValueError(f"frame body must be smaller than 4 GiB, got {nbytes} bytes")
    cdef bytes frame = PyBytes_FromStringAndSize(NULL, FRAME_HEADER_BYTES + nbytes)
    cdef uint8_t* at = <uint8_t*>PyBytes_AS_STRING(frame)
    memset(at, 0, FRAME_HEADER_BYTES)
    store_u32(at, <uint32_t>nbytes)
    at[4] = opcode
    body[0] = at + FRAME_HEADER_BYTES
    return frame
