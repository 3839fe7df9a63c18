"""Converts deadlines between cluster time, in which they are stored, and Unix time, in which clients see them.

Unix time is cluster time plus a replicated offset, which is 0 unless the leader has had to correct it (docs/adr/0116).
A time of 0 or less means none or the past, and stays as it is. So does a time from the year 3084 on: no clock is that
wrong, and `fastkv import --follow` keeps the deadlines of its source there.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize

from fastkv._core.codes cimport RECORD_HEADER_BYTES
from fastkv._core.cursor cimport load_u16, load_u32
from fastkv._core.invariant cimport invariant

cdef enum:
    EVENT_HEADER_BYTES = 24             # see `encode_event`


cdef bytes copy_shifted(const uint8_t* record, Py_ssize_t nbytes, int64_t offset_ms):
    cdef bytes copy = PyBytes_FromStringAndSize(<const char*>record, nbytes)
    shift_record(<uint8_t*>PyBytes_AS_STRING(copy), offset_ms)
    return copy


def shift(int64_t time_ms, int64_t offset_ms):
    """Add an offset to a time. Pass it to get Unix time, and its negative to get cluster time."""
    return shift_time(time_ms, offset_ms)


def shift_items(bytes items not None, int64_t offset_ms):
    """Return the items of a scan's page with their deadlines converted."""
    if not offset_ms:
        return items
    cdef bytearray copy = bytearray(items)
    cdef uint8_t* item = copy
    cdef uint8_t* end = item + len(copy)
    while item < end:
        invariant(end - item >= <int>ITEM_HEADER_BYTES + <int>RECORD_HEADER_BYTES, "a page has whole items")
        shift_record(item + ITEM_HEADER_BYTES, offset_ms)
        item += <Py_ssize_t>ITEM_HEADER_BYTES + <Py_ssize_t>RECORD_HEADER_BYTES + load_u16(item) + load_u32(item + 4)
    return bytes(copy)


def shift_events(bytes events not None, int64_t offset_ms):
    """Return the events of a watch with their deadlines converted."""
    if not offset_ms:
        return events
    cdef bytearray copy = bytearray(events)
    cdef uint8_t* event = copy
    cdef uint8_t* end = event + len(copy)
    cdef uint8_t* previous
    cdef uint8_t* record
    while event < end:
        invariant(end - event >= EVENT_HEADER_BYTES, "a notification has whole events")
        previous = event + EVENT_HEADER_BYTES + load_u16(event + 2)
        record = previous + load_u32(event + 8)
        event = record + load_u32(event + 4)
        invariant(event <= end, "a notification has whole events")
        if previous < record:
            shift_record(previous, offset_ms)
        if record < event:
            shift_record(record, offset_ms)
    return bytes(copy)
