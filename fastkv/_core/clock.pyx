"""The clock of leases and of cluster time. A node reads it several times for each request."""

from libc.stdint cimport int64_t
from posix.time cimport CLOCK_BOOTTIME, clock_gettime, timespec


def boot_time_ns():
    """Return the nanoseconds since boot, including time spent suspended.

    `time.monotonic` stops while a machine is suspended, so a resumed leader would trust a lease that has expired.
    """
    cdef timespec now
    clock_gettime(CLOCK_BOOTTIME, &now)
    return <int64_t>now.tv_sec * 1_000_000_000 + now.tv_nsec
