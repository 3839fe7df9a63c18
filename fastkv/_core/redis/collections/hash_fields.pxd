# The fields of a hash, with their deadlines. See hash_fields.pyx. A *name* is `hashed(field)`.

from libc.stdint cimport int64_t, uint64_t

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.collections.collection cimport Collection
from fastkv._core.redis.context cimport Context


cdef enum:
    DEADLINES = 1                   # the numbers of the trees
    SCHEDULE = 2


cdef inline int64_t last_field_deadline_ms() noexcept:
    """Return Redis' limit, which is in the year 4199."""
    return (1LL << 46) - 1


# The functions that only read accept None for a missing hash, and raise KeyExpired like `Workspace.find`.
# Return a field's deadline, or 0.
cdef uint64_t field_deadline(Collection fields, bytes name) except? 0
cdef bint is_expired(Collection fields, bytes name) except -1
# Return the number of fields that have expired but are still stored. They are the first in SCHEDULE.
cdef Py_ssize_t count_expired(Collection fields) except -1
# Return the value of a field, or None if it is missing or has expired.
cdef bytes live_value(Collection fields, bytes name)

# Set the deadline of an existing field, or remove it with 0.
cdef int set_field_deadline(Collection fields, bytes name, uint64_t deadline_ms) except -1
# Set a field, and return whether it is new.
cdef bint put_field(Context c, Collection fields, Key field, Key value, bint keeps_deadline) except -1
# Delete a field, and return whether it was stored.
cdef bint delete_field(Collection fields, bytes name) except -1
