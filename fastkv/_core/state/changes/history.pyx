"""Changes in memory: a node's most recent ones, or those of one file. `kv.change_history` joins the two."""

from cpython.bytearray cimport PyByteArray_AS_STRING, PyByteArray_FromStringAndSize
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from libc.stdint cimport UINT64_MAX, uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport free, realloc
from libc.string cimport memcmp, memcpy, memmove

from fastkv._core.codes cimport RECORD_HEADER_BYTES, Status
from fastkv._core.cursor cimport (
    Cursor, cursor_init, load_u16, load_u32, load_u64, read_span, store_u16, store_u32, store_u64,
)
from fastkv._core.internal_key cimport Key, compare_keys, db_of, to_user
from fastkv._core.record cimport visible_bytes
from fastkv._core.state.changes.edits cimport add_differences, begin_rewind, finish_rewind, is_edit
from fastkv._core.state.changes.history_records cimport NOTIFICATION_ONLY, next_record

cdef Py_ssize_t BLOCK_BYTES = 1 << 20


cdef class History:
    """Every change after revision `compacted`, in order."""

    def __cinit__(self):
        self.blocks = NULL
        self.count = self.block_capacity = self.nbytes = 0
        self.first_number = 0
        self.owners = []
        self.now = 0

    def __init__(self, uint64_t revision=0):
        self.compacted = revision

    def __dealloc__(self):
        free(self.blocks)

    # -- writing -----------------------------------------------------------------------------------------------------

    cdef uint8_t* add(
        self, Cause cause, uint64_t revision, const uint8_t* key, Py_ssize_t key_len,
        const uint8_t* prev, Py_ssize_t prev_len, Py_ssize_t record_len, bint omit_prev,
    ) except NULL:
        cdef Py_ssize_t nbytes
        cdef Block* block
        cdef uint8_t* at
        if omit_prev:
            prev_len = RECORD_HEADER_BYTES
        nbytes = EVENT_HEADER_BYTES + key_len + prev_len + record_len
        if not self.count or self.blocks[self.count - 1].length + nbytes > self.blocks[self.count - 1].capacity:
            self.open_block(nbytes)
        block = &self.blocks[self.count - 1]
        at = block.data + block.length
        at[0] = cause
        at[1] = 0
        store_u16(at + 2, <uint16_t>key_len)
        store_u32(at + 4, <uint32_t>record_len)
        store_u32(at + 8, <uint32_t>prev_len)
        store_u32(at + 12, omit_prev)
        store_u64(at + 16, revision)
        at += EVENT_HEADER_BYTES
        memcpy(at, key, key_len)
        if prev_len:
            memcpy(at + key_len, prev, prev_len)
        block.length += nbytes
        block.last_revision = revision
        block.last_write = self.now
        self.nbytes += nbytes
        return at + key_len + prev_len

    cdef int open_block(self, Py_ssize_t nbytes) except -1:
        cdef bytearray owner = self.spare
        if owner is None or nbytes > BLOCK_BYTES:
            owner = PyByteArray_FromStringAndSize(NULL, max(nbytes, BLOCK_BYTES))
        else:
            self.spare = None
        return self.append_block(Block(<uint8_t*>PyByteArray_AS_STRING(owner), 0, len(owner), 0, self.now), owner)

    cdef int append_block(self, Block block, object owner) except -1:
        cdef Py_ssize_t block_capacity
        cdef Block* grown
        if self.count == self.block_capacity:
            block_capacity = 2 * self.block_capacity if self.block_capacity else 16
            grown = <Block*>realloc(self.blocks, block_capacity * sizeof(Block))
            if grown == NULL:
                raise MemoryError(f"out of memory allocating {block_capacity} history blocks")
            self.blocks, self.block_capacity = grown, block_capacity
        self.owners.append(owner)
        self.blocks[self.count] = block
        self.count += 1
        self.nbytes += block.length
        return 0

    cdef int truncate(self, HistoryPosition position, uint64_t revision) except -1:
        cdef Block* block
        while self.count and self.first_number + self.count - 1 > position.number:
            self.count -= 1
            self.nbytes -= self.blocks[self.count].length
            self.owners.pop()
        if self.count and self.first_number + self.count - 1 == position.number:
            block = &self.blocks[self.count - 1]
            self.nbytes -= block.length - position.at
            block.length = position.at
            block.last_revision = min(block.last_revision, revision)
        return 0

    cdef int drop_first(self) except -1:
        cdef Block block = self.blocks[0]
        cdef object owner = self.owners.pop(0)
        self.compacted = max(self.compacted, block.last_revision)
        self.nbytes -= block.length
        self.count -= 1
        self.first_number += 1
        memmove(self.blocks, self.blocks + 1, self.count * sizeof(Block))
        if block.capacity == BLOCK_BYTES and (<PyObject*>owner).ob_refcnt == 1:       # no view from `take` is left
            self.spare = owner
        return 0

    def trim(self, Py_ssize_t limit_bytes, uint64_t before, uint64_t keep_after=UINT64_MAX):
        """Discard the oldest blocks while the size exceeds `limit_bytes` or they were last written before `before`.

        The changes after revision `keep_after` are kept regardless. A revision that is larger than a block is kept
        until `limit_bytes` of changes follow it. Otherwise one that is larger than the limit would be gone before a
        watcher could resume.
        """
        cdef Py_ssize_t count, nbytes
        while self.count and (self.nbytes > limit_bytes or self.blocks[0].last_write < before):
            if self.blocks[0].last_revision > keep_after:
                return
            count = nbytes = 0
            while count < self.count and self.blocks[count].last_revision == self.blocks[0].last_revision:
                nbytes += self.blocks[count].length
                count += 1
            if nbytes > BLOCK_BYTES and self.nbytes - nbytes < limit_bytes and self.blocks[0].last_write >= before:
                return
            for _ in range(count):
                self.drop_first()

    # -- files -------------------------------------------------------------------------------------------------------

    def take(self, uint64_t after, Py_ssize_t min_bytes):
        """Return the first whole revisions after `after` that have `min_bytes`, or all that there are.

        The result is their last revision, and views of their bytes. No entry may be partly applied.
        """
        cdef HistoryPosition first = self.seek_after(after), position = first, end = first
        cdef Event event
        cdef Py_ssize_t nbytes = 0, index, start, stop
        cdef list views = []
        while next_record(self, &position, &event) and (event.revision == after or nbytes < min_bytes):
            after, end = event.revision, position
            nbytes += EVENT_HEADER_BYTES + event.key_len + <Py_ssize_t>event.prev_len + <Py_ssize_t>event.record_len
        for index in range(first.number - self.first_number, end.number - self.first_number + 1 if nbytes else 0):
            start = first.at if self.first_number + index == first.number else 0
            stop = end.at if self.first_number + index == end.number else self.blocks[index].length
            views.append(memoryview(self.owners[index])[start:stop])
        return after, views

    def load(self, const uint8_t[::1] changes not None, uint64_t until=UINT64_MAX):
        """Append encoded changes up to revision `until` without copying them, and return their size.

        Raises ValueError if they are invalid.
        """
        cdef uint64_t last = self.blocks[self.count - 1].last_revision if self.count else self.compacted + 1
        cdef Py_ssize_t at = 0, end = changes.shape[0], prev_len, record_len, nbytes
        cdef const uint8_t* header = NULL
        cdef const uint8_t* body = NULL
        cdef Cursor cursor
        while at < end:
            cursor_init(&cursor, &changes[at], end - at)
            if read_span(&cursor, EVENT_HEADER_BYTES, &header) < 0:
                raise ValueError(f"truncated change at offset {at}")
            record_len, prev_len = load_u32(header + 4), load_u32(header + 8)
            nbytes = load_u16(header + 2) + prev_len + record_len
            if (
                read_span(&cursor, nbytes, &body) < 0 or header[0] > Cause.EXPIRED or not load_u16(header + 2)
                or 0 < record_len < RECORD_HEADER_BYTES or 0 < prev_len < RECORD_HEADER_BYTES
                or load_u64(header + 16) < last
            ):
                raise ValueError(f"invalid change at offset {at}")
            if load_u64(header + 16) > until:
                break
            last, at = load_u64(header + 16), at + EVENT_HEADER_BYTES + nbytes
        if at:
            self.append_block(Block(<uint8_t*>&changes[0], at, 0, last, 0), changes)
        return at

    # -- reading -----------------------------------------------------------------------------------------------------

    cdef HistoryPosition end(self) noexcept nogil:
        if not self.count:
            return HistoryPosition(self.first_number, 0)
        return HistoryPosition(self.first_number + self.count - 1, self.blocks[self.count - 1].length)

    cdef HistoryPosition seek_after(self, uint64_t revision) noexcept nogil:
        cdef HistoryPosition position, before
        cdef Event event
        cdef Py_ssize_t low = 0, high = self.count, middle
        while low < high:
            middle = (low + high) // 2
            if self.blocks[middle].last_revision <= revision:
                low = middle + 1
            else:
                high = middle
        position = HistoryPosition(self.first_number + low, 0)
        before = position
        while next_record(self, &position, &event) and event.revision <= revision:
            before = position
        return before

    cdef bint next(self, HistoryPosition* position, Event* out) noexcept nogil:
        while next_record(self, position, out):
            if out.cause != NOTIFICATION_ONLY:
                return True
        return False

    def record_at(self, bytes key not None, uint64_t revision, get_current=None):
        """Return (status, revision, record) for a key at `revision`, or None if it has not changed since.

        The status is COMPACTED if a later change has omitted a needed value. The revision is that of the change.
        An edited string may need `get_current(key)`, its record after all changes.
        """
        cdef HistoryPosition position = self.seek_after(revision)
        cdef const uint8_t* wanted = <const uint8_t*>PyBytes_AS_STRING(key)
        cdef Py_ssize_t key_len = PyBytes_GET_SIZE(key)
        cdef bytes current, rewound = None
        cdef Event event
        while self.next(&position, &event):
            if event.key_len != key_len or memcmp(event.key, wanted, key_len):
                continue
            if is_edit(&event) and rewound is None:
                rewound, revision = begin_rewind(&event), event.revision
            elif is_edit(&event):
                add_differences(rewound, len(rewound), &event)
            elif event.prev_omitted or not event.prev_len:
                return Status.COMPACTED if event.prev_omitted else Status.KEY_NOT_FOUND, event.revision, b""
            elif rewound is None:
                return Status.OK, event.revision, (<const char*>event.prev)[:visible_bytes(event.prev, event.prev_len)]
            else:
                finish_rewind(rewound, len(rewound), Key(event.prev, event.prev_len))
                return Status.OK, revision, rewound
        if rewound is None:
            return None
        current = get_current(key)
        finish_rewind(rewound, len(rewound), Key(current, len(current)))
        return Status.OK, revision, rewound

    def may_have_changed(self, dict since not None):
        """Return whether any key changed after its revision in `since`, or the history is too short to tell."""
        cdef uint64_t oldest = min(since.values())
        cdef HistoryPosition position
        cdef Event event
        if oldest < self.compacted:
            return True
        position = self.seek_after(oldest)
        while self.next(&position, &event):
            revision = since.get((<const char*>event.key)[:event.key_len])
            if revision is not None and event.revision > revision:
                return True
        return False


def visible_part(bytes record not None):
    """Return what clients receive of a record."""
    return record[:visible_bytes(<const uint8_t*>PyBytes_AS_STRING(record), len(record))]


cdef bint in_range(const Event* event, bytes start, bytes end) noexcept:
    if compare_keys(event.key, event.key_len, <const uint8_t*>PyBytes_AS_STRING(start), PyBytes_GET_SIZE(start)) < 0:
        return False
    return not end or compare_keys(
        event.key, event.key_len, <const uint8_t*>PyBytes_AS_STRING(end), PyBytes_GET_SIZE(end)) < 0


cdef int encode_event(const Event* event, bint with_prev, uint8_t* at) noexcept nogil:
    cdef uint32_t prev_len = <uint32_t>visible_bytes(event.prev, event.prev_len) if with_prev else 0
    cdef uint32_t record_len = <uint32_t>visible_bytes(event.record, event.record_len)
    cdef Key key = to_user(event.key, event.key_len)
    at[0] = event.cause
    at[1] = db_of(event.key, event.key_len)
    store_u16(at + 2, <uint16_t>key.nbytes)
    store_u32(at + 4, record_len)
    store_u32(at + 8, prev_len)
    store_u32(at + 12, 0)
    store_u64(at + 16, event.revision)
    at += EVENT_HEADER_BYTES
    memcpy(at, key.at, key.nbytes)
    if prev_len:
        memcpy(at + key.nbytes, event.prev, prev_len)
    if record_len:
        memcpy(at + key.nbytes + prev_len, event.record, record_len)
    return 0
