# What the commands that edit strings share. See strings.pyx.

from libc.stdint cimport int64_t

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.staging.workspace cimport Value


cdef enum:
    REDIS_VALUE_BYTES = 512 << 20   # Redis' own limit; exceeding it is an ordinary error, which aborts no transaction


cdef inline bytes text_of(Value value):
    """Return a string, which is empty if the key is missing."""
    return b"" if value is None else value.data


# Return a string's length, or -1 if the key is missing. Call this before the next two, which cost only what they touch.
cdef Py_ssize_t open_string(Context c, Key key) except -2
# Return up to `nbytes` from an offset, valid until the workspace is used again.
cdef Key read_part(Context c, Key key, Py_ssize_t offset, Py_ssize_t nbytes) except *
# Overwrite a part, padding the string with zero bytes. It keeps its expiry, and is created if it is missing.
cdef int write_part(Context c, Key key, Py_ssize_t offset, Key data) except -1
# Store the successor of a string, which keeps its expiry. `old` may be None.
cdef int update(Context c, Key key, Value old, Key data, int event) except -1
# Like `clamp_range`, but as GETRANGE does it: an end before the string's start selects its first element.
cdef bint clamp_span(int64_t* start, int64_t* stop, int64_t length) noexcept
