# What a client may have done to a key: one row for each operation. See operations.pyx.
#
#   request (opcode) ──► entry of the log (kind) ──► decide(command, the key as it is) ──► change and answer

from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t


# A decoded command; key and argument point into the body it was parsed from.
cdef struct Command:
    const uint8_t* key
    const uint8_t* value            # the argument: what follows the key
    uint32_t value_len
    uint16_t key_len
    uint8_t kind
    uint8_t flags
    uint64_t compare
    uint64_t lease
    uint64_t client_id
    uint64_t sequence


cdef enum Mutation:
    KEEP = 0                        # the key stays as it is
    STORE = 1                       # it gets a new value
    REMOVE = 2


# The value of a key, as a command finds it.
cdef struct Found:
    const uint8_t* record           # NULL where there is no such key
    size_t nbytes


# What becomes of the key, and what is answered. All pointers are good until the key changes.
cdef struct Change:
    Mutation mutation
    uint16_t status
    const uint8_t* value            # the new value in two parts, one behind the other: either may be empty
    size_t value_len
    const uint8_t* more
    size_t more_len
    const uint8_t* payload           # nothing, for most
    size_t payload_len
    uint8_t[32] scratch                # for a value or an answer that is made here


ctypedef void (*Decide)(const Command* command, const Found* found, Change* change) noexcept nogil


cpdef enum Argument:
    NOTHING = 0
    VALUE = 1                       # any bytes
    NUMBER = 2                      # a whole number of 64 bits, little-endian
    SUFFIX = 3                    # u32 longest value, any bytes. The node that takes the request fills in the limit
    RANGE_END = 4                       # where the range that begins with the key ends; nothing: it has no end
    STEPS = 5                       # a transaction, see txn_json.pyx; it has no key of its own, nor has the next
    LEASE_REQUEST = 6                        # `u8 LeaseOp | 7 × u8 0 | u64 lease | u64 ttl in ms`


cpdef enum KeyAccess:
    READS = 1                       # the answer tells what the key held
    WRITES = 2
    KEEPS_LEASE = 4                 # a key that ends some time ends then, as before


cdef struct Operation:
    const char* name
    uint8_t opcode                  # of the request
    uint8_t kind                    # of its entry in the log
    uint8_t argument
    uint8_t access                 # what it does to its key, as Touch
    uint8_t since                   # the version of the protocol that brought it
    Decide decide                   # NULL where it is about more than one key: `apply` knows how


cdef inline bint has_key(const Operation* operation) noexcept nogil:
    return operation.argument < STEPS


# How long its argument may be, where a value may have `value_limit` bytes. A transaction may be as long as its frame.
cdef inline size_t max_argument_bytes(const Operation* operation, size_t value_limit) noexcept nogil:
    if operation.argument == STEPS:
        return <size_t>-1
    return value_limit + 4 if operation.argument == SUFFIX else value_limit


# The operation of an opcode, or of a kind of entry; NULL where there is none.
cdef const Operation* operation_by_opcode(uint8_t opcode) noexcept nogil
cdef const Operation* operation_by_kind(uint8_t kind) noexcept nogil
