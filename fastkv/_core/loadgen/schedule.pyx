"""The send times and slot assignment of an open-loop load. The times are random and independent of the server.

They follow a Poisson process, which models many independent clients. Fixed intervals at the same average rate would
hide the queueing that bursts cause.
"""

from libc.errno cimport errno
from libc.math cimport log
from libc.stdint cimport uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset
from posix.time cimport CLOCK_MONOTONIC, itimerspec
from posix.unistd cimport close as close_fd
from posix.unistd cimport read as read_fd

from fastkv._core.loadgen.epoll cimport TFD_NONBLOCK, TFD_TIMER_ABSTIME, timerfd_create, timerfd_settime
from fastkv._core.loadgen.splitmix cimport splitmix64


cdef class Schedule:
    """See `schedule.pyi`.

    Counters are written `self.x = self.x + 1`, because `self.x += 1` needs the GIL if `nonecheck` is enabled.
    """

    def __cinit__(self, double rate, uint32_t links, uint32_t depth, uint64_t seed, uint64_t start_ns):
        cdef SlotRef place
        self.timer = -1
        if not rate > 0:
            raise ValueError(f"rate must be greater than 0, got {rate}")
        self.interval_ns = 1e9 / rate
        self.random_state = seed
        self.due_ns = start_ns
        self.place_count = links * <uint64_t>depth
        self.places = <SlotRef*>calloc(self.place_count, sizeof(SlotRef))
        if self.places == NULL:
            raise MemoryError
        for place.slot in range(depth):
            for place.link in range(links):
                self.release(place)
        self.timer = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK)
        if self.timer < 0:
            raise OSError(errno, "timerfd_create")
        self.advance()

    def __dealloc__(self):
        free(self.places)
        if self.timer >= 0:
            close_fd(self.timer)

    cdef void advance(self) noexcept nogil:
        """Draw the time of the next request."""
        cdef double drawn = (<double>(splitmix64(&self.random_state) >> 11) + 1) / 9007199254740992.0       # (0, 1]
        self.due_ns = self.due_ns + <uint64_t>(-log(drawn) * self.interval_ns)

    cdef void arm(self) noexcept nogil:
        """Make the timer readable when the next request is due."""
        cdef itimerspec when
        memset(&when, 0, sizeof(when))
        when.it_value.tv_sec = <long>(self.due_ns // 1_000_000_000)
        when.it_value.tv_nsec = <long>(self.due_ns % 1_000_000_000)
        timerfd_settime(self.timer, TFD_TIMER_ABSTIME, &when, NULL)

    cdef void clear_timer(self) noexcept nogil:
        """Read the timer, so that it is not readable until it is armed again."""
        cdef uint64_t expirations
        read_fd(self.timer, &expirations, sizeof(expirations))

    cdef void release(self, SlotRef place) noexcept nogil:
        self.places[self.places_freed % self.place_count] = place
        self.places_freed = self.places_freed + 1

    cdef bint take(self, SlotRef* place) noexcept nogil:
        """Take the slot that has been free the longest. Returns False if there is none."""
        if self.places_taken == self.places_freed:
            return False
        place[0] = self.places[self.places_taken % self.place_count]
        self.places_taken = self.places_taken + 1
        return True

    def due_times(self, int count):
        """Draw and return the next `count` send times, in monotonic nanoseconds. For tests."""
        found = []
        for _ in range(count):
            found.append(self.due_ns)
            self.advance()
        return found
