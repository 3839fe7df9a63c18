# Parsing of transactions, and validation of commands before they are proposed. See txn_codec.pyx.

from libc.stdint cimport int64_t, uint16_t, uint32_t, uint8_t

from fastkv._core.cursor cimport Cursor
from fastkv._core.log.entry cimport EntryBatch
from fastkv._core.operations cimport Command, Operation


cpdef enum:
    MAX_LEVELS = 129                # of nested transactions, as in etcd by default; see docs/adr/0117
    STEPS_PER_RANGE = 16            # checking a deleted range takes as long as checking this many keys


# The start of a transaction: the number of comparisons, and the number of steps in each branch.
cdef struct TxnHeader:
    int compares
    int then
    int otherwise
    uint16_t flags                  # TXN_ETCD_RULES and TXN_WIDE


# A condition on one key, or on every key in [key, end); an empty `end` is unbounded.
cdef struct Compare:
    const uint8_t* key
    const uint8_t* end
    const uint8_t* operand          # a value, or a u64
    uint32_t operand_len
    uint16_t key_len
    uint16_t end_len
    bint is_range
    uint8_t what                    # CompareTarget
    uint8_t relation
    uint8_t db


# A request without an id: an opcode and a frame body.
cdef struct Step:
    const uint8_t* body
    uint32_t nbytes
    uint8_t opcode
    uint8_t db


cdef struct ScanStep:
    const uint8_t* start
    const uint8_t* end
    uint16_t start_len
    uint16_t end_len
    uint32_t limit
    uint32_t limit_bytes
    uint8_t flags


# What a command requires in order to be executed.
cdef struct Requirements:
    bint time                       # it has a relative TTL or an idempotency key, so the log needs the time
    bint log                        # false for a read-only transaction
    bint space                      # it may add data
    bint lease                      # it grants or names a lease
    bint replaces_type              # it has a put that needs KEPT_TYPE_MIN_VERSION
    uint32_t writes                 # of a transaction, in both branches; otherwise 0
    uint8_t last_db                 # the highest database that it names


# Each reads the next element. Returns 0, or -1 if it is invalid. `db` is the database of the transaction.
cdef int read_txn_header(Cursor* cursor, TxnHeader* out) noexcept nogil
cdef int read_compare(Cursor* cursor, uint8_t db, Compare* out) noexcept nogil
cdef int read_step(Cursor* cursor, uint8_t db, Step* out) noexcept nogil
# The same, for the whole body of a step.
cdef int read_get_step(const Step* step, const uint8_t** key, uint16_t* key_len) noexcept nogil
cdef int read_scan_step(const Step* step, ScanStep* out) noexcept nogil
# Parse the command of a valid step, and return its operation. Returns NULL for a GET or a SCAN.
cdef const Operation* read_command_step(const Step* step, Command* out) noexcept nogil
# Parse an entry, and return its operation; NULL unless it is a client's command.
cdef const Operation* read_entry(EntryBatch batch, Py_ssize_t index, Command* command) except? NULL

# Return how many comparisons and steps a transaction may have, given `limits.request_memory_bytes`.
cpdef int64_t step_limit(int64_t memory_bytes) noexcept
# Check that a parsed command can succeed at all. Returns a Status. Needs the GIL, because it uses module-level scratch
# memory. Only the node that admits a command limits its steps.
cdef int check_command(
    const Operation* operation, const Command* command, size_t value_limit, Requirements* needs, int64_t max_steps=*,
) noexcept
# Parse and check a client's command, and place it in database `db`. Returns a Status.
cdef int check_request(
    const Operation* operation, const uint8_t* body, size_t nbytes, uint8_t db, size_t value_limit, int64_t max_steps,
    Command* out, Requirements* needs,
) noexcept
# Write this node's value limit into the appends of an entry that ends at `end`, so that all nodes apply it identically.
cdef void complete_command(
    const Operation* operation, const Command* command, uint8_t* end, size_t value_limit) noexcept nogil
cdef bint is_keep_alive(const Operation* operation, const Command* command) noexcept nogil
# Return the length of the longest value in a command that was refused as VALUE_TOO_LARGE.
cdef size_t longest_value(
    const Operation* operation, const uint8_t* body, size_t nbytes, int depth=*) noexcept nogil
