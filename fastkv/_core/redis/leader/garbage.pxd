# The deletion of the pages of deleted collections. See garbage.pyx.

from fastkv._core.redis.staging.workspace cimport Workspace


cdef class GarbageCollector:
    cdef Workspace workspace
    cdef bytes next_marker          # where the search for markers continues
    cdef bytes next_page            # where the deletion of the current collection continues; empty at its start
    cdef bint waited                # the last scan raised WouldBlock
    cdef Py_ssize_t owed            # pages to delete for what the entries so far have written

    # Delete some pages in the workspace, if there is garbage. The entry grows by `limit_bytes` at most, or by a small
    # minimum. May raise WouldBlock.
    cdef int collect(self, Py_ssize_t limit_bytes) except -1
    # Count the writes of the entry. Call it once, before `collect`.
    cdef void note_writes(self) noexcept
    # Return whether the next entry should only collect.
    cdef bint is_behind(self) noexcept
    cdef list scan(self, bytes start, bytes end, Py_ssize_t limit)
    cdef int delete(self, bytes key) except -1
