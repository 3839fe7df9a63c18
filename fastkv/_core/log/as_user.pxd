# The log entry for a command whose permission depends on the state that it is applied to. See as_user.pyx.

from libc.stdint cimport uint8_t, uint32_t, uint64_t


# The user who sent a command. `ranges` points into the bytes that were parsed.
cdef struct User:
    uint64_t user_id
    const uint8_t* ranges           # the key ranges that the user may write
    uint32_t ranges_bytes


# Parse the user at the start of `body`. Return its length in bytes, or -1 if it is invalid.
cdef Py_ssize_t parse_user(const uint8_t* body, size_t nbytes, User* out) noexcept nogil
# Parse the body of an ENTRY_AS_USER, and advance `body` and `nbytes` to its command. Return the command's kind, or -1
# if the entry is invalid.
cdef int unwrap(const uint8_t** body, Py_ssize_t* nbytes, User* user) noexcept nogil

cdef bint may_write(const User* user, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
cdef bint may_write_everything(const User* user) noexcept nogil
