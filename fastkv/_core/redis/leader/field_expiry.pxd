# Deletes the expired fields of hashes. See field_expiry.pyx.

cimport cython
from libc.stdint cimport uint64_t

from fastkv._core.redis.context cimport Context
from fastkv._core.redis.leader.garbage cimport GarbageCollector


@cython.final
cdef class FieldExpiry:
    cdef Context context
    cdef GarbageCollector collector     # for its scans
    cdef uint64_t retry_at_ms
    cdef int fetches                    # since the last hash was done

    # Return the cluster time from which `expire` may find work, or 0 if no field has a deadline.
    cdef uint64_t due_ms(self) noexcept
    # Add deletions to the entry, for about this much work. Raises what `Engine.execute` raises.
    cdef int expire(self, Py_ssize_t work) except -1
