# Recent idempotency keys and the results of their commands. See idempotency.pyx.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.operations cimport Command
from fastkv._core.state.result cimport SavedResult, Result


cdef struct IdempotencyEntry:
    uint64_t high               # `high` and `low` are the key: the command's client ID and sequence fields
    uint64_t low
    uint64_t index              # log index of the command
    uint64_t fingerprint        # digest of the command
    uint64_t deadline_ms        # in cluster time; 0 for a counted key
    SavedResult result
    uint32_t chained            # next entry in the bucket, as position + 1; 0 at the end
    bint saved                  # written by a checkpoint


cdef enum KeyLookup:
    KEY_IS_NEW = 0
    KEY_SEEN = 1                # duplicate; the saved result has been filled in
    KEY_REUSED = 2              # the key was used for a different command


cdef class KeyQueue:
    cdef IdempotencyEntry* ring     # key number n is at position n % capacity
    cdef uint32_t* buckets          # position + 1 of each chain's first entry; `capacity` buckets
    cdef uint64_t capacity          # a power of two
    cdef uint64_t count
    cdef uint64_t next_number       # keys are numbered in log order; the numbers are local to this process
    cdef uint64_t unsaved           # first key number not yet in a checkpoint

    # Return the key that has `position` older ones.
    cdef IdempotencyEntry* at(self, uint64_t position) noexcept nogil
    cdef IdempotencyEntry* find(self, uint64_t high, uint64_t low) noexcept nogil
    cdef int append(self, const IdempotencyEntry* key) except -1
    cdef void remove_oldest(self) noexcept nogil
    cdef int grow(self) except -1
    cdef size_t bucket_of(self, uint64_t high, uint64_t low) noexcept nogil
    cdef list records_from(self, uint64_t position)
    cdef list take_unsaved(self)


cdef class IdempotencyKeys:
    cdef list timed                 # KeyQueues, oldest first; none is empty
    cdef KeyQueue counted
    cdef int64_t timed_bytes        # the memory that the timed keys count
    cdef readonly uint64_t digest   # contribution to the state hash
    cdef WriteBuffer dropped        # log indexes of checkpointed keys that have since been removed

    cdef KeyLookup lookup(self, const Command* command, Result* result) noexcept
    # Return whether a node's key that `lookup` has not found may have been evicted.
    cdef bint may_have_evicted(self, const Command* command) noexcept nogil
    # Return the memory that the timed keys would count with another one, and after `expire`.
    cdef int64_t bytes_with_another(self, uint64_t now_ms) noexcept
    # Save the result of a command with a new key.
    cdef int save(
        self, const Command* command, uint64_t index, const Result* result, bint is_timed, uint64_t now_ms) except -1
    # Remove a few of the timed keys whose deadline has passed.
    cdef int expire(self, uint64_t now_ms) except -1

    cdef IdempotencyEntry* find_expired(self, uint64_t position, uint64_t now_ms) noexcept
    cdef int add(self, const IdempotencyEntry* key) except -1
    cdef int remove_oldest(self, KeyQueue queue) except -1
