# What a client asks to have done to a key, as bytes. See command.pyx for the layout.

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.operations cimport Command, Operation


# Reads the body of a command. Answers a Status: OK, or what is wrong with it (INVALID_KEY, KEY_TOO_LARGE,
# VALUE_TOO_LARGE, INVALID_REQUEST). Needs no GIL and touches nothing outside [body, body + nbytes).
cdef int parse_command(
    const Operation* operation, const uint8_t* body, size_t nbytes, size_t value_limit, Command* out) noexcept nogil


# Describes a command that Python asks for; key and argument have to outlive it. ValueError for what is none.
cdef int init_command(
    Command* out, const Operation* operation, bytes key, bytes value, compare, lease, session) except -1
cdef Py_ssize_t command_bytes(const Command* command) noexcept nogil
# Writes the body of a command: so many bytes.
cdef void write_command(const Command* command, uint8_t* at) noexcept nogil


# Where the key of a command is, for whoever wants a look at it before the command is read; NULL where there is none.
cdef const uint8_t* peek_key(const uint8_t* body, size_t nbytes, Py_ssize_t* key_len) noexcept nogil


# Whether a command's client id is an idempotency key, the other half of which is its sequence; else it is a session's.
cdef inline bint is_idempotency_key(uint64_t client_id) noexcept nogil:
    return client_id >> 63


# Reads the body of an entry that opens a session; `number` is 0 where the entry's index is its id. Answers a Status.
cdef int parse_session(const uint8_t* body, size_t nbytes, uint32_t* limit, uint64_t* number) noexcept nogil
