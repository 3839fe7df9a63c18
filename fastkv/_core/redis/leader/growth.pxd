# Refuses the requests that would add data to a full database or disk. See growth.pyx.

cimport cython
from libc.stdint cimport int64_t, uint8_t

from fastkv._core.redis.staging.workspace cimport Workspace
from fastkv._core.state.capacity.quotas cimport Quotas


cpdef enum DiskState:
    DISK_FREE = 0
    DISK_SHORT = 1                  # it may soon be full
    DISK_FULL = 2                   # only the reserve is left
    DISK_EXHAUSTED = 3              # what is left of the reserve is needed for deletions


@cython.final
cdef class GrowthLimiter:
    cdef Workspace workspace
    cdef Quotas quotas
    cdef public DiskState disk
    cdef public Py_ssize_t disk_room_bytes      # the most that one request may write while the disk is short
    cdef Py_ssize_t eviction_work       # charged for each write that makes an eviction necessary
    cdef int64_t[256] pending       # the growth of each database, and of the CLUSTER, that is not applied
    cdef int64_t[256] in_flight     # the part of it from before the current entry
    cdef int64_t[256] credit        # what each database's workers may add while it is full
    cdef int64_t[256] spent         # what credit has added to each database, and to the CLUSTER, at its quota
    cdef int64_t[256] growth        # of the current request
    cdef uint8_t[256] lasting_types     # a bit for each KeyType that it writes without an expiry

    cdef inline bint is_active(self) noexcept:
        return self.quotas.any_limit or self.disk != DISK_FREE

    cdef void begin_entry(self) noexcept
    # Keep counting the entry's growth, until the result is passed to `retire`.
    cdef bytes finish_entry(self)
    cdef void retire(self, bytes growth) noexcept
    # Count the changes of the request that is about to finish. Raises Abort if it must be refused, unless `forced`.
    cdef int admit_request(self, bint forced) except -1
    cdef void count(self, uint8_t db, int64_t nbytes) noexcept
    # Slow the writers of caches if eviction has fallen behind, or let them go faster.
    cdef void pace(self, bint is_behind) noexcept
    cdef int64_t room(self, uint8_t db, int scope) noexcept
    cdef bint is_nearly_full(self, uint8_t db) noexcept
    cdef void reset_credit(self, uint8_t db) noexcept
    cdef bint is_overdrawn(self, uint8_t db, int scope) noexcept
    cdef int measure(self, uint8_t* databases) except -1
    cdef int measure_pages(self, dict owners) except -1
    cdef int admit(self, uint8_t db, int lasting_types) except -1
    cdef object refusal(self, uint8_t db)
