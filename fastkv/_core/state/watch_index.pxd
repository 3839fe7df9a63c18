# Who wants to hear of which changes. See watch_index.pyx.

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.state.history cimport Event


cdef class WatchGroup:
    cdef readonly bytes start
    cdef readonly object end            # None: of `start` alone; empty: no bound
    cdef readonly bint with_prev
    cdef readonly int causes            # bits: 1 << Cause
    cdef WriteBuffer out
    cdef public object watches          # whoever shares this interest, as the caller likes to keep them

    cdef int add_event(self, const Event* event, list touched) except -1
    cdef bint matches(self, const Event* event)


cdef enum:
    SLOTS = 8192


cdef class WatchIndex:
    cdef dict keys                      # key: [Interest]
    cdef dict prefixes                  # prefix: [Interest]
    cdef dict lengths                   # of prefixes: how many interests have one of that length
    cdef bytes each_length              # the keys of `lengths`, as a uint16_t each
    cdef uint32_t slots[SLOTS]          # how many keys and prefixes of interests have a digest that ends so
    cdef list ranges                    # those that are neither
    cdef readonly Py_ssize_t count

    cdef list group_list(self, WatchGroup group)
    cdef int update_filter(self, WatchGroup group, int delta) except -1
    cdef bint may_match(self, const Event* event)
    cdef bint filter_contains(self, const uint8_t* start, Py_ssize_t nbytes) noexcept nogil
