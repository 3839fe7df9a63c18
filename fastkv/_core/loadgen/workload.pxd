# The choice of operations and keys, and their encoding as frames. See workload.pyx.

from libc.stdint cimport uint8_t, uint32_t, uint64_t

# The operations that a workload can mix.
cdef enum OpKind:
    OP_GET
    OP_PUT                        # overwrites an existing key
    OP_INSERT                     # puts the next new key
    OP_SCAN
    OP_MODIFY                     # a GET, then a PUT of the same key after the response
    OP_TRANSACT                   # a transaction that puts three keys
    OP_KINDS

cdef enum Distribution:
    UNIFORM
    ZIPFIAN                         # a few keys, scattered over the key space, are far more popular
    LATEST                          # newer keys are more popular


cdef struct NextOp:
    uint64_t number                 # of the key
    uint8_t kind


cdef class Workload:
    cdef double[OP_KINDS] cumulative_share  # kind i is chosen for a random number in [share[i - 1], share[i])
    cdef bint transacts
    cdef int distribution
    cdef uint64_t keys                      # number of keys that exist at the start
    cdef uint64_t inserted                  # number of inserts issued
    cdef uint64_t visible                   # with LATEST, the keys below this number may be read
    cdef uint32_t key_bytes
    cdef uint32_t value_bytes
    cdef bytes value
    cdef const char* value_at               # points into `value`, for use without the GIL
    cdef uint8_t consistency
    cdef readonly uint8_t db
    cdef uint64_t random_state
    cdef uint64_t written                   # number of values written
    # the Zipf distribution over `zipf_keys` ranks
    cdef uint64_t zipf_keys
    cdef double zeta
    cdef double eta

    cdef size_t frame_limit_bytes(self) noexcept nogil
    cdef double uniform(self) noexcept nogil
    cdef uint64_t rank(self) noexcept nogil
    cdef void grow(self, uint64_t keys) noexcept nogil
    cdef void next_op(self, NextOp* op) noexcept nogil
    cdef void write_key(self, uint8_t* at, uint64_t number) noexcept nogil
    cdef size_t write_get(self, uint8_t* at, uint64_t request_id, uint64_t number) noexcept nogil
    cdef size_t write_put(self, uint8_t* at, uint64_t request_id, uint64_t number) noexcept nogil
    cdef size_t write_scan(self, uint8_t* at, uint64_t request_id, uint64_t number) noexcept nogil
    cdef size_t write_transaction(self, uint8_t* at, uint64_t request_id, uint64_t number) noexcept nogil
    cdef uint8_t* write_put_body(self, uint8_t* at, uint64_t number) noexcept nogil
