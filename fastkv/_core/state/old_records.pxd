# The records that a memtable's keys had before their first change, for `kv/replay_cache.py`. They follow each other:
#
#   u16 key bytes | u16 record bytes, or 0 if the key did not exist | internal key | record

from libc.stdint cimport uint8_t, uint16_t
from libc.string cimport memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport store_u16
from fastkv._core.internal_key cimport Key

cdef enum:
    MAX_OLD_RECORD_BYTES = 4096     # a copy of a larger record would be no cheaper to read than its own pages
    MAX_OLD_RECORDS_BYTES = 4 << 20     # they are loaded without a pause


# Add a key's record, which may be NULL, unless that exceeds a limit.
cdef inline int add_old_record(WriteBuffer out, Key key, const uint8_t* record, Py_ssize_t nbytes) except -1:
    if nbytes > MAX_OLD_RECORD_BYTES or out.length >= MAX_OLD_RECORDS_BYTES:
        return 0
    cdef uint8_t* at = out.extend(4 + key.nbytes)
    store_u16(at, <uint16_t>key.nbytes)
    store_u16(at + 2, <uint16_t>nbytes)
    memcpy(at + 4, key.at, key.nbytes)
    return out.put(record, nbytes)
