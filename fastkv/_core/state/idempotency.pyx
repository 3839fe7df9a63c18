"""Idempotency keys: exactly-once writes for clients without a session, such as HTTP clients.

A key is 127 bits that a client chooses for one command and repeats on retries (over HTTP, a hash of the
`Idempotency-Key` header). It takes the place of the command's session ID and sequence number, with the top bit of the
ID set. Each key is kept with its command's result and fingerprint. Reusing a key for a different command is an error.
Like sessions, the keys are part of the replicated state. There are two kinds (docs/adr/0155):

* A client's key is *timed*: it is kept for RETENTION_MS of cluster time. If the timed keys have used up their memory, a
  command with a new one is refused.
* A node's key is *counted*: the newest MAX_COUNTED_KEYS are kept. A node retries for only seconds, but may need a key
  for every request. Such a key has the top 32 bits of its ID set, and the top 48 bits of its sequence number are a log
  index that precedes its first attempt. That index shows whether the key may have been evicted.

Before KEY_RETENTION_MIN_VERSION, every key is counted.

A checkpoint stores each key under its log index, as a big-endian u64 with the top bit set. Only a timed key has a
deadline:

    u64 high | u64 low | u64 fingerprint | u16 status | u8 reply flags | u8 0 | u32 payload length |
    u64 revision | payload | [u64 deadline]
"""

import os

from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport int64_t, uint32_t, uint64_t, uint8_t
from libc.stdlib cimport calloc, free

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport load_u16, load_u32, load_u64
from fastkv._core.log.command cimport is_node_key, node_flags
from fastkv._core.operations cimport Command
from fastkv._core.state.digest cimport OF_COMMAND, OF_IDEMPOTENCY_KEY, digest_bytes, digest_numbers
from fastkv._core.state.result cimport Result, free_result, restore_result, save_result, digest_payload

cdef enum:
    RECORD_BYTES = 40
    FIRST_CAPACITY = 64
    MAX_QUEUE_KEYS = 1 << 16        # growing a larger queue would stall the node
    # The rest decide the results of logged commands, so a change needs a protocol version.
    RETENTION_MS = 3_660_000        # an hour, and a minute for the steps by which cluster time catches up
    MAX_COUNTED_KEYS = 1 << 16
    KEY_BYTES = 160                 # what a key counts besides its payload; loading it takes more than keeping it
    EXPIRED_PER_COMMAND = 8
    NODE_KEY_INDEX_SHIFT = 16

cdef uint64_t TOP_BIT = <uint64_t>1 << 63
# Random per process, so that clients cannot choose keys that collide in one bucket.
cdef uint64_t[2] SECRET = [int.from_bytes(os.urandom(8), "little"), int.from_bytes(os.urandom(8), "little")]


cdef inline uint64_t digest_of(const IdempotencyEntry* key) noexcept nogil:
    cdef uint64_t status_flags = key.result.status | <uint64_t>key.result.flags << 16
    cdef uint64_t inner = digest_numbers(
        key.fingerprint, key.result.revision, status_flags, key.deadline_ms, OF_COMMAND)
    return digest_numbers(key.high, key.low, key.index, digest_payload(inner, &key.result), OF_IDEMPOTENCY_KEY)


cdef inline uint64_t fingerprint_of(const Command* command) noexcept nogil:
    """Return a digest of a command, excluding its idempotency key."""
    cdef uint64_t flags = command.flags & ~node_flags(command.kind)      # an upgrade may come between retries
    cdef uint64_t form = command.kind | flags << 8 | <uint64_t>command.key_len << 16
    cdef uint64_t seed = digest_numbers(form, command.compare, command.lease, command.db, OF_COMMAND)
    return digest_bytes(command.value, command.value_len, digest_bytes(command.key, command.key_len, seed))


cdef inline int64_t bytes_of(const IdempotencyEntry* key) noexcept nogil:
    return KEY_BYTES + <int64_t>key.result.payload_len


cdef bytes store_key(uint64_t index):
    return (TOP_BIT | index).to_bytes(8, "big")


cdef bytes encode(const IdempotencyEntry* key, WriteBuffer out):
    out.put_u64(key.high)
    out.put_u64(key.low)
    out.put_u64(key.fingerprint)
    out.put_u16(key.result.status)
    out.put_u16(key.result.flags)
    out.put_u32(key.result.payload_len)
    out.put_u64(key.result.revision)
    if key.result.payload_len:
        out.put(key.result.payload, key.result.payload_len)
    if key.deadline_ms:
        out.put_u64(key.deadline_ms)
    return out.take()


cdef int decode(bytes name, bytes record, IdempotencyEntry* key) except -1:
    cdef const uint8_t* at = <const uint8_t*>PyBytes_AS_STRING(record)
    cdef Py_ssize_t end = RECORD_BYTES + (<Py_ssize_t>load_u32(at + 28) if len(record) >= RECORD_BYTES else 0)
    cdef Result result
    if len(name) != 8 or len(record) not in (end, end + 8):
        raise ValueError(f"invalid idempotency key record: {len(record)} bytes under a {len(name)}-byte key")
    key.index = <uint64_t>int.from_bytes(name, "big") & ~TOP_BIT
    key.high = load_u64(at)
    key.low = load_u64(at + 8)
    key.fingerprint = load_u64(at + 16)
    key.deadline_ms = load_u64(at + end) if len(record) > end else 0
    key.saved = True
    result = Result(load_u64(at + 32), at + RECORD_BYTES, load_u32(at + 28), load_u16(at + 24), at[26])
    return save_result(&key.result, &result)


cdef class KeyQueue:
    """Keys in log order: a ring buffer with a hash table."""

    def __dealloc__(self):
        cdef uint64_t number
        for number in range(self.next_number - self.count, self.next_number):
            free_result(&self.ring[number & (self.capacity - 1)].result)
        free(self.ring)
        free(self.buckets)

    cdef IdempotencyEntry* at(self, uint64_t position) noexcept nogil:
        return &self.ring[(self.next_number - self.count + position) & (self.capacity - 1)]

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

    cdef int append(self, const IdempotencyEntry* key) except -1:
        cdef uint64_t position
        cdef size_t bucket
        if self.count == self.capacity:
            self.grow()
        position = self.next_number & (self.capacity - 1)
        bucket = self.bucket_of(key.high, key.low)
        self.ring[position] = key[0]
        self.ring[position].chained = self.buckets[bucket]
        self.buckets[bucket] = <uint32_t>position + 1
        self.next_number += 1
        self.count += 1
        return 0

    cdef void remove_oldest(self) noexcept nogil:
        cdef uint32_t position = <uint32_t>((self.next_number - self.count) & (self.capacity - 1)) + 1
        cdef IdempotencyEntry* key = &self.ring[position - 1]
        cdef uint32_t* link = &self.buckets[self.bucket_of(key.high, key.low)]
        while link[0] != position:
            link = &self.ring[link[0] - 1].chained
        link[0] = key.chained
        free_result(&key.result)
        self.count -= 1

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

    cdef list records_from(self, uint64_t position):
        cdef WriteBuffer out = WriteBuffer()
        cdef uint64_t each
        return [(store_key(self.at(each).index), encode(self.at(each), out)) for each in range(position, self.count)]

    cdef list take_unsaved(self):
        cdef uint64_t position, first = self.count - min(self.count, self.next_number - self.unsaved)
        for position in range(first, self.count):
            self.at(position).saved = True
        self.unsaved = self.next_number
        return self.records_from(first)


cdef class IdempotencyKeys:
    """The cluster's recent idempotency keys. Nodes may divide the timed keys into queues differently."""

    def __cinit__(self):
        self.timed, self.counted, self.dropped = [], KeyQueue(), WriteBuffer()

    def __len__(self):
        return self.counted.count + sum([(<KeyQueue>queue).count for queue in self.timed])

    # -- commands ------------------------------------------------------------------------------------------------------

    cdef KeyLookup lookup(self, const Command* command, Result* result) noexcept:
        cdef IdempotencyEntry* known = self.counted.find(command.client_id, command.sequence)
        for queue in self.timed:
            if known == NULL:
                known = (<KeyQueue>queue).find(command.client_id, command.sequence)
        if known == NULL:
            return KEY_IS_NEW
        if known.fingerprint != fingerprint_of(command):
            return KEY_REUSED
        restore_result(result, &known.result)
        return KEY_SEEN

    cdef bint may_have_evicted(self, const Command* command) noexcept nogil:
        return is_node_key(command.client_id) and self.counted.count == MAX_COUNTED_KEYS and (
            command.sequence >> NODE_KEY_INDEX_SHIFT < self.counted.at(0).index)

    cdef int64_t bytes_with_another(self, uint64_t now_ms) noexcept:
        cdef int64_t nbytes = self.timed_bytes + KEY_BYTES
        cdef IdempotencyEntry* key
        cdef uint64_t position
        for position in range(EXPIRED_PER_COMMAND):
            key = self.find_expired(position, now_ms)
            if key == NULL:
                break
            nbytes -= bytes_of(key)
        return nbytes

    cdef int save(
        self, const Command* command, uint64_t index, const Result* result, bint is_timed, uint64_t now_ms,
    ) except -1:
        cdef IdempotencyEntry key
        key.high = command.client_id
        key.low = command.sequence
        key.index = index
        key.fingerprint = fingerprint_of(command)
        key.deadline_ms = now_ms + RETENTION_MS if is_timed else 0
        save_result(&key.result, result)
        key.saved = False
        return self.add(&key)

    cdef int expire(self, uint64_t now_ms) except -1:
        cdef int _
        for _ in range(EXPIRED_PER_COMMAND):
            if self.find_expired(0, now_ms) == NULL:
                break
            self.remove_oldest(self.timed[0])
            if not (<KeyQueue>self.timed[0]).count:
                del self.timed[0]
        return 0

    cdef IdempotencyEntry* find_expired(self, uint64_t position, uint64_t now_ms) noexcept:
        """Return the timed key that has `position` older ones, or NULL unless it exists and has expired."""
        cdef KeyQueue queue
        for each in self.timed:
            queue = <KeyQueue>each
            if position < queue.count:
                return queue.at(position) if queue.at(position).deadline_ms <= now_ms else NULL
            position -= queue.count
        return NULL

    cdef int add(self, const IdempotencyEntry* key) except -1:
        cdef KeyQueue queue = self.counted
        if key.deadline_ms:
            if not self.timed or (<KeyQueue>self.timed[len(self.timed) - 1]).count == MAX_QUEUE_KEYS:
                self.timed.append(KeyQueue())
            queue = self.timed[len(self.timed) - 1]
            self.timed_bytes += bytes_of(key)
        elif queue.count == MAX_COUNTED_KEYS:
            self.remove_oldest(queue)
        self.digest += digest_of(key)
        return queue.append(key)

    cdef int remove_oldest(self, KeyQueue queue) except -1:
        cdef IdempotencyEntry* key = queue.at(0)
        if key.saved:
            self.dropped.put_u64(key.index)
        if key.deadline_ms:
            self.timed_bytes -= bytes_of(key)
        self.digest -= digest_of(key)
        queue.remove_oldest()
        return 0

    # -- checkpoints ---------------------------------------------------------------------------------------------------

    def records(self):
        """Return all keys as (store key, record)."""
        return [record for queue in [self.counted, *self.timed] for record in (<KeyQueue>queue).records_from(0)]

    def take_changes(self):
        """Return the changes since the last call as (store key, record), with None for a removed key."""
        cdef Py_ssize_t i
        cdef list found = [(store_key(load_u64(self.dropped.data + i)), None) for i in range(0, self.dropped.length, 8)]
        cdef KeyQueue queue
        self.dropped.clear()
        for queue in [self.counted, *self.timed]:
            found += queue.take_unsaved()
        return found

    def load(self, records):
        """Load keys from (store key, record) pairs in any order. Raises ValueError for an invalid record."""
        cdef IdempotencyEntry key
        cdef KeyQueue queue
        for name, record in sorted(records):
            decode(name, record, &key)
            self.add(&key)
        for queue in [self.counted, *self.timed]:
            queue.unsaved = queue.next_number
