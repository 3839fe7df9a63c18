# The open proposal batch and read batches of one event-loop iteration. See ingress.pyx.

from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.state.apply cimport Table
from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.log.entry cimport BatchBuilder
from fastkv._core.operations cimport Command, Operation
from fastkv._core.frontend.read_batch cimport ReadBatch
from fastkv._core.frontend.replies cimport Sink, Waiters
from fastkv._core.frontend.write_queue cimport WriteQueue


cdef class WriteBatch:
    cdef BatchBuilder entries
    cdef Waiters waiters

    # Close the batch and return its entries. The waiters keep them, to describe a command that is denied when applied.
    cdef object take_entries(self)
    # Move the writes to a new batch, and return that.
    cdef WriteBatch split_off(self)


cdef class Ingress:
    cdef readonly Table table
    cdef readonly object on_wake
    cdef WriteBatch writes
    cdef readonly WriteQueue queue          # the full batches before `writes`
    cdef WriteBatch keep_alives             # those that `separates_keep_alives` keeps out of `writes`
    cdef ReadBatch reads
    cdef ReadBatch lease_reads
    cdef bint has_other_work        # the node was woken for something that is in no batch
    cdef bint awake
    cdef Py_ssize_t value_limit_bytes
    cdef readonly Py_ssize_t open_limit_bytes
    cdef public Py_ssize_t wake_from_bytes  # a write wakes the node only once the open batch has this size
    cdef public uint8_t protocol_version    # the version that the cluster uses; 0 while it is unknown
    cdef public uint8_t databases           # clients may use the databases with lower numbers
    cdef public uint32_t session_limit      # maximum open sessions, recorded in each session entry
    cdef public uint16_t refuse_writes      # Status with which every write is rejected; OK to accept writes
    cdef public Py_ssize_t growth_limit_bytes   # writes that add data join only a smaller batch; 0 if the disk is full
    cdef public uint16_t refuse_reads       # like `refuse_writes`, for reads of any consistency
    cdef public object postpone             # None, or as in `ReadBatch.serve`, for stale reads
    cdef public bint separates_keep_alives  # from other writes, which may wait for a long request
    cdef public uint32_t age_ms             # age of that state at age_measured_ns, or AGE_UNKNOWN
    cdef public int64_t age_measured_ns
    cdef public object clock                # returns nanoseconds, on the same clock as age_measured_ns
    cdef public object random_bits          # random_bits(n) returns an unpredictable n-bit number

    cdef int wake(self) except -1
    cpdef reset_wake(self)
    cdef int wake_for(self, WriteBatch batch) except -1
    cdef int64_t age_now(self) except -1
    cdef int reject(self, Sink sink, uint64_t request_id, uint8_t opcode, uint16_t status) except -1
    cdef int reject_with(self, Sink sink, uint64_t request_id, uint8_t opcode, uint16_t status, bytes text) except -1
    cdef int deny_read(
        self, Sink sink, uint64_t request_id, uint8_t db, const uint8_t* key, Py_ssize_t key_bytes) except -1
    # Accept a GET, SESSION or write operation; return False for any other opcode. An invalid request is rejected
    # immediately. The body is copied.
    cdef bint try_submit(
        self, Sink sink, uint64_t request_id, uint8_t opcode, uint16_t db, const uint8_t* body, Py_ssize_t nbytes,
    ) except -1
    cdef int write(
        self, Sink sink, uint64_t request_id, const Operation* operation, uint8_t db, const uint8_t* body,
        Py_ssize_t nbytes, bint confirmed=*,
    ) except -1
    # Like `write`, for a command that is already parsed. The bytes that it points to are copied.
    cdef int write_parsed(
        self, Sink sink, uint64_t request_id, const Operation* operation, const Command* command) except -1
    cdef int open_session(self, Sink sink, uint64_t request_id, const uint8_t* body, Py_ssize_t nbytes) except -1
    cdef int read_unbatched(
        self, Sink sink, uint64_t request_id, uint8_t opcode, uint8_t db, bytes body, uint64_t revision,
    ) except -1
    cdef int queue_open_batch(self) except -1
    cdef uint8_t* propose(
        self, WriteBatch batch, Sink sink, uint64_t request_id, uint8_t opcode, uint8_t kind, Py_ssize_t nbytes,
    ) except? NULL
    cdef int read(self, Sink sink, uint64_t request_id, uint8_t db, const uint8_t* body, Py_ssize_t nbytes) except -1
    cdef int read_key(
        self, Sink sink, uint64_t request_id, uint8_t consistency, uint8_t db, const uint8_t* key, Py_ssize_t key_bytes,
    ) except -1
    # `key` is an internal key.
    cdef int reply_stale(self, Sink sink, uint64_t request_id, const uint8_t* key, Py_ssize_t key_bytes) except -1
