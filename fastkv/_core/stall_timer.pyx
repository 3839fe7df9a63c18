"""A timer that expires only if the event loop fails to reset it, and a sender that waits for it without the GIL."""

from libc.errno cimport EINTR, errno
from libc.stdint cimport uint64_t
from posix.time cimport CLOCK_MONOTONIC, itimerspec
from posix.unistd cimport close, read, write

import os


cdef extern from "<sys/timerfd.h>" nogil:
    enum: TFD_CLOEXEC, TFD_NONBLOCK
    int timerfd_create(int clock, int flags)
    int timerfd_settime(int fd, int flags, const itimerspec *value, itimerspec *previous)

cdef extern from "<sys/eventfd.h>" nogil:
    enum: EFD_CLOEXEC
    int eventfd(unsigned int value, int flags)

cdef extern from "<sys/socket.h>" nogil:
    enum: MSG_DONTWAIT, MSG_NOSIGNAL
    ssize_t send(int fd, const void *data, size_t nbytes, int flags)

cdef extern from "<poll.h>" nogil:
    enum: POLLIN
    struct pollfd:
        int fd
        short events
        short revents
    int poll(pollfd *fds, unsigned long count, int timeout_ms)


cdef class StallTimer:
    """Expires `delay_ms` after the last `reset`, and then every `interval_ms`."""

    cdef int _timer, _stop, _interval_ms
    cdef itimerspec _schedule

    def __cinit__(self):
        self._timer = self._stop = -1

    def __init__(self, int delay_ms, int interval_ms):
        self._timer = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC | TFD_NONBLOCK)
        self._stop = eventfd(0, EFD_CLOEXEC)
        if self._timer < 0 or self._stop < 0:
            raise OSError(errno, os.strerror(errno))
        self._interval_ms = interval_ms
        self._schedule.it_value.tv_sec = delay_ms // 1000
        self._schedule.it_value.tv_nsec = delay_ms % 1000 * 1000000
        self._schedule.it_interval.tv_sec = interval_ms // 1000
        self._schedule.it_interval.tv_nsec = interval_ms % 1000 * 1000000

    def __dealloc__(self):
        if self._timer >= 0:
            close(self._timer)
        if self._stop >= 0:
            close(self._stop)

    def reset(self):
        """Start the delay again."""
        if timerfd_settime(self._timer, 0, &self._schedule, NULL) < 0:
            raise OSError(errno, os.strerror(errno))

    def stop(self):
        """Make the current and all later calls of `send_records` return None."""
        cdef uint64_t one = 1
        if write(self._stop, &one, sizeof(one)) < 0:
            raise OSError(errno, os.strerror(errno))

    def send_records(self, int socket, bytes records not None, Py_ssize_t record_bytes):
        """Send one record at each expiry, without the GIL. Return the unsent records when the caller should add more.

        That is when none are left, or half are used and the stall is over. Return None after `stop`, or if the socket
        is full, closed or readable.
        """
        cdef const char *data = records
        cdef Py_ssize_t sent, total = len(records)
        if record_bytes <= 0:
            raise ValueError(f"invalid record size {record_bytes}: must be positive")
        with nogil:
            sent = self._send(socket, data, total, record_bytes)
        return None if sent < 0 else records[sent:]

    cdef Py_ssize_t _send(self, int socket, const char *data, Py_ssize_t total, Py_ssize_t step) noexcept nogil:
        cdef pollfd[3] fds
        cdef Py_ssize_t sent = 0
        cdef uint64_t expiries
        cdef int ready
        fds[0].fd, fds[1].fd, fds[2].fd = self._timer, self._stop, socket
        fds[0].events = fds[1].events = fds[2].events = POLLIN
        while sent + step <= total:
            ready = poll(fds, 3, 4 * self._interval_ms if 2 * sent >= total else -1)
            if ready == 0:
                break
            if ready < 0 and errno == EINTR:
                continue
            if ready < 0 or fds[1].revents or fds[2].revents:
                return -1
            if read(self._timer, &expiries, sizeof(expiries)) < 0:
                continue        # reset since the poll
            if send(socket, data + sent, step, MSG_DONTWAIT | MSG_NOSIGNAL) != step:
                return -1
            sent += step
        return sent
