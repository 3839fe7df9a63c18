# The history's form of an edit of a long string, which has only the bytes that differ (docs/adr/0139). Header only.
#
# The previous record is omitted, and the byte after that flag is 1. In place of the new record, the change has:
#
#   new header | u32 previous length | u32 new length | (u32 offset | u32 length | previous bytes XOR new bytes)…
#
# An edit never shortens a string, and bytes beyond the previous length count as 0. So the same differences lead from
# either value to the other, and those of several edits can be combined in any order.

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from fastkv._core.codes cimport RECORD_HEADER_BYTES
from fastkv._core.cursor cimport Cursor, cursor_init, load_u32, load_u64, read_span, store_u32, store_u64
from fastkv._core.internal_key cimport Key
from fastkv._core.state.changes.history cimport EVENT_HEADER_BYTES, Cause, Event, History


cdef enum:
    EDITS_MIN_VERSION = 11          # older entries are applied as whole writes
    EDIT_FLAG_AT = 13               # in the change's header
    EDIT_HEADER_BYTES = RECORD_HEADER_BYTES + 8
    DIFFERENCE_HEADER_BYTES = 8


cdef inline bint is_edit(const Event* event) noexcept nogil:
    return event.record_len >= EDIT_HEADER_BYTES and event.prev_len and event.key[EDIT_FLAG_AT - EVENT_HEADER_BYTES]


cdef inline uint8_t* add_edit(
    History history, uint64_t revision, Key key, Key prev, Py_ssize_t new_length, Py_ssize_t differences_bytes,
) except NULL:
    """Append an edit of the record `prev`. Return the space for the new header and the differences."""
    cdef uint8_t* at = history.add(
        Cause.CHANGED, revision, key.at, key.nbytes, prev.at, prev.nbytes, EDIT_HEADER_BYTES + differences_bytes, True)
    (at - RECORD_HEADER_BYTES - key.nbytes - EVENT_HEADER_BYTES)[EDIT_FLAG_AT] = 1
    store_u32(at + RECORD_HEADER_BYTES, <uint32_t>(prev.nbytes - RECORD_HEADER_BYTES))
    store_u32(at + RECORD_HEADER_BYTES + 4, <uint32_t>new_length)
    return at


cdef inline void xor_into(uint8_t* target, const uint8_t* source, Py_ssize_t nbytes) noexcept nogil:
    cdef Py_ssize_t at = 0
    while at + 8 <= nbytes:
        store_u64(target + at, load_u64(target + at) ^ load_u64(source + at))
        at += 8
    while at < nbytes:
        target[at] ^= source[at]
        at += 1


cdef inline void add_differences(uint8_t* record, Py_ssize_t nbytes, const Event* edit) noexcept nogil:
    """Combine a record's value with the differences of an edit, as far as the value reaches."""
    cdef const uint8_t* header = NULL
    cdef const uint8_t* difference = NULL
    cdef Py_ssize_t at
    cdef Cursor cursor
    cursor_init(&cursor, edit.record + EDIT_HEADER_BYTES, edit.record_len - EDIT_HEADER_BYTES)
    while read_span(&cursor, DIFFERENCE_HEADER_BYTES, &header) >= 0:
        if read_span(&cursor, load_u32(header + 4), &difference) < 0:
            return
        at = RECORD_HEADER_BYTES + <Py_ssize_t>load_u32(header)
        if at < nbytes:
            xor_into(record + at, difference, min(nbytes - at, <Py_ssize_t>load_u32(header + 4)))


cdef inline bytes edited_record(const uint8_t* header, Key value, Py_ssize_t length, const Event* edit):
    """Return a record whose value is `value`, padded to `length` and combined with the differences of an edit."""
    cdef bytes record = PyBytes_FromStringAndSize(NULL, RECORD_HEADER_BYTES + length)
    cdef uint8_t* at = <uint8_t*>PyBytes_AS_STRING(record)
    cdef Py_ssize_t copied_bytes = min(value.nbytes, length)
    memcpy(at, header, RECORD_HEADER_BYTES)
    memcpy(at + RECORD_HEADER_BYTES, value.at, copied_bytes)
    memset(at + RECORD_HEADER_BYTES + copied_bytes, 0, length - copied_bytes)
    add_differences(at, len(record), edit)
    return record


cdef inline bytes record_after(const Event* edit, Key previous_value):
    """Return the new record of an edit."""
    return edited_record(edit.record, previous_value, load_u32(edit.record + RECORD_HEADER_BYTES + 4), edit)


# To *rewind* an edit is to compute its previous record. Start with `begin_rewind`, and call `add_differences` for each
# later edit of the key. Then call `finish_rewind` with the previous record of the key's next other change, or else with
# its current record.

cdef inline bytes begin_rewind(const Event* edit):
    """Return an unfinished record, which the caller may modify."""
    return edited_record(edit.prev, Key(edit.prev, 0), load_u32(edit.record + RECORD_HEADER_BYTES), edit)


cdef inline void finish_rewind(uint8_t* record, Py_ssize_t nbytes, Key later) noexcept nogil:
    nbytes = min(nbytes, later.nbytes)
    if nbytes > RECORD_HEADER_BYTES:
        xor_into(record + RECORD_HEADER_BYTES, later.at + RECORD_HEADER_BYTES, nbytes - RECORD_HEADER_BYTES)
