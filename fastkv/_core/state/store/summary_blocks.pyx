"""The blocks of a store's summary (`storage/lmdb/summary.py`), which map sorted keys to numbers other than 0.

An entry is relative to the one before it in its block. The lengths and the difference are varints:

    bytes shared with that key | bytes that follow | those bytes | zigzag difference from that number

A block has a *bound*, which is above all keys of the blocks before it, and not above its own.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, read_span
from fastkv._core.internal_key cimport Key, compare_keys, key_bytes
from fastkv._core.invariant cimport invariant
from fastkv._core.record cimport record_lease
from fastkv._core.state.memory.memtable cimport Memtable, Slot, TreePosition, record_bytes, slot_key, step_forward
from fastkv._core.state.memory.prefetch cimport prefetch_all
from fastkv._core.state.pages cimport is_private
from fastkv._core.varint cimport read_varint, varint_bytes, write_varint

cpdef enum:
    BLOCK_BYTES = 4080              # what fits a page of 4 KiB
    MAX_BOUND_BYTES = 500           # LMDB limits its keys, so a block grows where its keys share more than this


@cython.final
cdef class BlockEntries:
    """Iterates over the (key, number) of a block. Raises ValueError if it is invalid."""

    cdef bytes block
    cdef Cursor cursor
    cdef WriteBuffer key
    cdef uint64_t number

    def __cinit__(self, bytes block not None):
        self.block, self.key = block, WriteBuffer()
        cursor_init(&self.cursor, <const uint8_t*>PyBytes_AS_STRING(block), PyBytes_GET_SIZE(block))

    def __iter__(self):
        return self

    def __next__(self):
        if not self.advance():
            raise StopIteration
        return key_bytes(content_of(self.key)), self.number

    cdef bint advance(self) except -1:
        """Read the next entry, and return False at the end."""
        cdef uint64_t shared = 0, nbytes = 0, difference = 0
        cdef const uint8_t* rest = NULL
        if not cursor_left(&self.cursor):
            return False
        if (read_varint(&self.cursor, &shared) < 0 or read_varint(&self.cursor, &nbytes) < 0
                or read_span(&self.cursor, nbytes, &rest) < 0 or read_varint(&self.cursor, &difference) < 0
                or shared > <uint64_t>self.key.length):
            raise ValueError(f"invalid block of {len(self.block)} bytes in the store's summary")
        self.key.length = shared
        self.key.put(rest, nbytes)
        self.number += difference >> 1 ^ -(difference & 1)
        return True


@cython.final
cdef class BlockMerger:
    """Merges changes into the block with this bound. Its methods return the (bound, block) that they have completed."""

    cdef BlockEntries old
    cdef bint has_old               # whether `old` is at an entry that is not merged yet
    cdef bytes bound
    cdef WriteBuffer block, last_key
    cdef uint64_t last_number

    def __cinit__(self, bytes bound not None, bytes block not None):
        self.bound, self.old, self.block, self.last_key = bound, BlockEntries(block), WriteBuffer(), WriteBuffer()
        self.has_old = self.old.advance()

    def add(self, changes):
        """Merge the next (key, number) pairs, in key order. The number 0 deletes its key."""
        cdef list completed = []
        cdef bytes key
        cdef uint64_t number
        cdef int order
        for key, number in changes:
            while self.has_old:
                order = compare_keys(self.old.key.data, self.old.key.length, key, len(key))
                if order > 0:
                    break
                if order < 0:
                    self.put(content_of(self.old.key), self.old.number, completed)
                self.has_old = self.old.advance()
            if number:
                self.put(Key(key, len(key)), number, completed)
        return completed

    def finish(self):
        """Complete the last block. There is none if all keys were deleted."""
        cdef list completed = []
        while self.has_old:
            self.put(content_of(self.old.key), self.old.number, completed)
            self.has_old = self.old.advance()
        if self.block.length:
            completed.append((self.bound, self.block.take()))
        return completed

    cdef int put(self, Key key, uint64_t number, list completed) except -1:
        cdef Py_ssize_t shared = 0, common = min(key.nbytes, self.last_key.length), nbytes
        cdef int64_t difference = <int64_t>(number - self.last_number)
        cdef uint64_t zigzag = <uint64_t>difference << 1 ^ <uint64_t>(difference >> 63)
        cdef uint8_t* at
        while shared < common and key.at[shared] == self.last_key.data[shared]:
            shared += 1
        invariant(
            shared < key.nbytes and (shared == common or key.at[shared] > self.last_key.data[shared]),
            "the keys of the store's summary are out of order")
        nbytes = varint_bytes(shared) + varint_bytes(key.nbytes - shared) + key.nbytes - shared + varint_bytes(zigzag)
        if self.block.length and shared < MAX_BOUND_BYTES and self.is_full(nbytes):
            completed.append((self.bound, self.block.take()))
            self.bound, self.last_key.length, self.last_number = key_bytes(Key(key.at, shared + 1)), 0, 0
            return self.put(key, number, completed)
        at = write_varint(write_varint(self.block.extend(nbytes), shared), key.nbytes - shared)
        memcpy(at, key.at + shared, key.nbytes - shared)
        write_varint(at + key.nbytes - shared, zigzag)
        self.last_key.length, self.last_number = shared, number
        return self.last_key.put(key.at + shared, key.nbytes - shared)

    cdef inline bint is_full(self, Py_ssize_t entry_bytes) noexcept:
        """A block that will overflow is split from its middle on, so that both parts have room. Appends fill it."""
        if self.block.length >= BLOCK_BYTES // 2:
            entry_bytes += cursor_left(&self.old.cursor)
        return self.block.length + entry_bytes > BLOCK_BYTES


cdef inline Key content_of(WriteBuffer buffer) noexcept:
    return Key(buffer.data, buffer.length)


def lease_fields(Memtable frozen not None):
    """Yield (key, lease field) for the users' keys in a frozen memtable, in order. A deleted key has the field 0."""
    cdef TreePosition position = frozen.first()
    cdef Slot* slot
    while position.leaf != NULL:
        if not position.at:
            prefetch_all(position.leaf.slots, position.leaf.count, 2)       # a key's first record follows its slot
        slot = position.leaf.slots[position.at]
        if is_private(slot_key(slot), slot.key_len):
            return
        step_forward(&position)
        if slot.newest != NULL:
            key = PyBytes_FromStringAndSize(<const char*>slot_key(slot), slot.key_len)
            yield key, 0 if slot.newest.deleted else record_lease(record_bytes(slot.newest))
