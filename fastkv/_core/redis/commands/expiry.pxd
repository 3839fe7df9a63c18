# Deadlines, for the commands that have expiry options. See expiry.pyx.

from libc.stdint cimport int64_t, uint64_t

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.staging.workspace cimport Value


# How a time is given: seconds from now, unless these flags say otherwise.
cdef enum:
    IN_MS = 0x01
    ABSOLUTE = 0x02


# Parse the positive time of an option such as `EX 10`, and return the deadline.
cdef int64_t to_deadline_ms(Context c, Key text, int form) except -1
# Return the lease field for a deadline in the future.
cdef uint64_t lease_until(int64_t deadline_ms) noexcept
# Give a key that has just been read a deadline, or delete the key if that has passed.
cdef int set_deadline(Context c, Key key, Value value, int64_t deadline_ms) except -1
# Remove the deadline or lease of such a key, and return whether it had one.
cdef bint make_persistent(Context c, Key key, Value value) except -1
