# Protobuf's wire format, and the messages that several of etcd's services share. Header only.
#
# Reading is bounds-checked and borrows from the input. Writing takes two passes and one allocation: add up the
# `*_bytes` functions, then call the matching `write_*` functions, each of which returns the position after its output.

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport UINT32_MAX, uint32_t, uint64_t, uint8_t
from libc.string cimport memcpy

from fastkv._core.codes cimport RECORD_HEADER_BYTES
from fastkv._core.cursor cimport Cursor, cursor_left, read_span
from fastkv._core.grpc.call cimport Endpoint
from fastkv._core.record cimport (
    is_collection, record_create_revision, record_lease, record_mod_revision, record_type, record_version,
)
from fastkv._core.varint cimport read_varint, varint_bytes, write_varint


cdef enum:
    WIRE_VARINT = 0
    WIRE_FIXED64 = 1
    WIRE_BYTES = 2
    WIRE_START_GROUP = 3
    WIRE_END_GROUP = 4
    WIRE_FIXED32 = 5
    MAX_GROUP_DEPTH = 32


# -- reading -----------------------------------------------------------------------------------------------------------


cdef struct Field:
    uint32_t tag                    # number << 3 | wire type
    uint64_t value                  # of a varint field
    const uint8_t* at               # the contents of a bytes or message field
    Py_ssize_t nbytes


cdef inline bint is_varint(const Field* field, uint32_t number) noexcept nogil:
    return field.tag == number << 3 | WIRE_VARINT


cdef inline bint is_bytes(const Field* field, uint32_t number) noexcept nogil:
    return field.tag == number << 3 | WIRE_BYTES


cdef inline int read_token(Cursor* cursor, Field* out) noexcept nogil:
    """Read a field, or the start or end of a group. Return 0, or -1 if it is invalid."""
    cdef uint64_t tag = 0
    cdef uint32_t wire
    if read_varint(cursor, &tag) < 0 or tag < 8 or tag > UINT32_MAX:
        return -1
    out[0] = Field(<uint32_t>tag, 0, cursor.at, 0)
    wire = out.tag & 7
    if wire == WIRE_VARINT:
        return read_varint(cursor, &out.value)
    if wire == WIRE_BYTES:
        if read_varint(cursor, &out.value) < 0 or out.value > cursor_left(cursor):
            return -1
        out.nbytes = <Py_ssize_t>out.value
    elif wire == WIRE_FIXED64 or wire == WIRE_FIXED32:
        out.nbytes = 8 if wire == WIRE_FIXED64 else 4
    elif wire > WIRE_FIXED32:
        return -1
    return read_span(cursor, out.nbytes, &out.at)


cdef inline int read_field(Cursor* cursor, Field* out) noexcept nogil:
    """Read the next field. Return 1, 0 at the end of the message, or -1 if it is invalid.

    Test the result with `is_varint` and `is_bytes`, and ignore it if none matches: that skips unknown fields.
    """
    cdef uint32_t[MAX_GROUP_DEPTH] groups
    cdef int depth = 0
    if cursor.at == cursor.end:
        return 0
    while read_token(cursor, out) == 0:
        if out.tag & 7 == WIRE_START_GROUP:
            if depth == MAX_GROUP_DEPTH:
                return -1
            groups[depth] = out.tag >> 3
            depth += 1
        elif out.tag & 7 == WIRE_END_GROUP:
            if not depth or groups[depth - 1] != out.tag >> 3:
                return -1
            depth -= 1
        if not depth:
            return 1
    return -1


# -- writing: field numbers must be below 16, so that a tag is one byte ------------------------------------------------


cdef inline bytes new_message(Py_ssize_t nbytes, uint8_t** at):
    """Allocate a message for the caller to fill, starting at `at`."""
    cdef bytes message = PyBytes_FromStringAndSize(NULL, nbytes)
    at[0] = <uint8_t*>PyBytes_AS_STRING(message)
    return message


cdef inline Py_ssize_t varint_field_bytes(uint64_t value) noexcept nogil:
    return 1 + varint_bytes(value) if value else 0


cdef inline uint8_t* write_varint_field(uint8_t* at, uint8_t number, uint64_t value) noexcept nogil:
    """Write an integer, bool or enum field, unless it is 0."""
    if not value:
        return at
    at[0] = number << 3 | WIRE_VARINT
    return write_varint(at + 1, value)


cdef inline Py_ssize_t message_field_bytes(Py_ssize_t nbytes) noexcept nogil:
    """Return the size of a field that contains a message of `nbytes` bytes."""
    return 1 + varint_bytes(nbytes) + nbytes


cdef inline uint8_t* begin_message_field(uint8_t* at, uint8_t number, Py_ssize_t nbytes) noexcept nogil:
    """Write the tag and the length of a field. The caller writes its `nbytes` bytes of contents."""
    at[0] = number << 3 | WIRE_BYTES
    return write_varint(at + 1, nbytes)


cdef inline Py_ssize_t bytes_field_bytes(Py_ssize_t nbytes) noexcept nogil:
    return message_field_bytes(nbytes) if nbytes else 0


cdef inline uint8_t* write_bytes_field(
    uint8_t* at, uint8_t number, const uint8_t* data, Py_ssize_t nbytes,
) noexcept nogil:
    """Write a bytes or string field, unless it is empty."""
    if not nbytes:
        return at
    at = begin_message_field(at, number, nbytes)
    memcpy(at, data, nbytes)
    return at + nbytes


# -- ResponseHeader, which is field 1 of every response ----------------------------------------------------------------


cdef inline Py_ssize_t header_field_bytes(Endpoint endpoint, uint64_t revision) noexcept:
    return 2 + (
        varint_field_bytes(endpoint.cluster_id) + varint_field_bytes(endpoint.member_id) + varint_field_bytes(revision)
        + varint_field_bytes(endpoint.term))


cdef inline uint8_t* write_header_field(uint8_t* at, Endpoint endpoint, uint64_t revision) noexcept:
    cdef uint8_t* end = write_varint_field(at + 2, 1, endpoint.cluster_id)
    end = write_varint_field(end, 2, endpoint.member_id)
    end = write_varint_field(end, 3, revision)
    end = write_varint_field(end, 4, endpoint.term)
    begin_message_field(at, 1, end - at - 2)        # at most 44 bytes, so the length takes one
    return end


# -- KeyValue ----------------------------------------------------------------------------------------------------------


cdef struct KeyValue:
    const uint8_t* key              # a user key
    Py_ssize_t key_bytes
    const uint8_t* value
    Py_ssize_t value_bytes          # set it to 0 for `keys_only`
    uint64_t create_revision
    uint64_t mod_revision
    uint64_t version
    uint64_t lease


cdef inline KeyValue key_value_of_parts(
    const uint8_t* key, Py_ssize_t key_bytes, const uint8_t* header, const uint8_t* value, Py_ssize_t value_bytes,
) noexcept nogil:
    """Describe a key for etcd's clients, which see neither a key's own TTL nor a value that is not a string."""
    cdef uint64_t lease = record_lease(header)
    return KeyValue(
        key, key_bytes, value, 0 if is_collection(record_type(header)) else value_bytes,
        record_create_revision(header),
        record_mod_revision(header), record_version(header), 0 if lease >> 63 else lease)


cdef inline KeyValue key_value_of(
    const uint8_t* key, Py_ssize_t key_bytes, const uint8_t* record, Py_ssize_t record_bytes,
) noexcept nogil:
    """Like `key_value_of_parts`, for a whole record."""
    return key_value_of_parts(key, key_bytes, record, record + RECORD_HEADER_BYTES, record_bytes - RECORD_HEADER_BYTES)


cdef inline Py_ssize_t key_value_bytes(const KeyValue* kv) noexcept nogil:
    return (
        bytes_field_bytes(kv.key_bytes) + varint_field_bytes(kv.create_revision) + varint_field_bytes(kv.mod_revision)
        + varint_field_bytes(kv.version) + bytes_field_bytes(kv.value_bytes) + varint_field_bytes(kv.lease))


cdef inline Py_ssize_t key_value_field_bytes(const KeyValue* kv) noexcept nogil:
    return message_field_bytes(key_value_bytes(kv))


cdef inline uint8_t* write_key_value_field(uint8_t* at, uint8_t number, const KeyValue* kv) noexcept nogil:
    at = begin_message_field(at, number, key_value_bytes(kv))
    at = write_bytes_field(at, 1, kv.key, kv.key_bytes)
    at = write_varint_field(at, 2, kv.create_revision)
    at = write_varint_field(at, 3, kv.mod_revision)
    at = write_varint_field(at, 4, kv.version)
    at = write_bytes_field(at, 5, kv.value, kv.value_bytes)
    return write_varint_field(at, 6, kv.lease)
