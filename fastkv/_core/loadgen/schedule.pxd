# The send times and slot assignment of an open-loop load. See schedule.pyx.

from libc.stdint cimport uint32_t, uint64_t


# Identifies one slot of one connection.
cdef struct SlotRef:
    uint32_t link
    uint32_t slot


cdef class Schedule:
    cdef double interval_ns         # mean time between two requests
    cdef readonly uint64_t due_ns   # when the next request is due, on CLOCK_MONOTONIC
    cdef uint64_t random_state
    cdef int timer                  # a timerfd
    cdef SlotRef* places            # FIFO ring of free slots, so that all connections are used
    cdef uint64_t place_count
    cdef uint64_t places_taken
    cdef uint64_t places_freed

    cdef void advance(self) noexcept nogil
    cdef void arm(self) noexcept nogil
    cdef void clear_timer(self) noexcept nogil
    cdef void release(self, SlotRef place) noexcept nogil
    cdef bint take(self, SlotRef* place) noexcept nogil
