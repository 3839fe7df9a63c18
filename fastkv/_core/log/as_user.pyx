"""ENTRY_AS_USER: a command that grants or names a lease, together with the user who sent it.

    u64 user id | u32 length of the ranges | ranges | u8 kind of the command | command

Each range is `u16 start length | u16 end length | start | end`, and an empty end is unbounded. The ranges are the
internal keys that the user may write; `node/requests/auth_guard.py` ensures that they are still valid at the entry's
place in the log. Without ranges, those in the auth document at that place apply.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint16_t, uint64_t

from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, read_span, read_u16, read_u32, read_u64
from fastkv._core.internal_key cimport KEY_BUFFER_BYTES, compare_keys
from fastkv._core.operations cimport operation_by_kind

from hashlib import sha256


cdef struct Range:
    const uint8_t* start
    const uint8_t* end
    uint16_t start_len
    uint16_t end_len


cdef inline int read_range(Cursor* cursor, Range* out) noexcept nogil:
    if read_u16(cursor, &out.start_len) < 0 or read_u16(cursor, &out.end_len) < 0:
        return -1
    if read_span(cursor, out.start_len, &out.start) < 0:
        return -1
    return read_span(cursor, out.end_len, &out.end)


cdef Py_ssize_t parse_user(const uint8_t* body, size_t nbytes, User* out) noexcept nogil:
    cdef Cursor cursor, ranges
    cdef Range each
    cursor_init(&cursor, body, nbytes)
    if read_u64(&cursor, &out.user_id) < 0 or not out.user_id or read_u32(&cursor, &out.ranges_bytes) < 0:
        return -1
    if read_span(&cursor, out.ranges_bytes, &out.ranges) < 0:
        return -1
    cursor_init(&ranges, out.ranges, out.ranges_bytes)
    while cursor_left(&ranges):
        if read_range(&ranges, &each) < 0:
            return -1
    return nbytes - cursor_left(&cursor)


cdef int unwrap(const uint8_t** body, Py_ssize_t* nbytes, User* user) noexcept nogil:
    cdef Py_ssize_t user_bytes = parse_user(body[0], nbytes[0], user)
    cdef uint8_t kind
    if not 0 <= user_bytes < nbytes[0]:
        return -1
    kind = body[0][user_bytes]
    if operation_by_kind(kind) == NULL:
        return -1
    body[0] += user_bytes + 1
    nbytes[0] -= user_bytes + 1
    return kind


cdef bint may_write(const User* user, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
    cdef Cursor cursor
    cdef Range each
    cursor_init(&cursor, user.ranges, user.ranges_bytes)
    while read_range(&cursor, &each) >= 0:
        if compare_keys(key, key_len, each.start, each.start_len) >= 0 and (
                not each.end_len or compare_keys(key, key_len, each.end, each.end_len) < 0):
            return True
    return False


cdef bint may_write_everything(const User* user) noexcept nogil:
    cdef Cursor cursor
    cdef Range first
    cursor_init(&cursor, user.ranges, user.ranges_bytes)
    return read_range(&cursor, &first) >= 0 and not first.start_len and not first.end_len


def user_id_of(str name not None):
    """Return the nonzero id that identifies a user in the log and the store."""
    return int.from_bytes(sha256(name.encode()).digest()[:8], "little") or 1


def encode_user(uint64_t user_id, writes):
    """Encode a user and the sorted internal (start, end) ranges that the user may write."""
    cdef bytes start, end, ranges = b""
    for start, end in writes:
        start, end = start[:KEY_BUFFER_BYTES], end[:KEY_BUFFER_BYTES]     # longer bounds select the same keys
        ranges += len(start).to_bytes(2, "little") + len(end).to_bytes(2, "little") + start + end
    return user_id.to_bytes(8, "little") + len(ranges).to_bytes(4, "little") + ranges


def command_of(bytes body not None):
    """Return the kind and the body of the command in an ENTRY_AS_USER. Raise ValueError if the entry is invalid."""
    cdef const uint8_t* at = <const uint8_t*>PyBytes_AS_STRING(body)
    cdef Py_ssize_t nbytes = PyBytes_GET_SIZE(body)
    cdef User user
    cdef int kind = unwrap(&at, &nbytes, &user)
    if kind < 0:
        raise ValueError(f"invalid ENTRY_AS_USER of {len(body)} bytes")
    return kind, (<const char*>at)[:nbytes]
