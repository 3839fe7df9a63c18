# Conversion between cluster time and Unix time. See unix_time.pyx.

from libc.stdint cimport int64_t, uint8_t, uint64_t

from fastkv._core.cursor cimport store_u64
from fastkv._core.lease_field cimport TTL_FLAG
from fastkv._core.record cimport record_lease


cdef enum:
    ITEM_HEADER_BYTES = 8               # before the record of an item; see `encode_item`


cdef inline int64_t shift_time(int64_t time_ms, int64_t offset_ms) noexcept nogil:
    """Add an offset to a time. Pass it to get Unix time, and its negative to get cluster time."""
    cdef int64_t distant_ms = <int64_t>1 << 45      # the year 3084
    if not 0 < time_ms < distant_ms:
        return time_ms
    return min(max(time_ms + offset_ms, 1), distant_ms - 1)


cdef inline bint needs_shift(const uint8_t* record, int64_t offset_ms) noexcept nogil:
    return offset_ms and record_lease(record) & TTL_FLAG


cdef inline void shift_record(uint8_t* record, int64_t offset_ms) noexcept nogil:
    """Convert the deadline in a copy of a record, if it has one."""
    if needs_shift(record, offset_ms):
        store_u64(record + 24, TTL_FLAG | <uint64_t>shift_time(record_lease(record) & ~TTL_FLAG, offset_ms))


# Return a copy of a record with its deadline converted.
cdef bytes copy_shifted(const uint8_t* record, Py_ssize_t nbytes, int64_t offset_ms)
