"""Lets the leader edit a long string without copying it (docs/adr/0139).

The key's change is PARTIAL: it has only the string's length and an ID. The edited blocks are changes of their own,
named by that ID, so they are rolled back and retired like any other. They are never logged. What no block covers is
read from the *base*: the applied record, or a copy of the value if that was not applied when the ID was chosen.
"""

cimport cython
from libc.stdint cimport UINT64_MAX, uint8_t, uint64_t
from libc.string cimport memcpy, memset

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport store_u64
from fastkv._core.internal_key cimport Key
from fastkv._core.invariant cimport invariant
from fastkv._core.record cimport record_value
from fastkv._core.redis.staging.changes cimport (
    BLOCK, Change, Changes, PARTIAL, Partial, data_of, new_change, partial_of,
)
from fastkv._core.redis.encoding.slices cimport empty
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.patch cimport add_segment

cdef enum:
    BLOCK_BYTES = 512
    BLOCK_KEY_BYTES = 19

cdef uint64_t BASE = UINT64_MAX     # in place of a block's number


cdef inline Key block_key(uint8_t* key, uint64_t string_id, uint64_t number) noexcept:
    """Write a key of the private key space, which no command can name."""
    key[0] = key[1] = 0xFF
    key[2] = b"s"
    store_u64(key + 3, string_id)
    store_u64(key + 11, number)
    return Key(key, BLOCK_KEY_BYTES)


cdef inline Change* find_block(Changes changes, uint64_t string_id, uint64_t number) noexcept:
    cdef uint8_t[BLOCK_KEY_BYTES] key
    return changes.find(block_key(key, string_id, number))


cdef Py_ssize_t add_block(Changes changes, uint64_t string_id, uint64_t number, Key data) except? -1:
    """Add a block, and return how much the entry has grown."""
    cdef uint8_t[BLOCK_KEY_BYTES] key
    return data.nbytes - max(0, changes.add(new_change(BLOCK, block_key(key, string_id, number), data, empty())))


cdef inline void copy_overlap(
    uint8_t* target, Py_ssize_t target_at, Py_ssize_t target_bytes, Key source, Py_ssize_t source_at,
) noexcept:
    """Copy what two parts of a string, which begin at these offsets, have in common."""
    cdef Py_ssize_t start = max(target_at, source_at), stop = min(target_at + target_bytes, source_at + source.nbytes)
    if start < stop:
        memcpy(target + (start - target_at), source.at + (start - source_at), stop - start)


cdef list merge(list spans, Py_ssize_t length):
    """Return ordered, separate spans within a string. A command that was rolled back may have left longer ones."""
    cdef Py_ssize_t start, stop
    cdef list merged = []
    for start, stop in sorted(spans):
        stop = min(stop, length)
        if merged and start <= merged[len(merged) - 1][1]:
            start, last_stop = merged.pop()
            stop = max(stop, <Py_ssize_t>last_stop)
        if start < stop:
            merged.append((start, stop))
    return merged


@cython.final
cdef class PartialStrings:
    """The edits among `changes`, which are above `table`."""

    def __init__(self, Changes changes not None, Keyspace table not None):
        self.changes = changes
        self.table = table
        self.spans = {}
        self.entry_ids = set()

    cdef void begin_entry(self) noexcept:
        self.entry_ids.clear()
        self.entry_bytes = 0

    cdef void begin_request(self) noexcept:
        self.spans.clear()
        self.request_bytes = 0

    cdef Py_ssize_t edit(self, Key key, Py_ssize_t offset, Key data, Partial* out) except? -1:
        cdef Py_ssize_t number, start = min(offset, out.length), stop = offset + data.nbytes
        cdef Py_ssize_t held_bytes = offset - start     # the padding has no blocks, but it is logged
        cdef uint8_t[BLOCK_BYTES] block
        cdef Change* change = self.changes.find(key)
        if change != NULL and change.kind == PARTIAL:
            out.id = partial_of(change).id
        else:
            out.id = self.last_id = self.last_id + 1
            if change != NULL:
                held_bytes += add_block(self.changes, out.id, BASE, data_of(change))
            if change != NULL and change.is_pending:    # the request has only one effect on the key
                start = 0
                stop = max(stop, out.length)
        if out.id not in self.spans:
            self.spans[out.id] = []
            self.request_bytes += out.length
        if out.id not in self.entry_ids:
            self.entry_ids.add(out.id)
            self.entry_bytes += out.length
        self.spans[out.id].append((start, stop))
        for number in range(offset // BLOCK_BYTES, (offset + data.nbytes - 1) // BLOCK_BYTES + 1 if data.nbytes else 0):
            self.read(key, out.id, number * BLOCK_BYTES, block, BLOCK_BYTES)
            copy_overlap(block, number * BLOCK_BYTES, BLOCK_BYTES, data, offset)
            held_bytes += add_block(self.changes, out.id, number, Key(&block[0], BLOCK_BYTES))
        out.length = max(out.length, stop)
        return held_bytes

    cdef int read(self, Key key, uint64_t string_id, Py_ssize_t offset, uint8_t* out, Py_ssize_t nbytes) except -1:
        cdef Change* block = find_block(self.changes, string_id, BASE)
        cdef Py_ssize_t number, copied_bytes
        cdef Key base
        if block != NULL:
            base = data_of(block)
        else:
            invariant(self.table.locate(key.at, key.nbytes, &base.at, &base.nbytes), "an edited string has no base")
            base = record_value(base.at, base.nbytes)
        copied_bytes = max(0, min(nbytes, base.nbytes - offset))
        if copied_bytes:
            self.table.verify(base.at + offset, copied_bytes)
        copy_overlap(out, offset, nbytes, base, 0)
        memset(out + copied_bytes, 0, nbytes - copied_bytes)
        for number in range(offset // BLOCK_BYTES, (offset + nbytes + BLOCK_BYTES - 1) // BLOCK_BYTES):
            block = find_block(self.changes, string_id, number)
            if block != NULL:
                copy_overlap(out, offset, nbytes, data_of(block), number * BLOCK_BYTES)
        return 0

    cdef bint encode(self, WriteBuffer out, Key key, Partial string) except -1:
        cdef list spans = merge(self.spans[string.id], string.length)
        cdef Py_ssize_t i, start, stop, next_start
        cdef uint8_t* literal
        cdef bint blocking = self.table.blocking
        self.table.blocking = True      # the request cannot start again
        try:
            if spans == [(0, string.length)]:
                self.read(key, string.id, 0, out.extend(string.length), string.length)
                return False
            spans = [(0, 0), *spans, (string.length, string.length)]
            for i in range(len(spans) - 1):
                start, stop = spans[i]
                next_start = spans[i + 1][0]
                literal = add_segment(out, stop - start, stop if stop < next_start else 0, next_start - stop)
                if start < stop:
                    self.read(key, string.id, start, literal, stop - start)
            return True
        finally:
            self.table.blocking = blocking
