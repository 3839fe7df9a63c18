# The table of write operations, one row each. See operations.pyx.
#
#   request (opcode) ──► log entry (kind) ──► decide(command, current record) ──► change and response payload

from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t


# A decoded command. `key` and `value` point into the body that it was parsed from.
cdef struct Command:
    const uint8_t* key
    const uint8_t* value            # the argument: the bytes after the key
    uint32_t value_len
    uint16_t key_len
    uint8_t kind
    uint8_t flags
    uint8_t db
    uint8_t key_type                # a KeyType; not 0 only with CommandFlag.TYPED
    uint64_t compare
    uint64_t lease
    uint64_t client_id
    uint64_t sequence


cdef enum Mutation:
    KEEP = 0                        # leave the key unchanged
    STORE = 1                       # write a new value
    REMOVE = 2


# The current record of a command's key.
cdef struct Found:
    const uint8_t* record           # NULL if the key does not exist
    size_t nbytes


# The mutation to apply and the response to send. All pointers are valid until the key changes.
cdef struct Change:
    Mutation mutation
    uint16_t status
    const uint8_t* value            # the new value is `value` followed by `more`; either may be empty
    size_t value_len
    const uint8_t* more
    size_t more_len
    const uint8_t* payload          # response payload; empty for most operations
    size_t payload_len
    uint8_t[32] scratch             # storage for a computed value or payload


ctypedef void (*Decide)(const Command* command, const Found* found, Change* change) noexcept nogil


cpdef enum Argument:
    NOTHING = 0
    VALUE = 1                       # arbitrary bytes
    NUMBER = 2                      # little-endian int64
    SUFFIX = 3                      # `u32 value limit | bytes`; the receiving node fills in the limit
    RANGE_END = 4                   # end of the range that starts at the key; empty means unbounded
    STEPS = 5                       # a transaction (see txn_codec.pyx); this type and those below have no key
    LEASE_REQUEST = 6               # `u8 LeaseOp | u8 1 if pausable | 6 × u8 0 | u64 lease | u64 ttl in ms`
    REVISION = 7                    # little-endian u64


cpdef enum KeyAccess:
    READS = 1                       # the response reveals the key's value
    WRITES = 2
    KEEPS_LEASE = 4                 # an expiring key keeps its lease or deadline


# Flags for the Redis commands that a request of another API stands for.
cpdef enum Equivalent:
    AS_GET = 1
    AS_SET = 2
    AS_DEL = 4
    AS_INCRBY = 8
    AS_APPEND = 16
    AS_SCAN = 32
    AS_EXPIRE = 64
    AS_FLUSHDB = 128
    AS_SELECT = 256


cdef struct Operation:
    const char* name
    uint8_t opcode                  # request opcode
    uint8_t kind                    # log entry kind
    uint8_t argument
    uint8_t access                  # KeyAccess flags
    uint16_t equivalents            # `Equivalent` flags: the Redis commands that a user needs for it
    Decide decide                   # NULL unless it is a single-key operation; `apply` handles the others


cdef inline bint has_key(const Operation* operation) noexcept nogil:
    return operation.argument < STEPS


# Return the maximum argument length for a value size limit. A transaction is limited only by its frame.
cdef inline size_t max_argument_bytes(const Operation* operation, size_t value_limit) noexcept nogil:
    if operation.argument == STEPS or operation.argument == REVISION:
        return <size_t>-1
    return value_limit + 4 if operation.argument == SUFFIX else value_limit


# Look up an operation by opcode or by entry kind. Return NULL if there is none.
cdef const Operation* operation_by_opcode(uint8_t opcode) noexcept nogil
cdef const Operation* operation_by_kind(uint8_t kind) noexcept nogil
