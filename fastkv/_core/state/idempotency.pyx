"""Idempotency keys: exactly-once writes for clients without a session, such as HTTP clients.

A key is 127 bits that a client chooses for one command and repeats on retries (over HTTP, a hash of the
`Idempotency-Key` header). It takes the place of the command's session ID and sequence number, with the top bit of the
ID set. The newest MAX_IDEMPOTENCY_KEYS keys are kept in log order, each with its command's result and fingerprint.
Reusing a key for a different command is an error. Like sessions, the keys are part of the replicated state.

A checkpoint stores each key under its log index, as a big-endian u64 with the top bit set:

    u64 high | u64 low | u64 fingerprint | u16 status | u8 reply flags | u8 0 | u32 payload length |
    u64 revision | payload
"""

import os

from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport uint32_t, uint64_t, uint8_t
from libc.stdlib cimport calloc, free

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport load_u16, load_u32, load_u64
from fastkv._core.log.command cimport node_flags
from fastkv._core.operations cimport Command
from fastkv._core.state.digest cimport OF_COMMAND, OF_IDEMPOTENCY_KEY, digest_bytes, digest_numbers
from fastkv._core.state.result cimport Result, free_result, restore_result, save_result, digest_payload

cdef enum:
    RECORD_BYTES = 40
    FIRST_CAPACITY = 64

cdef uint64_t TOP_BIT = <uint64_t>1 << 63
# Random per process, so that clients cannot choose keys that collide in one bucket.
cdef uint64_t[2] SECRET = [int.from_bytes(os.urandom(8), "little"), int.from_bytes(os.urandom(8), "little")]


cdef inline uint64_t digest_of(const IdempotencyEntry* key) noexcept nogil:
    cdef uint64_t status_flags = key.result.status | <uint64_t>key.result.flags << 16
    cdef uint64_t inner = digest_numbers(key.fingerprint, key.result.revision, status_flags, 0, OF_COMMAND)
    return digest_numbers(key.high, key.low, key.index, digest_payload(inner, &key.result), OF_IDEMPOTENCY_KEY)


cdef inline uint64_t fingerprint_of(const Command* command) noexcept nogil:
    """Return a digest of a command, excluding its idempotency key."""
    cdef uint64_t flags = command.flags & ~node_flags(command.kind)      # an upgrade may come between retries
    cdef uint64_t form = command.kind | flags << 8 | <uint64_t>command.key_len << 16
    cdef uint64_t seed = digest_numbers(form, command.compare, command.lease, command.db, OF_COMMAND)
    return digest_bytes(command.value, command.value_len, digest_bytes(command.key, command.key_len, seed))


cdef class IdempotencyKeys:
    """The cluster's recent idempotency keys."""

    def __cinit__(self):
        self.ring = NULL
        self.buckets = NULL
        self.capacity = 0
        self.count = 0
        self.next_number = 0
        self.unsaved = 0
        self.digest = 0
        self.dropped = WriteBuffer()

    def __dealloc__(self):
        cdef uint64_t number
        for number in range(self.next_number - self.count, self.next_number):
            free_result(&self.ring[number & (self.capacity - 1)].result)
        free(self.ring)
        free(self.buckets)

    def __len__(self):
        return self.count

    # -- commands ------------------------------------------------------------------------------------------------------

    cdef KeyLookup lookup(self, const Command* command, Result* result) noexcept nogil:
        cdef IdempotencyEntry* known = self.find(command.client_id, command.sequence)
        if known == NULL:
            return KEY_IS_NEW
        if known.fingerprint != fingerprint_of(command):
            return KEY_REUSED
        restore_result(result, &known.result)
        return KEY_SEEN

    cdef int save(self, const Command* command, uint64_t index, const Result* result) except -1:
        cdef IdempotencyEntry key
        key.high = command.client_id
        key.low = command.sequence
        key.index = index
        key.fingerprint = fingerprint_of(command)
        save_result(&key.result, result)
        key.saved = False
        return self.insert(&key)

    # -- ring buffer and hash table ------------------------------------------------------------------------------------

    cdef size_t bucket_of(self, uint64_t high, uint64_t low) noexcept nogil:
        return digest_numbers(high ^ SECRET[0], low ^ SECRET[1], 0, 0, 0) & (self.capacity - 1)

    cdef IdempotencyEntry* find(self, uint64_t high, uint64_t low) noexcept nogil:
        cdef uint32_t position
        cdef IdempotencyEntry* key
        if not self.count:
            return NULL
        position = self.buckets[self.bucket_of(high, low)]
        while position:
            key = &self.ring[position - 1]
            if key.high == high and key.low == low:
                return key
            position = key.chained
        return NULL

    cdef int insert(self, const IdempotencyEntry* key) except -1:
        """Insert a key as the newest."""
        cdef uint64_t position
        cdef size_t bucket
        if self.count == MAX_IDEMPOTENCY_KEYS:
            self.remove_oldest()
        elif self.count == self.capacity:
            self.grow()
        position = self.next_number & (self.capacity - 1)
        bucket = self.bucket_of(key.high, key.low)
        self.ring[position] = key[0]
        self.ring[position].chained = self.buckets[bucket]
        self.buckets[bucket] = <uint32_t>position + 1
        self.next_number += 1
        self.count += 1
        self.digest += digest_of(key)
        return 0

    cdef int remove_oldest(self) except -1:
        cdef uint32_t position = <uint32_t>((self.next_number - self.count) & (self.capacity - 1)) + 1
        cdef IdempotencyEntry* key = &self.ring[position - 1]
        cdef uint32_t* link = &self.buckets[self.bucket_of(key.high, key.low)]
        if key.saved:
            self.dropped.put_u64(key.index)
        while link[0] != position:
            link = &self.ring[link[0] - 1].chained
        link[0] = key.chained
        self.digest -= digest_of(key)
        free_result(&key.result)
        self.count -= 1
        return 0

    cdef int grow(self) except -1:
        """Double the ring and the hash table. Keys keep their numbers, which give their positions in the new ring."""
        cdef uint64_t capacity = self.capacity * 2 if self.capacity else FIRST_CAPACITY
        cdef uint64_t number
        cdef size_t bucket
        cdef IdempotencyEntry* key
        cdef IdempotencyEntry* before = self.ring
        cdef uint64_t mask_before = self.capacity - 1
        cdef IdempotencyEntry* ring = <IdempotencyEntry*>calloc(capacity, sizeof(IdempotencyEntry))
        cdef uint32_t* buckets = <uint32_t*>calloc(capacity, sizeof(uint32_t))
        if ring == NULL or buckets == NULL:
            free(ring)
            free(buckets)
            raise MemoryError(f"out of memory allocating {capacity} idempotency keys")
        free(self.buckets)
        self.ring, self.buckets, self.capacity = ring, buckets, capacity
        for number in range(self.next_number - self.count, self.next_number):
            key = &ring[number & (capacity - 1)]
            key[0] = before[number & mask_before]
            bucket = self.bucket_of(key.high, key.low)
            key.chained = buckets[bucket]
            buckets[bucket] = <uint32_t>(number & (capacity - 1)) + 1
        free(before)
        return 0

    # -- checkpoints -------------------------------------------------------------------------------------------------

    cdef bytes encode(self, const IdempotencyEntry* key):
        cdef WriteBuffer out = WriteBuffer()
        out.put_u64(key.high)
        out.put_u64(key.low)
        out.put_u64(key.fingerprint)
        out.put_u16(key.result.status)
        out.put_u16(key.result.flags)
        out.put_u32(key.result.payload_len)
        out.put_u64(key.result.revision)
        if key.result.payload_len:
            out.put(key.result.payload, key.result.payload_len)
        return out.take()

    def records(self):
        """Return all keys as (store key, record), oldest first."""
        cdef uint64_t number
        cdef list found = []
        cdef IdempotencyEntry* key
        for number in range(self.next_number - self.count, self.next_number):
            key = &self.ring[number & (self.capacity - 1)]
            found.append(((TOP_BIT | key.index).to_bytes(8, "big"), self.encode(key)))
        return found

    def take_changes(self):
        """Return the changes since the last call as (store key, record), with None for an evicted key."""
        cdef uint64_t number
        cdef Py_ssize_t i
        cdef list found = []
        cdef IdempotencyEntry* key
        for i in range(0, self.dropped.length, 8):
            found.append(((TOP_BIT | load_u64(self.dropped.data + i)).to_bytes(8, "big"), None))
        self.dropped.clear()
        for number in range(max(self.unsaved, self.next_number - self.count), self.next_number):
            key = &self.ring[number & (self.capacity - 1)]
            key.saved = True
            found.append(((TOP_BIT | key.index).to_bytes(8, "big"), self.encode(key)))
        self.unsaved = self.next_number
        return found

    def load(self, records):
        """Load keys from (store key, record) pairs in any order. Raises ValueError for an invalid record."""
        cdef IdempotencyEntry key
        cdef const uint8_t* at
        cdef Result result
        cdef bytes record
        for name, record in sorted(records):
            if len(name) != 8 or len(record) < RECORD_BYTES or len(record) != RECORD_BYTES + load_u32(
                    <const uint8_t*>PyBytes_AS_STRING(record) + 28):
                raise ValueError(f"invalid idempotency key record: {len(record)} bytes under a {len(name)}-byte key")
            at = <const uint8_t*>PyBytes_AS_STRING(record)
            key.index = int.from_bytes(name, "big") & ~TOP_BIT
            key.high = load_u64(at)
            key.low = load_u64(at + 8)
            key.fingerprint = load_u64(at + 16)
            result = Result(load_u64(at + 32), at + RECORD_BYTES, load_u32(at + 28), load_u16(at + 24), at[26])
            save_result(&key.result, &result)
            key.saved = True
            self.insert(&key)
        self.unsaved = self.next_number
