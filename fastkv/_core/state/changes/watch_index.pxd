# Matches changes to watchers. See watch_index.pyx.

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.state.changes.edited_values cimport EditedValues
from fastkv._core.state.changes.history cimport Event


cdef class WatchGroup:
    cdef readonly bytes start
    cdef readonly object end            # None for the single key `start`; empty means unbounded
    cdef bytes prefix                   # that all of its keys have
    cdef readonly bint with_prev
    cdef readonly int causes            # bit mask of 1 << Cause
    cdef readonly uint64_t notifications    # bit mask of 1 << KeyEvent; if not 0, it replaces `causes`
    cdef WriteBuffer out
    cdef public object watches          # the group's watchers; opaque to this module
    # 0, or the revision at which collecting has stopped: it lacks a value, or there were too many events.
    cdef readonly uint64_t stopped_at

    # Encode an event if the group wants it, and return its size.
    cdef Py_ssize_t add_event(self, const Event* event, EditedValues values) except -1
    cdef bint matches(self, const Event* event)


cdef enum:
    SLOTS = 8192


cdef class WatchIndex:
    cdef dict keys                      # key -> [WatchGroup]
    cdef dict prefixes                  # prefix -> [WatchGroup]
    cdef dict lengths                   # prefix length -> number of groups
    cdef bytes each_length              # the keys of `lengths`, packed as uint16_t
    cdef uint32_t slots[SLOTS]          # counting filter: watched keys and prefixes per digest % SLOTS
    cdef readonly Py_ssize_t count
    cdef Py_ssize_t left_bytes          # that the current `collect` may still encode
    cdef EditedValues values            # of the current `collect`

    cdef list group_list(self, WatchGroup group)
    cdef int update_filter(self, WatchGroup group, int delta) except -1
    cdef int offer(self, WatchGroup group, const Event* event, list touched) except -1
    cdef bint may_match(self, const Event* event)
    cdef bint filter_contains(self, const uint8_t* start, Py_ssize_t nbytes) noexcept nogil
