# The deletion of the pages of deleted collections. See garbage.pyx.

from fastkv._core.redis.workspace cimport Workspace


cdef class GarbageCollector:
    cdef Workspace workspace
    cdef bytes next_marker          # where the search for markers continues
    cdef bytes next_page            # where the deletion of the current collection continues; empty at its start
    cdef bint waited                # the last scan raised WouldBlock

    # Delete some pages in the workspace, if there is garbage. May raise WouldBlock.
    cdef int collect(self) except -1
    cdef list scan(self, bytes start, bytes end, Py_ssize_t limit)
