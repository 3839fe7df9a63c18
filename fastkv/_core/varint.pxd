# Varints, as in Protobuf: seven bits for each byte, from the lowest on. Header only.

from libc.stdint cimport uint64_t, uint8_t

from fastkv._core.cursor cimport Cursor, read_u8


cdef inline int read_varint(Cursor* cursor, uint64_t* out) noexcept nogil:
    """Read a varint of at most 10 bytes. Return 0, or -1 if it is invalid."""
    cdef uint64_t value = 0
    cdef int shift = 0
    cdef uint8_t byte = 0
    while shift < 70 and read_u8(cursor, &byte) == 0:
        value |= <uint64_t>(byte & 0x7F) << shift
        if byte < 0x80:
            out[0] = value
            return 0
        shift += 7
    return -1


cdef inline Py_ssize_t varint_bytes(uint64_t value) noexcept nogil:
    cdef Py_ssize_t nbytes = 1
    while value >= 0x80:
        value >>= 7
        nbytes += 1
    return nbytes


cdef inline uint8_t* write_varint(uint8_t* at, uint64_t value) noexcept nogil:
    while value >= 0x80:
        at[0] = <uint8_t>(value | 0x80)
        at += 1
        value >>= 7
    at[0] = <uint8_t>value
    return at + 1
