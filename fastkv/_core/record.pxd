# The layout of a record, which is the same in memory, on disk and in responses. Header only.
#
#   u64 mod revision | u64 create revision | u56 version | u8 KeyType | u64 lease | value
#
# The value of a collection is private to the server: clients receive only the header of such a record.

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.codes cimport KeyType, RECORD_HEADER_BYTES
from fastkv._core.cursor cimport load_u64, store_u64
from fastkv._core.internal_key cimport Key


cdef enum:
    VERSION_BITS = 56


cdef inline uint64_t record_mod_revision(const uint8_t* record) noexcept nogil:
    return load_u64(record)


cdef inline uint64_t record_create_revision(const uint8_t* record) noexcept nogil:
    return load_u64(record + 8)


cdef inline uint8_t record_type(const uint8_t* record) noexcept nogil:
    return record[23]


cdef inline bint is_collection(uint8_t key_type) noexcept nogil:
    return key_type != KeyType.TYPE_STRING and key_type != KeyType.TYPE_JSON


cdef inline uint64_t record_version(const uint8_t* record) noexcept nogil:
    return load_u64(record + 16) & ((<uint64_t>1 << VERSION_BITS) - 1)


cdef inline uint64_t record_lease(const uint8_t* record) noexcept nogil:
    """Return the lease field: 0, a lease ID, or TTL_FLAG with a deadline."""
    return load_u64(record + 24)


cdef inline Key record_value(const uint8_t* record, Py_ssize_t nbytes) noexcept nogil:
    return Key(record + RECORD_HEADER_BYTES, nbytes - RECORD_HEADER_BYTES)


cdef inline void store_record_header(
    uint8_t* record, uint64_t mod_revision, uint64_t create_revision, uint64_t version, uint8_t key_type,
    uint64_t lease,
) noexcept nogil:
    store_u64(record, mod_revision)
    store_u64(record + 8, create_revision)
    store_u64(record + 16, version | <uint64_t>key_type << VERSION_BITS)
    store_u64(record + 24, lease)


cdef inline Py_ssize_t visible_bytes(const uint8_t* record, Py_ssize_t nbytes) noexcept nogil:
    """Return how many bytes of a record clients receive. `nbytes` may be 0."""
    cdef bint is_private = nbytes > RECORD_HEADER_BYTES and is_collection(record_type(record))
    return <Py_ssize_t>RECORD_HEADER_BYTES if is_private else nbytes
