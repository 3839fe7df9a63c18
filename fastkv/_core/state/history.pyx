"""The history of recent changes. Each node keeps its own, limited by size and age."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc, realloc
from libc.string cimport memcmp, memcpy, memmove

from fastkv._core.codes cimport RECORD_HEADER_BYTES
from fastkv._core.cursor cimport load_u64, store_u16, store_u32, store_u64
from fastkv._core.internal_key cimport Key, db_of, to_user
from fastkv._core.record cimport visible_bytes
from fastkv._core.state.history_records cimport NOTIFICATION_ONLY, next_record
from fastkv._core.state.memtable cimport Memtable, compare_keys

cdef Py_ssize_t BLOCK_BYTES = 1 << 20


cdef class History:
    """Every change after revision `compacted`, in order."""

    def __cinit__(self):
        self.blocks = NULL
        self.count = self.block_capacity = self.nbytes = 0
        self.first_number = 0
        self.spare = Block(NULL, 0, 0, 0, 0)
        self.now = 0

    def __init__(self, uint64_t revision=0):
        self.compacted = revision

    def __dealloc__(self):
        cdef Py_ssize_t i
        for i in range(self.count):
            free(self.blocks[i].data)
        free(self.blocks)
        free(self.spare.data)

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
            if self.omitted != revision:
                self.omitted_before, self.omitted = self.omitted, revision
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
        cdef Py_ssize_t block_capacity, capacity = max(nbytes, BLOCK_BYTES)
        cdef Block* grown
        cdef uint8_t* data
        if self.count == self.block_capacity:
            block_capacity = 2 * self.block_capacity if self.block_capacity else 16
            grown = <Block*>realloc(self.blocks, block_capacity * sizeof(Block))
            if grown == NULL:
                raise MemoryError(f"out of memory allocating {block_capacity} history blocks")
            self.blocks, self.block_capacity = grown, block_capacity
        if self.spare.data != NULL and self.spare.capacity >= capacity:
            data, capacity = self.spare.data, self.spare.capacity
            self.spare.data = NULL
        else:
            data = <uint8_t*>malloc(capacity)
            if data == NULL:
                raise MemoryError(f"out of memory allocating {capacity} bytes of history")
        self.blocks[self.count] = Block(data, 0, capacity, 0, self.now)
        self.count += 1
        return 0

    cdef void truncate(self, HistoryPosition position, uint64_t revision) noexcept nogil:
        cdef Block* block
        if self.omitted > revision:
            self.omitted = self.omitted_before
        while self.count and self.first_number + self.count - 1 > position.number:
            self.count -= 1
            block = &self.blocks[self.count]
            self.nbytes -= block.length
            free(block.data)
        if self.count and self.first_number + self.count - 1 == position.number:
            block = &self.blocks[self.count - 1]
            self.nbytes -= block.length - position.at
            block.length = position.at
            block.last_revision = min(block.last_revision, revision)

    cdef void drop_first(self) noexcept nogil:
        cdef Block block = self.blocks[0]
        self.compacted = max(self.compacted, block.last_revision)
        self.nbytes -= block.length
        self.count -= 1
        self.first_number += 1
        memmove(self.blocks, self.blocks + 1, self.count * sizeof(Block))
        if block.capacity == BLOCK_BYTES and self.spare.data == NULL:
            self.spare = block
        else:
            free(block.data)

    def trim(self, Py_ssize_t limit_bytes, uint64_t before):
        """Discard the oldest blocks while the size exceeds `limit_bytes` or they were last written before `before`.

        A revision that is larger than a block is kept until `limit_bytes` of changes follow it. Otherwise one that is
        larger than the limit would be gone before a watcher could resume.
        """
        cdef Py_ssize_t count, nbytes
        while self.count and (self.nbytes > limit_bytes or self.blocks[0].last_write < before):
            count = nbytes = 0
            while count < self.count and self.blocks[count].last_revision == self.blocks[0].last_revision:
                nbytes += self.blocks[count].length
                count += 1
            if nbytes > BLOCK_BYTES and self.nbytes - nbytes < limit_bytes and self.blocks[0].last_write >= before:
                return
            for _ in range(count):
                self.drop_first()

    # -- reading -----------------------------------------------------------------------------------------------------

    @property
    def oldest_readable(self):
        """The oldest revision whose state can be rebuilt from the previous records."""
        return max(self.compacted, self.omitted)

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

    def record_at(self, bytes key not None, uint64_t revision):
        """Return (True, record or None) for a key at `revision`, or (False, None) if it has not changed since.

        `revision` must not be below `oldest_readable`.
        """
        cdef HistoryPosition position = self.seek_after(revision)
        cdef const uint8_t* wanted = <const uint8_t*>PyBytes_AS_STRING(key)
        cdef Py_ssize_t key_len = PyBytes_GET_SIZE(key)
        cdef Event event
        while self.next(&position, &event):
            if event.key_len == key_len and memcmp(event.key, wanted, key_len) == 0:
                return True, prev_object(&event)
        return False, None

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

    def range_at(self, bytes start not None, bytes end not None, uint64_t revision):
        """Return a memtable with the records at `revision` of the keys in [start, end) that have changed since."""
        cdef HistoryPosition position = self.seek_after(revision)
        cdef Memtable found = Memtable()
        cdef Event event
        while self.next(&position, &event):
            if in_range(&event, start, end) and found.find_slot(event.key, event.key_len) == NULL:
                written = load_u64(event.prev) if event.prev_len else revision
                found.write((<const char*>event.key)[:event.key_len], prev_object(&event), written)
        return found


cdef object prev_object(const Event* event):
    return PyBytes_FromStringAndSize(<const char*>event.prev, event.prev_len) if event.prev_len else None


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
