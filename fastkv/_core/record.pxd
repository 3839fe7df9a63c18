# The layout of a record, which is the same in memory, on disk and in responses. Header only.
#
#   u64 mod revision | u64 create revision | u56 version | u8 KeyType | u64 lease | value
#
# The value of any type but STRING is private to the server: clients receive only the header of such a record.

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.codes cimport RECORD_HEADER_BYTES
from fastkv._core.cursor cimport load_u64


cdef enum:
    VERSION_BITS = 56


cdef inline uint8_t record_type(const uint8_t* record) noexcept nogil:
    return record[23]


cdef inline uint64_t record_version(const uint8_t* record) noexcept nogil:
    return load_u64(record + 16) & ((<uint64_t>1 << VERSION_BITS) - 1)


cdef inline Py_ssize_t visible_bytes(const uint8_t* record, Py_ssize_t nbytes) noexcept nogil:
    """Return how many bytes of a record clients receive. `nbytes` may be 0."""
    return <Py_ssize_t>RECORD_HEADER_BYTES if nbytes > RECORD_HEADER_BYTES and record_type(record) else nbytes
