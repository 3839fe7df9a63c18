# The history's records, including those that only keyspace notifications read. `History.next` skips these.
#
# The second byte of a record is its notification: a `KeyEvent`, SILENT, or 0 for the event that its cause implies.
# A request with several events has SILENT changes, followed by one NOTIFICATION_ONLY record for each event.

from libc.stdint cimport uint8_t

from fastkv._core.cursor cimport load_u16, load_u32, load_u64
from fastkv._core.state.changes.history cimport EVENT_HEADER_BYTES, Event, History, HistoryPosition


cdef enum:
    NOTIFICATION_ONLY = 0           # in place of a Cause
    SILENT = 255


cdef inline bint next_record(History history, HistoryPosition* position, Event* out) noexcept nogil:
    """Read the record at `position` and advance it. Return False at the end."""
    cdef const uint8_t* at
    cdef Py_ssize_t index
    if position.number < history.first_number:
        position.number, position.at = history.first_number, 0
    while True:
        index = position.number - history.first_number
        if index >= history.count:
            return False
        if position.at < history.blocks[index].length:
            break
        if index == history.count - 1:
            return False
        position.number, position.at = position.number + 1, 0
    at = history.blocks[index].data + position.at
    out.cause = at[0]
    out.key_len = load_u16(at + 2)
    out.record_len = load_u32(at + 4)
    out.prev_len = load_u32(at + 8)
    out.prev_omitted = load_u32(at + 12)
    out.revision = load_u64(at + 16)
    out.key = at + EVENT_HEADER_BYTES
    out.prev = out.key + out.key_len
    out.record = out.prev + out.prev_len
    position.at += EVENT_HEADER_BYTES + out.key_len + <Py_ssize_t>out.prev_len + <Py_ssize_t>out.record_len
    return True


cdef inline uint8_t* notification_of(const Event* event) noexcept nogil:
    """Return the address of a record's notification."""
    return <uint8_t*>event.key - EVENT_HEADER_BYTES + 1
