"""A consistent view of a table, for scans that run while writes continue."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport RECORD_HEADER_BYTES
from fastkv._core.internal_key cimport Key, to_user
from fastkv._core.record cimport visible_bytes
from fastkv._core.state.memtable cimport (
    Memtable, TreePosition, Record, Slot, compare_keys, record_bytes, slot_key, step_back, step_forward, visible,
)


cdef class TableView:
    """A consistent state, unaffected by later writes, rotations and flushes.

    The view holds the memtables and the store view from when it was opened, and ignores records newer than `revision`.
    A memtable that has since been flushed stays referenced, because the store view does not include its data.
    `on_close(revision)` is called when the view is closed. All keys are internal keys, except in encoded items.
    """

    cdef Memtable newer
    cdef Memtable older
    cdef object store_view
    cdef object on_close
    cdef public uint64_t revision
    cdef readonly bint is_open

    def __init__(self, Memtable newer not None, Memtable older, store_view, uint64_t revision, on_close):
        self.newer = newer
        self.older = older
        self.store_view = store_view
        self.revision = revision
        self.on_close = on_close
        self.is_open = True

    def close(self):
        """Release the memtables and the store view. Closing twice is harmless."""
        if self.is_open:
            self.is_open = False
            self.newer = self.older = None
            self.on_close(self.revision)
            self.store_view.close()

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.close()

    def scan(
        self, bytes start not None, bytes end not None, Py_ssize_t limit, Py_ssize_t limit_bytes,
        bint reverse=False, bint keys_only=False, revision=None,
    ):
        """Read one page of [start, end), in order or in reverse. An empty `end` means unbounded.

        `revision` selects a revision that this view had before it was renewed. The page ends after `limit` items, or
        with the item that reaches `limit_bytes`.

        Returns (items, count, last key, whether there are more). Items are encoded as in a SCAN response:
        `u16 key length | u16 0 | u32 value length | record header | key | value`.
        """
        cdef WriteBuffer out = WriteBuffer()
        cdef Merge merge = Merge(self, self.revision if revision is None else revision, start, end, reverse)
        cdef Py_ssize_t count = 0
        cdef bytes last = b""
        while merge.advance():
            if count == limit or out.length >= limit_bytes > 0:
                return out.take(), count, last, True
            encode_item(out, merge.key, merge.record, keys_only)
            last = merge.key
            count += 1
        return out.take(), count, last, False

    def records(self, bytes start not None, bytes end not None, Py_ssize_t limit, Py_ssize_t limit_bytes):
        """Return the keys of [start, end) in order, each followed by its record.

        Returns None if there are more than `limit` keys, or several keys whose records exceed `limit_bytes`. The list
        is flat because the garbage collector would have to track each of many tuples.
        """
        cdef Merge merge = Merge(self, self.revision, start, end, False)
        cdef Py_ssize_t nbytes = 0
        cdef list found = []
        while merge.advance():
            nbytes += len(merge.record)
            if len(found) == 2 * limit or (found and nbytes > limit_bytes):
                return None
            found.append(merge.key)
            found.append(merge.record)
        return found

    def range(self, bytes start not None, bytes end not None, bint reverse):
        """Yield (key, record) like `StoreView.range`. The table must not change between two items."""
        cdef Merge merge = Merge(self, self.revision, start, end, reverse)
        while merge.advance():
            yield merge.key, merge.record

    def items(self):
        """Iterate over all (key, record) pairs in order."""
        return iter(list(self.range(b"", b"", False)))


def decode_items(bytes page not None):
    """Yield (user key, record) from the items that `TableView.scan` returns."""
    cdef Py_ssize_t at = 0, key_len, value_len
    while at < len(page):
        key_len = int.from_bytes(page[at:at + 2], "little")
        value_len = int.from_bytes(page[at + 4:at + 8], "little")
        header = page[at + 8:at + 8 + RECORD_HEADER_BYTES]
        at += 8 + RECORD_HEADER_BYTES
        yield page[at:at + key_len], header + page[at + key_len:at + key_len + value_len]
        at += key_len + value_len


cdef bint precedes(bytes a, bytes b, bint reverse):
    return a > b if reverse else a < b


cdef int encode_item(WriteBuffer out, bytes key, bytes record, bint keys_only) except -1:
    cdef const uint8_t* at = <const uint8_t*>PyBytes_AS_STRING(record)
    cdef Py_ssize_t value_len = 0 if keys_only else visible_bytes(at, PyBytes_GET_SIZE(record)) - RECORD_HEADER_BYTES
    cdef Key user_key = to_user(<const uint8_t*>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
    out.put_u16(<uint16_t>user_key.nbytes)
    out.put_u16(0)
    out.put_u32(<uint32_t>value_len)
    out.put(at, RECORD_HEADER_BYTES)
    out.put(user_key.at, user_key.nbytes)
    out.put(at + RECORD_HEADER_BYTES, value_len)
    return 0


cdef class Merge:
    """A merging iterator over the live keys of a range. `advance` sets `key` and `record`."""

    cdef Overlay newer
    cdef Overlay older
    cdef object stored
    cdef object below               # the store's next (key, record)
    cdef bint reverse
    cdef bytes key
    cdef bytes record

    def __init__(self, TableView view, uint64_t revision, bytes start, bytes end, bint reverse):
        self.newer = Overlay(view.newer, revision, start, end, reverse)
        self.older = Overlay(view.older, revision, start, end, reverse)
        self.stored = iter(view.store_view.range(start, end, reverse))
        self.below = next(self.stored, None)
        self.reverse = reverse

    cdef bint advance(self) except -1:
        """Move to the next key. Return False at the end."""
        cdef object key, record
        while True:
            key = self.newer.key
            if self.older.key is not None and (key is None or precedes(self.older.key, key, self.reverse)):
                key = self.older.key
            if self.below is not None and (key is None or precedes(self.below[0], key, self.reverse)):
                key = self.below[0]
            if key is None:
                return False
            record = None
            if self.below is not None and self.below[0] == key:
                record = self.below[1]
                self.below = next(self.stored, None)
            if self.older.key == key:
                record = self.older.record
                self.older.advance()
            if self.newer.key == key:
                record = self.newer.record
                self.newer.advance()
            if record is not None:      # skip tombstones
                self.key, self.record = key, record
                return True


cdef class Overlay:
    """An iterator over one memtable at a revision. `key` is None at the end, and `record` is None for a tombstone."""

    cdef Memtable table
    cdef uint64_t revision
    cdef TreePosition position
    cdef bytes bound
    cdef bint reverse
    cdef object key
    cdef object record

    def __init__(self, Memtable table, uint64_t revision, bytes start, bytes end, bint reverse):
        self.table = table
        self.revision = revision
        self.reverse = reverse
        self.bound = start if reverse else end
        self.key = self.record = None
        if table is None:
            self.position.leaf = NULL
        elif not reverse:
            self.position = table.seek(<const uint8_t*>PyBytes_AS_STRING(start), PyBytes_GET_SIZE(start))
        elif end:
            self.position = table.seek_before(<const uint8_t*>PyBytes_AS_STRING(end), PyBytes_GET_SIZE(end))
        else:
            self.position = table.last()
        self.load_visible()

    cdef int advance(self) except -1:
        self.step()
        return self.load_visible()

    cdef int step(self) except -1:
        if self.reverse:
            step_back(&self.position)
        else:
            step_forward(&self.position)
        return 0

    cdef int load_visible(self) except -1:
        """Move to the first key from here that is visible at the revision, and load it."""
        cdef Slot* slot
        cdef Record* record
        self.key = self.record = None
        while self.position.leaf != NULL:
            slot = self.position.leaf.slots[self.position.at]
            if self.beyond(slot):
                return 0
            record = visible(slot, self.revision)
            if record != NULL:
                self.key = PyBytes_FromStringAndSize(<const char*>slot_key(slot), slot.key_len)
                if not record.deleted:
                    self.record = PyBytes_FromStringAndSize(<const char*>record_bytes(record), record.nbytes)
                return 0
            self.step()
        return 0

    cdef bint beyond(self, Slot* slot):
        cdef int order
        if not self.bound:
            return False
        order = compare_keys(
            slot_key(slot), slot.key_len,
            <const uint8_t*>PyBytes_AS_STRING(self.bound), PyBytes_GET_SIZE(self.bound))
        return order < 0 if self.reverse else order >= 0
