# The encoding of write commands. See command.pyx for the layout.

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.codes cimport CommandFlag, Kind
from fastkv._core.operations cimport Command, Operation


cdef enum:
    KEEP_FLAGS = 0xC0                   # CommandFlag.KEEP_VALUE and KEEP_LEASE


# Return the flags that a node adds to a client's command, to select the newest rules for applying it.
cdef inline uint8_t node_flags(uint8_t kind) noexcept nogil:
    if kind == Kind.ENTRY_TXN:
        return <int>CommandFlag.LARGE_RESULTS
    return <int>CommandFlag.STRICT if kind == Kind.ENTRY_LEASE else 0


# Parse a command body. Returns a Status: OK, INVALID_KEY, KEY_TOO_LARGE, VALUE_TOO_LARGE or INVALID_REQUEST. Needs no
# GIL and reads nothing outside [body, body + nbytes).
cdef int parse_command(
    const Operation* operation, const uint8_t* body, size_t nbytes, size_t value_limit, Command* out) noexcept nogil


# Fill `out` from Python arguments; `key` and `value` must outlive it. Raises ValueError for an invalid command.
cdef int init_command(
    Command* out, const Operation* operation, bytes key, bytes value, compare, lease, session) except -1
cdef Py_ssize_t command_bytes(const Command* command) noexcept nogil
# Write a command body, which takes `command_bytes(command)` bytes.
cdef void write_command(const Command* command, uint8_t* at) noexcept nogil


# Locate a command's key without parsing the command. Returns NULL if the body is too short.
cdef const uint8_t* peek_key(const uint8_t* body, size_t nbytes, Py_ssize_t* key_len) noexcept nogil


# Return whether a client id is half of an idempotency key (the sequence is the other half) rather than a session id.
cdef inline bint is_idempotency_key(uint64_t client_id) noexcept nogil:
    return client_id >> 63


# Return whether an idempotency key is one that a node has made for its own retries. See state/idempotency.pyx.
cdef inline bint is_node_key(uint64_t client_id) noexcept nogil:
    return client_id >> 32 == 0xFFFF_FFFFU


# Return whether a command has a client's idempotency key, which is kept for a time.
cdef inline bint has_client_key(const Command* command) noexcept nogil:
    return is_idempotency_key(command.client_id) and not is_node_key(command.client_id)


cdef inline bint replaces_type(const Command* command) noexcept nogil:
    return command.kind == Kind.ENTRY_PUT and command.flags & CommandFlag.REPLACE_TYPE


# Parse the body of an entry that opens a session. `number` is 0 if the entry's index is the id. Returns a Status.
cdef int parse_session(const uint8_t* body, size_t nbytes, uint32_t* limit, uint64_t* number) noexcept nogil
