# What clients ask in one turn of the loop: the open proposal batch and the open read batches. See ingress.pyx.

from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.state.apply cimport Table
from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.log.entry cimport BatchBuilder
from fastkv._core.operations cimport Command, Operation
from fastkv._core.frontend.read_batch cimport ReadBatch
from fastkv._core.frontend.replies cimport Sink, Waiters


cdef class WriteBatch:
    cdef BatchBuilder entries
    cdef Waiters waiters
    cdef uint8_t since                  # of early writes: the version of the protocol that all of them need


cdef class Ingress:
    cdef readonly Table table
    cdef readonly object on_wake
    cdef WriteBatch writes
    cdef WriteBatch deferred               # of operations that the cluster does not speak yet
    cdef ReadBatch reads
    cdef ReadBatch lease_reads
    cdef bint awake
    cdef bint clock_read                      # a connection has looked at the clock since the node last ran
    cdef Py_ssize_t value_limit_bytes
    cdef readonly Py_ssize_t open_limit_bytes
    cdef public Py_ssize_t wake_from_bytes  # a write wakes the node only once the open batch is so long
    cdef public uint8_t protocol_version    # what the cluster speaks
    cdef public uint8_t newest_version  # what it may come to speak: operations of a later version are refused
    cdef public uint32_t session_limit   # sessions that may be open once one has been opened here
    cdef public uint16_t refuse_writes   # Status that every write is answered with at once; OK to take them
    cdef public uint16_t refuse_reads    # likewise for reads of any consistency
    cdef public uint64_t applied_index   # what a stale read answers with
    cdef public uint32_t age_ms          # how old that state was at age_measured_ns; AGE_UNKNOWN where nobody knows
    cdef public int64_t age_measured_ns
    cdef public object clock             # answers nanoseconds, of which age_measured_ns are some
    cdef public object random_bits              # answers a random number of so many bits, which nobody can guess

    cdef int wake(self) except -1
    cdef int wake_for(self, WriteBatch batch) except -1
    cdef int64_t age_now(self) except -1
    cdef int reject(self, Sink sink, uint64_t request_id, uint8_t opcode, uint16_t status) except -1
    # Take one request, if it is a GET, a SESSION or an operation's. One that is wrong in itself is answered at once.
    # Bodies are copied.
    cdef bint try_submit(
        self, Sink sink, uint64_t request_id, uint8_t opcode, const uint8_t* body, Py_ssize_t nbytes,
    ) except -1
    cdef int write(
        self, Sink sink, uint64_t request_id, const Operation* operation, const uint8_t* body, Py_ssize_t nbytes,
        bint confirmed=*,
    ) except -1
    # The same for a command that is described already. What it points to is copied.
    cdef int write_parsed(
        self, Sink sink, uint64_t request_id, const Operation* operation, const Command* command) except -1
    cdef int open_session(self, Sink sink, uint64_t request_id, const uint8_t* body, Py_ssize_t nbytes) except -1
    cdef int read_unbatched(
        self, Sink sink, uint64_t request_id, uint8_t opcode, bytes body, uint64_t revision,
    ) except -1
    cdef WriteBatch batch_for_version(self, uint8_t since)
    cdef uint8_t* propose(
        self, WriteBatch batch, Sink sink, uint64_t request_id, uint8_t opcode, uint8_t kind, Py_ssize_t nbytes,
    ) except? NULL
    cdef int read(self, Sink sink, uint64_t request_id, const uint8_t* body, Py_ssize_t nbytes) except -1
    cdef int read_key(
        self, Sink sink, uint64_t request_id, uint8_t consistency, const uint8_t* key, Py_ssize_t key_bytes,
    ) except -1
    cdef int reply_stale(self, Sink sink, uint64_t request_id, const uint8_t* key, Py_ssize_t key_bytes) except -1
