# Recent idempotency keys and the results of their commands. See idempotency.pyx.

from libc.stdint cimport uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.operations cimport Command
from fastkv._core.state.result cimport SavedResult, Result


cdef enum:
    MAX_IDEMPOTENCY_KEYS = 1 << 16


cdef struct IdempotencyEntry:
    uint64_t high               # `high` and `low` are the key: the command's client ID and sequence fields
    uint64_t low
    uint64_t index              # log index of the command
    uint64_t fingerprint        # digest of the command
    SavedResult result
    uint32_t chained            # next entry in the bucket, as position + 1; 0 at the end
    bint saved                  # written by a checkpoint


cdef enum KeyLookup:
    KEY_IS_NEW = 0
    KEY_SEEN = 1                # duplicate; the saved result has been filled in
    KEY_REUSED = 2              # the key was used for a different command


cdef class IdempotencyKeys:
    cdef IdempotencyEntry* ring     # key number n is at position n % capacity
    cdef uint32_t* buckets          # position + 1 of each chain's first entry; `capacity` buckets
    cdef uint64_t capacity          # a power of two
    cdef readonly uint64_t count
    cdef uint64_t next_number       # keys are numbered in log order; the numbers are local to this process
    cdef uint64_t unsaved           # first key number not yet in a checkpoint
    cdef readonly uint64_t digest   # contribution to the state hash
    cdef WriteBuffer dropped        # log indexes of checkpointed keys that have since been evicted

    cdef KeyLookup lookup(self, const Command* command, Result* result) noexcept nogil
    # Save the result of a command with a new key. Evict the oldest key if there are MAX_IDEMPOTENCY_KEYS.
    cdef int save(self, const Command* command, uint64_t index, const Result* result) except -1

    cdef IdempotencyEntry* find(self, uint64_t high, uint64_t low) noexcept nogil
    cdef int insert(self, const IdempotencyEntry* key) except -1
    cdef int remove_oldest(self) except -1
    cdef int grow(self) except -1
    cdef size_t bucket_of(self, uint64_t high, uint64_t low) noexcept nogil
    cdef bytes encode(self, const IdempotencyEntry* key)
