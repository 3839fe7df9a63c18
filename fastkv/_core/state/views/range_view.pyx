"""A range of keys at a fixed revision, read in chunks while writes continue.

Unlike a `TableView`, it holds no memtable and no store transaction. It collects from the history the records that keys
had before they changed, and lays them over the current state for each chunk. If those records would take too much
memory, the view narrows its range, and the rest needs another view.

A chunk is a sequence of `u32 key length | u32 record length | internal key | record`, in key order.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.pyport cimport PY_SSIZE_T_MAX
from libc.stdint cimport UINT64_MAX, uint32_t, uint64_t, uint8_t
from libc.string cimport memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport RECORD_HEADER_BYTES
from fastkv._core.cursor cimport load_u32, store_u32
from fastkv._core.internal_key cimport Key, compare_keys, key_bytes
from fastkv._core.invariant cimport invariant
from fastkv._core.record cimport record_mod_revision
from fastkv._core.state.apply cimport Table
from fastkv._core.state.changes.edits cimport add_differences, begin_rewind, finish_rewind, is_edit
from fastkv._core.state.changes.history cimport Event, History, HistoryPosition, in_range
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.memory.memtable cimport (
    Memtable, Record, Slot, TreePosition, record_bytes, slot_key, step_back, step_forward, visible,
)
from fastkv._core.state.views.read_view cimport TableView

cdef enum:
    LAYERS = 3                      # previous records, the active memtable, and the one being flushed
    KEYS_PER_WORK = 8               # this merge is as many times faster than that of a `TableView`
    KEY_OVERHEAD_BYTES = 100        # roughly what a memtable needs for each key besides its contents
    CATCH_UP_CHANGES = 20_000       # the work of one `catch_up`, which takes about a millisecond
    CATCH_UP_BYTES = 512 << 10
    MAX_REWOUND_BYTES = 64 << 20    # unlike other previous records, these can be far larger than the history


cdef class RangeView:
    """The internal keys [start, end) at `revision`. `end` must not be empty.

    Beyond `limit_bytes`, the view keeps only the first part of its range, or with `reverse` the last.
    """

    cdef Table table
    cdef bint reverse
    cdef public Py_ssize_t limit_bytes
    cdef readonly Memtable previous     # None until a key changes
    cdef readonly set rewinding         # the edited keys whose records in `previous` are unfinished; see `edits.pxd`
    cdef readonly bytes start
    cdef readonly bytes end
    cdef readonly uint64_t revision
    cdef public uint64_t caught_up      # `previous` covers the changes up to this revision
    cdef readonly uint64_t omitted_at   # a revision that has omitted a value that the view needs, or 0
    cdef readonly Py_ssize_t nbytes

    def __init__(
        self, Table table not None, bytes start not None, bytes end not None, uint64_t revision, bint reverse=False,
    ):
        self.table, self.start, self.end, self.reverse = table, start, end, reverse
        self.revision = self.caught_up = revision
        self.limit_bytes = PY_SSIZE_T_MAX
        self.rewinding = set()

    def catch_up(self, History history not None, uint64_t last):
        """Process some of the changes after `caught_up`. Return whether none is left.

        `history` must have all of them up to revision `last`, and no later one.
        """
        cdef HistoryPosition position
        cdef Event event
        cdef Py_ssize_t changes = 0, copied_bytes = 0
        if self.caught_up < history.compacted:
            raise AssertionError(f"the history no longer has the changes after revision {self.caught_up}")
        position = history.end() if self.caught_up == last else history.seek_after(self.caught_up)
        while history.next(&position, &event):
            if event.revision > self.caught_up and (changes >= CATCH_UP_CHANGES or copied_bytes >= CATCH_UP_BYTES):
                return False
            self.caught_up = event.revision
            changes += 1
            if in_range(&event, self.start, self.end):
                copied_bytes += self.keep_previous(&event)
        self.caught_up = last
        if history is self.table.history:
            self.finish_rewinds()
        return True

    cdef int finish_rewinds(self) except -1:
        cdef Record* record
        cdef Key current
        cdef bytes key
        for key in list(self.rewinding):
            invariant(self.table.find_record(key, len(key), &current.at, &current.nbytes), "an edited key is missing")
            record = self.previous.find(key, len(key))
            finish_rewind(record_bytes(record), record.nbytes, current)
            self.rewinding.remove(key)
        return 0

    cdef Py_ssize_t continue_rewind(self, const Event* event) except -1:
        """Combine an unfinished record with a later change of its key, and return the bytes that this has read."""
        cdef Record* record = self.previous.find(event.key, event.key_len)
        if is_edit(event):
            add_differences(record_bytes(record), record.nbytes, event)
            return event.record_len
        if event.prev_omitted:
            self.omitted_at = event.revision
        finish_rewind(record_bytes(record), record.nbytes, Key(event.prev, event.prev_len))
        self.rewinding.remove(key_bytes(Key(event.key, event.key_len)))
        return event.prev_len

    cdef Py_ssize_t keep_previous(self, const Event* event) except -1:
        """Keep the previous record of a key's first change, and return its size."""
        cdef Py_ssize_t nbytes
        cdef Key key = Key(event.key, event.key_len)
        if self.previous is None:
            self.previous = Memtable()
        elif self.previous.find_slot(key.at, key.nbytes) != NULL:
            return self.continue_rewind(event) if self.rewinding and key_bytes(key) in self.rewinding else 0
        if is_edit(event):
            self.rewinding.add(key_bytes(key))
            self.limit_bytes = min(self.limit_bytes, <Py_ssize_t>MAX_REWOUND_BYTES)
            nbytes = self.keep(key_bytes(key), begin_rewind(event))
        else:
            if event.prev_omitted:
                self.omitted_at = event.revision
            nbytes = self.keep(key_bytes(key), (<const char*>event.prev)[:event.prev_len])
        if self.nbytes > self.limit_bytes and self.previous.count > 1:
            self.narrow()
        return nbytes

    cdef Py_ssize_t keep(self, bytes key, bytes record) except -1:
        cdef Py_ssize_t nbytes = KEY_OVERHEAD_BYTES + len(key) + len(record)
        self.previous.write(key, record or None, record_mod_revision(record) if record else self.revision)
        self.nbytes += nbytes
        return nbytes

    cdef int narrow(self) except -1:
        """Give up the part of the range that has the second half of the records, in the direction of reading."""
        cdef Memtable whole = self.previous
        cdef TreePosition position = whole.last() if self.reverse else whole.first()
        cdef Slot* slot
        cdef bytes key
        self.previous, self.nbytes = Memtable(), 0
        while True:
            slot = position.leaf.slots[position.at]
            key = key_bytes(Key(slot_key(slot), slot.key_len))
            self.keep(key, key_bytes(Key(record_bytes(slot.newest), 0 if slot.newest.deleted else slot.newest.nbytes)))
            if 2 * self.nbytes >= self.limit_bytes or self.previous.count == whole.count - 1:
                break
            if self.reverse:
                step_back(&position)
            else:
                step_forward(&position)
        self.start, self.end = (key, self.end) if self.reverse else (self.start, key + b"\0")
        self.rewinding = {key for key in self.rewinding if self.previous.find_slot(key, len(key)) != NULL}
        return 0

    def read(self, span, bytes stored not None, bint is_complete, Py_ssize_t max_keys):
        """Read up to `max_keys` keys from the start of a `Span` within the range. The view must have caught up.

        `stored` is a chunk of the store from the span's start, and `is_complete` is whether it reaches the span's end.
        Deleted keys count against the span's limit. Returns (chunk, number of keys, start of the rest of the span).
        """
        if self.caught_up != self.table.revision or self.rewinding:
            raise AssertionError("the view has not caught up")
        layers = self.previous, self.table.active, self.table.flushing
        return merge(layers, UINT64_MAX, span, stored, is_complete, max_keys)


def read_now(Keyspace keys not None, span, Py_ssize_t max_keys):
    """Do the same as `RangeView.read` for the current state of `keys`. Raises WouldBlock like `require_span`."""
    keys.require_span(span)
    cdef TableView view = keys.open_now()
    try:
        found = None
        if keys.store_lookup is not None and keys.has_latest_store():
            found = keys.store_lookup.read_short_keys(span, True)
        if found is None:
            found = read_stored(view, span)
        view.examined_keys = span.limit // KEYS_PER_WORK
        return merge((None, view.newer, view.older), view.revision, span, found[0], found[1], max_keys)
    finally:
        keys.close_now(view)


cdef tuple read_stored(TableView view, span):
    """Return the same as `pack` for the store below a view, and copy no large values."""
    cdef TableView below = TableView.__new__(TableView)         # without memtables
    below.store_view, below.store_lookup, below.revision = view.store_view, view.store_lookup, view.revision
    return pack(below.range(span.start, span.end, False, span.max_record_bytes <= RECORD_HEADER_BYTES), span)


cdef tuple merge(tuple memtables, uint64_t revision, span, bytes stored, bint is_complete, Py_ssize_t max_keys):
    """Lay the records that some memtables have at a revision over a chunk. See `RangeView.read`."""
    cdef bytes start = span.start, end = span.end
    cdef Py_ssize_t steps = span.limit, limit_bytes = span.limit_bytes, max_record_bytes = span.max_record_bytes
    cdef const uint8_t* at = <const uint8_t*>PyBytes_AS_STRING(stored)
    cdef const uint8_t* stored_end = at + PyBytes_GET_SIZE(stored)
    cdef Key bound = Key(<const uint8_t*>PyBytes_AS_STRING(end), PyBytes_GET_SIZE(end))
    cdef Key key, record, last = Key(NULL, 0)
    cdef TreePosition[LAYERS] layers
    cdef WriteBuffer out = WriteBuffer()
    cdef Py_ssize_t i, count = 0
    if min(steps, limit_bytes, max_keys) < 1 or not (stored or is_complete):
        raise ValueError("the read cannot make progress")
    for i in range(LAYERS):
        layers[i] = seek(memtables[i], start)
    while steps and (is_complete or at < stored_end):
        key, record = least_key(layers, Key(at + 8, load_u32(at)) if at < stored_end else bound), Key(NULL, 0)
        if compare_keys(key.at, key.nbytes, bound.at, bound.nbytes) >= 0:
            return out.take(), count, end
        if at < stored_end and key.at == at + 8:
            record = Key(key.at + key.nbytes, load_u32(at + 4))
            at = record.at + record.nbytes
        overlay(layers, revision, key, &record)
        if record.at != NULL:
            if count == max_keys or out.length >= limit_bytes:      # only now is it certain that more keys follow
                break
            count += 1
            if max_record_bytes:
                put_item(out, key, Key(record.at, min(record.nbytes, max_record_bytes)))
        last, steps = key, steps - 1
    return out.take(), count, key_bytes(last) + b"\0"


def keys_in(bytes chunk not None):
    """Return the keys of a chunk."""
    cdef const uint8_t* at = chunk
    cdef const uint8_t* end = at + len(chunk)
    cdef list keys = []
    while at < end:
        keys.append(key_bytes(Key(at + 8, load_u32(at))))
        at += 8 + load_u32(at) + load_u32(at + 4)
    return keys


def pack(items, span):
    """Return the chunk for the start of a span's (key, record) pairs, and whether it has all of them."""
    cdef WriteBuffer out = WriteBuffer()
    cdef Py_ssize_t left = span.limit, left_bytes = span.limit_bytes
    cdef bytes key, record
    for key, record in items:
        put_item(out, Key(<const uint8_t*><char*>key, len(key)), Key(<const uint8_t*><char*>record, len(record)))
        left -= 1
        left_bytes -= len(key) + len(record)
        if left <= 0 or left_bytes <= 0:
            return out.take(), False
    return out.take(), True


cdef inline int put_item(WriteBuffer out, Key key, Key record) except -1:
    cdef uint8_t* at = out.extend(8 + key.nbytes + record.nbytes)
    store_u32(at, <uint32_t>key.nbytes)
    store_u32(at + 4, <uint32_t>record.nbytes)
    memcpy(at + 8, key.at, key.nbytes)
    memcpy(at + 8 + key.nbytes, record.at, record.nbytes)
    return 0


cdef TreePosition seek(Memtable table, bytes key) except *:
    if table is None:
        return TreePosition(NULL, 0)
    return table.seek(<const uint8_t*>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))


cdef inline Key least_key(TreePosition* layers, Key least) noexcept:
    """Return the least next key of all layers, or `least` itself if none precedes it."""
    cdef Slot* slot
    cdef int i
    for i in range(LAYERS):
        if layers[i].leaf != NULL:
            slot = layers[i].leaf.slots[layers[i].at]
            if compare_keys(slot_key(slot), slot.key_len, least.at, least.nbytes) < 0:
                least = Key(slot_key(slot), slot.key_len)
    return least


cdef inline void overlay(TreePosition* layers, uint64_t revision, Key key, Key* record) noexcept:
    """Move all layers past a key, and replace `record` with that of the first one that has it; NULL if deleted."""
    cdef Slot* slot
    cdef Record* found
    cdef int i
    for i in range(LAYERS - 1, -1, -1):
        if layers[i].leaf != NULL:
            slot = layers[i].leaf.slots[layers[i].at]
            if not compare_keys(slot_key(slot), slot.key_len, key.at, key.nbytes):
                found = visible(slot, revision)
                if found != NULL:
                    record[0] = Key(NULL, 0) if found.deleted else Key(record_bytes(found), found.nbytes)
                step_forward(&layers[i])
