# Translation of etcd's KV requests into commands. See kv_requests.pyx.

from libc.stdint cimport int64_t, uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.internal_key cimport Key


cpdef enum Problem:                 # why a request is invalid
    MALFORMED = 1
    EMPTY_KEY = 2
    LONG_KEY = 3
    VALUE_PROVIDED = 4
    LEASE_PROVIDED = 5
    NEGATIVE_LEASE = 6
    EMPTY_OPERATION = 7
    TOO_MANY_OPERATIONS = 8
    TOO_COMPLEX = 9


cpdef enum Method:                # the field numbers in RequestOp and ResponseOp
    RANGE_OP = 1
    PUT_OP = 2
    DELETE_OP = 3
    TXN_OP = 4


cdef enum:
    PLAN_HEADER_BYTES = 10
    STEP_HEADER_BYTES = 8
    TXN_HEADER_BYTES = 8
    # The options of an operation.
    IS_RANGE = 0x01
    WANTS_PREVIOUS = 0x02
    WANTS_KEYS_ONLY = 0x04
    WANTS_COUNT_ONLY = 0x08


cdef struct RangeRequest:
    Key key
    Key end
    int64_t limit
    uint8_t options
    bint is_serializable
    bint is_plain                   # it reads current keys in key order, without filters


cdef int read_range(Key message, RangeRequest* out) except -1


cdef class Translator:
    cdef WriteBuffer body
    cdef WriteBuffer plan
    cdef readonly bint is_plain     # all Range operations are plain; otherwise the command is incomplete
    cdef int64_t step_count
    cdef int64_t memory_bytes       # that the request may use

    cdef int translate(self, Method method, Key message, int64_t memory_bytes) except -1
    cdef int count_step(self) except -1
    cdef Py_ssize_t begin_step(self, uint8_t opcode) except -1
    cdef void end_step(self, Py_ssize_t begin) noexcept
    cdef int add_plan(self, Method method, uint8_t options, Key key) except -1
    cdef int add_read(self, Key key, Key end, int64_t limit, bint keys_only) except -1
    cdef int add_range(self, Key message) except -1
    cdef int add_put(self, Key message) except -1
    cdef int add_delete(self, Key message) except -1
    cdef int add_compare(self, Key message) except -1
    cdef int add_operation(self, Key message, int depth) except -1
    cdef Py_ssize_t begin_txn(self, bint is_wide) except -1
    cdef void set_count(self, Py_ssize_t header, int part, Py_ssize_t count) noexcept
    cdef Py_ssize_t add_part(self, Key message, int part, int depth) except -1
    cdef int add_txn(self, Key message, int depth) except -1
