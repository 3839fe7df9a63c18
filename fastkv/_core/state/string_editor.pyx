"""Applies small changes to long strings, at a cost that does not depend on their length (docs/adr/0139).

An ordinary write copies the value into the memtable, copies both versions into the history, and digests it. An edit
avoids all three:

* It changes the record in the active memtable. Only the first edit after a checkpoint or a new view copies the record.
* The history gets the bytes that differ (`changes/edits.pxd`).
* The record keeps its outdated digest, which the state hash still contains, until that hash is needed.
"""

cimport cython
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport RECORD_HEADER_BYTES
from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, store_u32
from fastkv._core.internal_key cimport Key
from fastkv._core.record cimport (
    record_create_revision, record_lease, record_type, record_version, store_record_header,
)
from fastkv._core.state.changes.edits cimport (
    DIFFERENCE_HEADER_BYTES, EDITS_MIN_VERSION, EDIT_HEADER_BYTES, add_edit, xor_into,
)
from fastkv._core.state.digest cimport digest_record
from fastkv._core.state.keyspace cimport KeyState, Keyspace
from fastkv._core.state.memory.memtable cimport Record, Slot, record_bytes, slot_key
from fastkv._core.state.patch cimport Segment, add_segment, read_segment

cdef enum:
    GROWTH_SHARE = 4                    # a string that outgrows its record gets this fraction of its length to spare
    MAX_UNDIGESTED_BYTES = 256 << 20    # they are digested without a pause


cdef struct Extent:
    Py_ssize_t length                   # of the new value
    Py_ssize_t differences_bytes


cdef bint measure(Key patch, Py_ssize_t old_length, Extent* out) noexcept:
    """Return whether a patch is valid, leaves all that it copies in its place, and does not shorten the value."""
    cdef Segment segment
    cdef Cursor cursor
    cursor_init(&cursor, patch.at, patch.nbytes)
    out[0] = Extent(0, 0)
    while cursor_left(&cursor):
        if not read_segment(&cursor, old_length, &segment):
            return False
        if segment.literal_len:
            out.differences_bytes += DIFFERENCE_HEADER_BYTES + segment.literal_len
        out.length += segment.literal_len
        if segment.copy_len and segment.copy_at != out.length:
            return False
        out.length += segment.copy_len
    return out.length >= old_length


cdef void overwrite(uint8_t* value, Py_ssize_t length, Key patch, uint8_t* differences) noexcept:
    """Write the literals of a measured patch into a value, and note how they differ from what they replace."""
    cdef Py_ssize_t offset = 0
    cdef Segment segment
    cdef Cursor cursor
    cursor_init(&cursor, patch.at, patch.nbytes)
    while read_segment(&cursor, length, &segment):
        if segment.literal_len:
            store_u32(differences, <uint32_t>offset)
            store_u32(differences + 4, <uint32_t>segment.literal_len)
            differences += DIFFERENCE_HEADER_BYTES
            memcpy(differences, value + offset, segment.literal_len)
            xor_into(differences, segment.literal, segment.literal_len)
            differences += segment.literal_len
            memcpy(value + offset, segment.literal, segment.literal_len)
        offset += segment.literal_len + segment.copy_len


cdef Record* make_editable(Keyspace keys, Key key, KeyState* old, Py_ssize_t nbytes) except NULL:
    """Return the key's record in the active memtable, padded to `nbytes`, and not shared with a view."""
    keys.require_slot(key, old)
    cdef Record* record = old.slot.newest
    cdef bint needs_room = nbytes > old.nbytes and (record == NULL or record.capacity < nbytes)
    record = keys.active.put(old.slot, nbytes + nbytes // GROWTH_SHARE * needs_room, False, keys.newest_view)
    record.nbytes = <uint32_t>nbytes
    if record_bytes(record) != old.record:
        memcpy(record_bytes(record), old.record, old.nbytes)
        record.digest = old.digest
        keys.work += old.nbytes
    memset(record_bytes(record) + old.nbytes, 0, nbytes - old.nbytes)
    return record


cdef void update_digest(Keyspace keys, Slot* slot) noexcept:
    cdef Record* record = slot.newest
    if not record.deleted:
        keys.data_hash -= record.digest
        record.digest = digest_record(slot_key(slot), slot.key_len, record_bytes(record), record.nbytes)
        keys.data_hash += record.digest
        keys.work += record.nbytes


@cython.final
cdef class StringEditor:
    """The editor of one active memtable. Update the digests before that is frozen."""

    def __cinit__(self):
        self.undigested = set()

    cdef bint try_edit(self, Keyspace keys, Key key, Key patch, KeyState* old, uint64_t lease) except -1:
        cdef Extent extent
        if old.nbytes < RECORD_HEADER_BYTES + LONG_STRING_BYTES or record_type(old.record):
            return False
        if keys.limits.version < EDITS_MIN_VERSION or not measure(patch, old.nbytes - RECORD_HEADER_BYTES, &extent):
            return False
        cdef uint64_t old_lease = record_lease(old.record)
        cdef uint8_t* change = add_edit(
            keys.history, keys.revision + 1, key, Key(old.record, old.nbytes), extent.length, extent.differences_bytes)
        store_record_header(
            change, keys.revision + 1, record_create_revision(old.record), record_version(old.record) + 1, 0, lease)
        keys.usage.add(key.at, key.nbytes, old.record, old.nbytes, -1)
        cdef Record* record = make_editable(keys, key, old, RECORD_HEADER_BYTES + extent.length)
        memcpy(record_bytes(record), change, RECORD_HEADER_BYTES)
        overwrite(record_bytes(record) + RECORD_HEADER_BYTES, extent.length, patch, change + EDIT_HEADER_BYTES)
        keys.usage.add(key.at, key.nbytes, record_bytes(record), record.nbytes, 1)
        keys.move_lease(key, old_lease, lease)
        if keys.written_keys is not None:
            keys.written_keys.add(key)
        if <size_t>old.slot in self.undigested:
            self.undigested_bytes += record.nbytes - old.nbytes
        elif self.undigested_bytes < MAX_UNDIGESTED_BYTES:
            self.undigested.add(<size_t>old.slot)
            self.undigested_bytes += record.nbytes
        else:
            update_digest(keys, old.slot)
        return True

    cdef bint try_append(self, Keyspace keys, Key key, Key data, KeyState* old, uint64_t lease) except -1:
        if old.nbytes < RECORD_HEADER_BYTES + max(<Py_ssize_t>LONG_STRING_BYTES, data.nbytes):
            return False
        cdef WriteBuffer patch = WriteBuffer()
        add_segment(patch, 0, 0, old.nbytes - RECORD_HEADER_BYTES)
        memcpy(add_segment(patch, data.nbytes, 0, 0), data.at, data.nbytes)
        keys.work += data.nbytes
        return self.try_edit(keys, key, Key(patch.data, patch.length), old, lease)

    cdef int update_digests(self, Keyspace keys) except -1:
        cdef size_t address
        for address in self.undigested:
            update_digest(keys, <Slot*>address)
        self.undigested.clear()
        self.undigested_bytes = 0
        return 0
