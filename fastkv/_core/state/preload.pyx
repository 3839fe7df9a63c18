"""Puts saved records into the memtable, so that changing them reads nothing from the store."""

from libc.stdint cimport uint8_t, uint16_t
from libc.string cimport memcpy

from fastkv._core.codes cimport RECORD_HEADER_BYTES
from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, read_span, read_u16
from fastkv._core.state.digest cimport digest_record
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.memory.memtable cimport Record, Slot, record_bytes


def preload(Keyspace keys not None, bytes records not None):
    """Add records in the format of `old_records.pxd`, which must be the current ones. That leaves the state as it is.

    Raises ValueError if the format is invalid.
    """
    cdef Cursor cursor
    cdef uint16_t key_len = 0, nbytes = 0
    cdef const uint8_t* key = NULL
    cdef const uint8_t* content = NULL
    cdef Slot* slot
    cdef Record* record
    cursor_init(&cursor, records, len(records))
    while cursor_left(&cursor):
        if (read_u16(&cursor, &key_len) < 0 or read_u16(&cursor, &nbytes) < 0 or read_span(&cursor, key_len, &key) < 0
                or read_span(&cursor, nbytes, &content) < 0 or not key_len or 0 < nbytes < RECORD_HEADER_BYTES):
            raise ValueError(f"invalid saved record, {cursor_left(&cursor)} bytes before the end of its chunk")
        if keys.active.find_slot(key, key_len) != NULL or keys.find_frozen(key, key_len) != NULL:
            continue
        slot = keys.active.add_slot(key, key_len)
        if not nbytes:
            keys.write_tombstone(slot, keys.revision, 0)
            continue
        record = keys.active.put(slot, nbytes, False, 0)
        memcpy(record_bytes(record), content, nbytes)
        record.digest = digest_record(key, key_len, content, nbytes)
