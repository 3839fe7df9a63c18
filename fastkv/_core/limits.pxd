# The limits on one request, and how its use is counted. See limits.pyx.
#
# The constants and functions here decide the results of logged commands, so a change needs a protocol version.

from libc.stdint cimport int64_t, uint8_t

from fastkv._core.codes cimport OLD_LEASES


cpdef enum Limit:                   # results in the log carry these numbers
    REQUEST_MEMORY = 1
    REQUEST_DURATION = 2
    ENTRY_SIZE = 3
    LEASE_MEMORY = 4
    REPLY_SIZE = 5
    SCRIPT_MEMORY = 6
    INTERMEDIATE_MEMORY = 7
    VALUE_SIZE = 8
    STALL_DURATION = 9
    FRAME_SIZE = 10
    BODY_SIZE = 11
    RANGE_SIZE = 12
    MATCH_STEPS = 13
    RANGES_MEMORY = 14
    MESSAGE_SIZE = 15
    DISK_SPACE = 16
    LEASE_COUNT = 17
    IDEMPOTENCY_MEMORY = 18


cdef enum:
    KEY_MEMORY = 256                # for a changed key in the memtable and the history, besides its bytes
    LEASE_BYTES = 100               # for a lease without keys
    COPIES = 4                      # of each written byte: in the request, the log, the memtable and the history
    STORE_PAGE_BYTES = 4096
    MAX_DIRTY_BYTES = 512 << 20     # LMDB holds at most this much of a checkpoint in memory
    MIN_FREE_DIRTY_BYTES = 100 << 20
    MIN_IDEMPOTENCY_BYTES = 16 << 20
    WORK_PER_MS = 1600 << 10        # work is counted in bytes copied or hashed
    KEY_WORK = 1024                 # visiting or deleting a key takes about as long as copying this many bytes
    REFUSAL_BYTES = 24              # the payload of a refused command: u64 Limit | u64 measured | u64 allowed


cdef struct Limits:
    int64_t memory_bytes
    int64_t duration_ms
    int64_t entry_bytes
    bint is_agreed
    uint8_t version                 # the cluster's protocol version as of the last applied entry


# Return the memory for changing `keys` keys and writing `nbytes`.
cdef inline int64_t change_memory(int64_t keys, int64_t nbytes) noexcept nogil:
    return KEY_MEMORY * keys + COPIES * nbytes


# Return the most that a checkpoint of this many keys rewrites.
cdef inline int64_t rewritten_bytes(int64_t keys, int64_t store_bytes) noexcept nogil:
    return min(keys * STORE_PAGE_BYTES, store_bytes)


# Return the memory for a checkpoint of keys that may each be on another page, beyond the share that checkpoints have.
cdef inline int64_t dirty_memory(const Limits* limits, int64_t keys, int64_t store_bytes) noexcept nogil:
    cdef int64_t dirty_bytes = min(rewritten_bytes(keys, store_bytes), <int64_t>MAX_DIRTY_BYTES)
    return max(0, dirty_bytes - max(limits.memory_bytes // 2, <int64_t>MIN_FREE_DIRTY_BYTES))


# Return the maximum of a limit. For the limits that are not part of `Limits`, return 0.
cdef inline int64_t allowed(const Limits* limits, Limit limit) noexcept nogil:
    if limit == Limit.REQUEST_MEMORY or limit == Limit.LEASE_MEMORY:
        return limits.memory_bytes
    if limit == Limit.REQUEST_DURATION:
        return limits.duration_ms
    if limit == Limit.ENTRY_SIZE:
        return limits.entry_bytes
    if limit == Limit.LEASE_COUNT:
        return max(limits.memory_bytes // LEASE_BYTES, <int64_t>OLD_LEASES)
    if limit == Limit.IDEMPOTENCY_MEMORY:
        return max(limits.memory_bytes // 4, <int64_t>MIN_IDEMPOTENCY_BYTES)
    if limit == Limit.INTERMEDIATE_MEMORY:
        return limits.memory_bytes // 2
    return limits.memory_bytes // 4 if limit == Limit.REPLY_SIZE or limit == Limit.SCRIPT_MEMORY else 0


cpdef bytes refusal(Limit limit, int64_t measured, int64_t maximum)
