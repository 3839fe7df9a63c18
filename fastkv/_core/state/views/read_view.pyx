"""A consistent view of a table, for scans that run while writes continue."""

from bisect import bisect_left, bisect_right
from functools import partial

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.pyport cimport PY_SSIZE_T_MAX
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport MAX_SHORT_KEY_BYTES, RECORD_HEADER_BYTES
from fastkv._core.cursor cimport load_u64
from fastkv._core.internal_key cimport Key, compare_keys, key_bytes, to_user
from fastkv._core.record cimport visible_bytes
from fastkv._core.state.memory.memtable cimport (
    Memtable, Record, Slot, record_bytes, slot_key, step_back, step_forward, visible,
)
from fastkv._core.state.store.store_lookup cimport VERIFIED_BYTES

cdef enum:
    MIN_GAP_KEYS = 32               # skipping a gap costs as much as reading this many deleted keys
    LINK_KEYS = 8                   # following a link of the store's trie costs as much as reading this many keys


cdef class Gaps:
    """Ranges that contain only deleted keys.

    A deleted key stays in a memtable until the next checkpoint, so nodes differ in how many they have, and no limit on
    a transaction can count them. Instead, all ranges of a transaction share the gaps, and pass each of them only once.
    """

    def __cinit__(self):
        self.bounds = []

    cdef tuple add(self, bytes start, bytes end):
        cdef Py_ssize_t low = bisect_left(self.bounds, start), high = bisect_right(self.bounds, end)
        if low % 2:
            low -= 1
            start = self.bounds[low]
        if high % 2:
            end = self.bounds[high]
            high += 1
        self.bounds[low:high] = start, end
        return start, end

    cdef int exclude(self, bytes key) except -1:
        cdef Py_ssize_t at = bisect_right(self.bounds, key)
        if at % 2:
            self.bounds[at:at] = key, key + b"\0"
        return 0


cdef class TableView:
    """A consistent state, unaffected by later writes, rotations and flushes.

    The view holds the memtables and the store view from when it was opened, and ignores records newer than `revision`.
    A memtable that has since been flushed stays referenced, because the store view does not include its data.
    `on_close(revision)` is called when the view is closed. All keys are internal keys, except in encoded items.
    """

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
            if not self.is_borrowed:
                self.store_view.close()

    cdef Record* find_in_memory(self, const uint8_t* key, Py_ssize_t key_len) noexcept:
        cdef Slot* slot = self.newer.find_slot(key, key_len)
        cdef Record* found = NULL if slot == NULL else visible(slot, self.revision)
        if found == NULL and self.older is not None:
            slot = self.older.find_slot(key, key_len)
            found = NULL if slot == NULL else visible(slot, self.revision)
        return found

    cdef bint confirm_stored(
        self, const uint8_t* key, Py_ssize_t key_len, uint64_t revision, const uint8_t** record, Py_ssize_t* nbytes,
    ) except -1:
        cdef bytes wanted
        if record[0] != NULL and load_u64(record[0]) <= revision:
            return True
        wanted = (<const char*>key)[:key_len]
        for _, self.borrowed in self.store_view.range(wanted, wanted + b"\0", False):
            record[0], nbytes[0] = <bytes>self.borrowed, len(<bytes>self.borrowed)
            return True
        return False

    @property
    def nbytes(self):
        """The size of the memtables that the view keeps alive."""
        return sum([memtable.nbytes for memtable in (self.newer, self.older) if memtable is not None])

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
        with the item that reaches `limit_bytes`. 0 means no limit on bytes.

        Returns (items, count, last key, whether there are more). Items are encoded as in a SCAN response:
        `u16 key length | u16 0 | u32 value length | record header | key | value`.
        """
        cdef WriteBuffer out = WriteBuffer()
        cdef Merge merge = Merge(
            self, self.revision if revision is None else revision, start, end, reverse, needed_bytes(keys_only))
        cdef Py_ssize_t count = 0
        cdef bytes last = b""
        while merge.advance():
            if count == limit or out.length >= limit_bytes > 0:
                return out.take(), count, last, True
            encode_item(out, merge.key, merge.record, keys_only)
            last = merge.key
            count += 1
        return out.take(), count, last, False

    def range(self, bytes start not None, bytes end not None, bint reverse, bint headers_only=False):
        """Yield (key, record) like `StoreView.range`. The table must not change between two items."""
        cdef Merge merge = Merge(self, self.revision, start, end, reverse, needed_bytes(headers_only))
        while merge.advance():
            yield merge.key, key_bytes(Key(merge.record.at, RECORD_HEADER_BYTES) if headers_only else merge.record)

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


cdef inline Py_ssize_t needed_bytes(bint headers_only) noexcept:
    return RECORD_HEADER_BYTES if headers_only else PY_SSIZE_T_MAX


cdef bint precedes(bytes a, bytes b, bint reverse):
    return a > b if reverse else a < b


cdef int encode_item(WriteBuffer out, bytes key, Key record, bint keys_only) except -1:
    cdef Py_ssize_t value_len = 0 if keys_only else visible_bytes(record.at, record.nbytes) - RECORD_HEADER_BYTES
    cdef Key user_key = to_user(<const uint8_t*>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
    out.put_u16(<uint16_t>user_key.nbytes)
    out.put_u16(0)
    out.put_u32(<uint32_t>value_len)
    out.put(record.at, RECORD_HEADER_BYTES)
    out.put(user_key.at, user_key.nbytes)
    out.put(record.at + RECORD_HEADER_BYTES, value_len)
    return 0


cdef class Merge:
    """A merging iterator over the live keys of a range. `advance` sets `key` and `record`."""

    def __init__(
        self, TableView view, uint64_t revision, bytes start, bytes end, bint reverse, Py_ssize_t needed_bytes,
    ):
        self.view, self.revision, self.start, self.end, self.reverse = view, revision, start, end, reverse
        self.needed_bytes = needed_bytes
        self.seek()

    cdef int seek(self) except -1:
        """Move before the first key of the range."""
        cdef TableView view = self.view
        read = view.store_view.range if view.store_lookup is None else view.store_view.range_small
        # The view of a past revision lies above that of the current one.
        if self.needed_bytes <= RECORD_HEADER_BYTES and isinstance(view.store_view, TableView):
            read = partial(read, headers_only=True)
        self.newer = Overlay(view.newer, self.revision, self.start, self.end, self.reverse)
        self.older = Overlay(view.older, self.revision, self.start, self.end, self.reverse)
        self.stored = iter(read(self.start, self.end, self.reverse))
        self.below = next(self.stored, None)
        return 0

    cdef bint advance(self) except -1:
        cdef Py_ssize_t deleted = 0
        cdef bytes first = None
        while self.step():
            if self.record.at != NULL:
                return True
            first, deleted = first or self.key, deleted + 1
            if deleted % MIN_GAP_KEYS == 0 and self.view.gaps is not None and not self.skip_gap(first):
                break
        return False

    cdef bint step(self) except -1:
        """Move to the next key of any layer. Its record is NULL if it is deleted. Return False at the end."""
        cdef Record* found = NULL
        key = self.newer.key
        if self.older.key is not None and (key is None or precedes(self.older.key, key, self.reverse)):
            key = self.older.key
        if self.below is not None and (key is None or precedes(self.below[0], key, self.reverse)):
            key = self.below[0]
        if key is None:
            return False
        self.key = key
        self.view.examined_keys += 1 + len(key) // (MAX_SHORT_KEY_BYTES + 1) * LINK_KEYS
        if self.older.key == key:
            found = self.older.record
            self.older.advance()
        if self.newer.key == key:
            found = self.newer.record
            self.newer.advance()
        if found == NULL:
            self.load_stored()
        else:
            self.record = Key(NULL, 0) if found.deleted else Key(record_bytes(found), found.nbytes)
        if self.below is not None and self.below[0] == key:
            self.below = next(self.stored, None)
        return True

    cdef int load_stored(self) except -1:
        cdef bytes record = self.below[1]
        if record or self.view.store_lookup is None:
            self.borrowed = record
            self.record = Key(record, len(record))
            return 0
        if not self.view.store_lookup.find(self.key, len(self.key), &self.record.at, &self.record.nbytes, True):
            self.record.at = NULL
        if not self.view.confirm_stored(self.key, len(self.key), self.revision, &self.record.at, &self.record.nbytes):
            raise AssertionError(f"the store lists a key of {len(self.key)} bytes, but has no record for it")
        self.borrowed = self.view.borrowed
        if self.needed_bytes > VERIFIED_BYTES:
            self.view.store_lookup.verify(self.record.at, min(self.record.nbytes, self.needed_bytes))
        return 0

    cdef bint skip_gap(self, bytes first) except -1:
        """Note that the keys from `first` to here are deleted, and skip the known gap. Return False at the end."""
        cdef bytes low = min(first, self.key), high = max(first, self.key) + b"\0", start, end
        start, end = self.view.gaps.add(low, high)
        if self.reverse and start < low:
            self.end = start
        elif not self.reverse and end > high:
            self.start = end
        else:
            return True
        if self.end and self.start >= self.end:
            return False
        self.seek()
        return True


cdef class Overlay:
    """An iterator over one memtable at a revision, including its tombstones. `key` is None at the end."""

    def __init__(self, Memtable table, uint64_t revision, bytes start, bytes end, bint reverse):
        self.table = table
        self.revision = revision
        self.reverse = reverse
        self.bound = start if reverse else end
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
        self.key = None
        while self.position.leaf != NULL:
            slot = self.position.leaf.slots[self.position.at]
            if self.beyond(slot):
                return 0
            self.record = visible(slot, self.revision)
            if self.record != NULL:
                self.key = PyBytes_FromStringAndSize(<const char*>slot_key(slot), slot.key_len)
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
