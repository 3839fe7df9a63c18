# A fixed-size table of upper bounds on the revision at which each key was last deleted. See delete_revisions.pyx.

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer


cdef class DeleteRevisions:
    cdef bytearray revisions            # one u64 per key group; None until an entry first queries the table
    cdef WriteBuffer pending            # the group (u16) of each key that the current entry deleted
    cdef bint needs_commit              # the current entry deleted a key or made the first query
    cdef readonly uint64_t digest       # contribution to the state hash
    cdef bint changed

    # Return a revision after which the key was not deleted. `revision` is the current revision.
    cdef uint64_t last(self, const uint8_t* key, Py_ssize_t key_len, uint64_t revision) noexcept
    # Record that the current entry deletes a key. This can be rolled back until `commit`.
    cdef int add_pending(self, const uint8_t* key, Py_ssize_t key_len) except -1
    cdef void rollback(self) noexcept
    # Finish the current entry, which leaves the state at `revision`.
    cdef int commit(self, uint64_t revision) except -1
    cdef int set_record(self, bytes record) except -1
