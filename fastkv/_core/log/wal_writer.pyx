"""The thread that makes the write-ahead log durable.

It takes all queued jobs, writes each contiguous run with one `pwritev`, calls `fdatasync` once per file, and publishes
the ticket of the last job. If the caller waits for that ticket, it signals an eventfd that an event loop can watch.
Jobs that arrive meanwhile form the next batch: group commit without a timer. The thread never takes the GIL, so a busy
interpreter does not delay the disk, and a slow disk does not delay the interpreter.

The first error is final. After a failed `fdatasync`, the kernel may have dropped the dirty pages and cleared the error,
so a successful retry proves nothing. After a failed write, nothing may be written over or after the partial record. So
nothing more is written, no ticket becomes durable, and `collect`, `submit` and `wait` raise.

EINTR and short writes are not errors, and are continued. A write (never a sync) that finds the disk full is retried
with the same bytes at the same offset; meanwhile the writer is `full`.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.exc cimport PyErr_CheckSignals
from libc.errno cimport EAGAIN, EINTR, errno
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free
from libc.string cimport memcpy, memset
from posix.time cimport CLOCK_MONOTONIC, timespec
from posix.unistd cimport close, read

from fastkv._core.log.wal_thread cimport (
    BOUNDS, BUCKETS, EFD_CLOEXEC, EFD_NONBLOCK, FSYNC_BOUNDS_NS, Job, MAX_PADDING, SIG_SETMASK, Shared, eventfd, now_ns,
    pthread_cond_destroy, pthread_cond_init, pthread_cond_signal, pthread_cond_timedwait, pthread_condattr_destroy,
    pthread_condattr_init, pthread_condattr_setclock, pthread_condattr_t, pthread_create, pthread_join,
    pthread_mutex_destroy, pthread_mutex_init, pthread_mutex_lock, pthread_mutex_unlock, pthread_sigmask, reserve, run,
    sigfillset, sigset_t,
)

import os

cdef uint64_t FOREVER_NS = 0xFFFF_FFFF_FFFF_FFFF
cdef uint64_t CHECK_SIGNALS_NS = 100_000_000

FSYNC_BOUNDS_S = tuple([FSYNC_BOUNDS_NS[i] / 1e9 for i in range(BOUNDS)])
BATCH_BOUNDS = tuple([float(1 << power) for power in range(BOUNDS)])


# Not cleared by the cycle collector: the thread borrows the bytes in `_held` until __dealloc__ has joined it.
@cython.no_gc_clear
cdef class WalWriter:
    """Writes and syncs jobs in order, on a dedicated thread.

    Call submit, kick, collect, wait and close from one thread only. Files must stay open until their jobs are durable
    or the writer is closed. Call `close`, or use the writer as a context manager.
    """

    def __cinit__(self):
        cdef pthread_condattr_t attributes
        cdef sigset_t everything, before
        cdef int error
        memset(&self.shared, 0, sizeof(self.shared))
        memset(&self.staged, 0, sizeof(self.staged))
        self.running = False
        self.last_ticket = 0
        self._held = []
        self.shared.event_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)
        if self.shared.event_fd < 0:
            raise OSError(errno, os.strerror(errno))
        pthread_mutex_init(&self.shared.lock, NULL)
        pthread_condattr_init(&attributes)
        pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC)
        pthread_cond_init(&self.shared.work, &attributes)
        pthread_cond_init(&self.shared.done, &attributes)
        pthread_condattr_destroy(&attributes)
        # The thread inherits this mask, which leaves signals to the interpreter's main thread.
        sigfillset(&everything)
        pthread_sigmask(SIG_SETMASK, &everything, &before)
        error = pthread_create(&self.thread, NULL, run, &self.shared)
        pthread_sigmask(SIG_SETMASK, &before, NULL)
        if error:
            close(self.shared.event_fd)
            self.shared.event_fd = -1
            raise OSError(error, f"cannot start the write-ahead log thread: {os.strerror(error)}")
        self.running = True

    def __dealloc__(self):
        with nogil:
            self.stop_thread()
        if self.shared.event_fd >= 0:
            close(self.shared.event_fd)
        pthread_cond_destroy(&self.shared.work)
        pthread_cond_destroy(&self.shared.done)
        pthread_mutex_destroy(&self.shared.lock)
        free(self.shared.queued.items)
        free(self.shared.writing.items)
        free(self.staged.items)

    cdef int stop_thread(self) noexcept nogil:
        """Let the thread finish the queued jobs, and join it."""
        if not self.running:
            return 0
        self.running = False
        pthread_mutex_lock(&self.shared.lock)
        self.shared.stopping = True
        pthread_cond_signal(&self.shared.work)
        pthread_mutex_unlock(&self.shared.lock)
        pthread_join(self.thread, NULL)
        return 0

    cdef int check(self) except -1:
        """Raise if the writer has failed or is closed."""
        error = self.error
        if error is not None:
            raise error
        if not self.running:
            raise ValueError("the log writer is closed")
        return 0

    cdef int stage(self, Job* job) except -1:
        if reserve(&self.staged, self.staged.count + 1):
            raise MemoryError("out of memory queueing a log record")
        self.staged.items[self.staged.count] = job[0]
        self.staged.count += 1
        return 0

    def submit(self, int fd, uint64_t offset, bytes header not None, bytes payload not None, uint32_t padding,
               uint64_t ticket, uint32_t entries=0):
        """Queue one write: header, payload and `padding` zero bytes, contiguous at `offset` of `fd`.

        Nothing is written before `kick`, so that jobs submitted together share one sync. Both byte strings are kept
        alive, not copied, until their ticket is durable. Tickets must increase. `entries` is the number of log entries
        in the payload, for statistics.

        Raises ValueError for an invalid ticket or padding, and OSError after the first failure.
        """
        cdef Job job
        self.check()
        if padding > MAX_PADDING:
            raise ValueError(f"padding must be at most {MAX_PADDING} bytes, got {padding}")
        if ticket <= self.last_ticket:
            raise ValueError(f"ticket {ticket} does not follow {self.last_ticket}")
        job.fd = fd
        job.offset = offset
        job.header = <const uint8_t*>PyBytes_AS_STRING(header)
        job.header_bytes = PyBytes_GET_SIZE(header)
        job.payload = <const uint8_t*>PyBytes_AS_STRING(payload)
        job.payload_bytes = PyBytes_GET_SIZE(payload)
        job.padding = padding
        job.ticket = ticket
        job.entries = entries
        self._held.append((ticket, header, payload))
        self.stage(&job)
        self.last_ticket = ticket

    def kick(self):
        """Pass all submitted jobs to the thread. Does not block."""
        cdef Shared* shared = &self.shared
        cdef uint64_t durable
        cdef int error
        if self.staged.count == 0:
            return
        pthread_mutex_lock(&shared.lock)
        durable = shared.durable
        error = reserve(&shared.queued, shared.queued.count + self.staged.count)
        if error == 0:
            memcpy(shared.queued.items + shared.queued.count, self.staged.items, self.staged.count * sizeof(Job))
            shared.queued.count += self.staged.count
        pthread_mutex_unlock(&shared.lock)
        if error:
            raise MemoryError("out of memory queueing log records")
        pthread_cond_signal(&shared.work)       # after unlocking, or the thread would wake only to block on the lock
        self.staged.count = 0
        self.release_durable(durable)

    cdef int release_durable(self, uint64_t durable) except -1:
        """Release the buffers of the jobs that are durable."""
        cdef Py_ssize_t count = 0
        while count < len(self._held) and <uint64_t>(<tuple>self._held[count])[0] <= durable:
            count += 1
        if count:
            del self._held[:count]
        return 0

    def notify_at(self, uint64_t ticket):
        """Request one eventfd signal for when `ticket` is durable. Returns False, with no signal, if it already is.

        If several tickets are requested before the signal, the lowest applies. A failure is always signalled.
        """
        cdef Shared* shared = &self.shared
        cdef bint waits
        pthread_mutex_lock(&shared.lock)
        waits = shared.durable < ticket
        if waits and (shared.notify_at == 0 or ticket < shared.notify_at):
            shared.notify_at = ticket
        pthread_mutex_unlock(&shared.lock)
        return waits

    def fileno(self):
        """Return the eventfd. It becomes readable as `notify_at` requested, or on failure; then call `collect`."""
        return self.shared.event_fd

    def collect(self):
        """Clear the signal, release the buffers of durable jobs, and return the durable ticket.

        Raises OSError with the first errno if a write or sync has failed.
        """
        cdef uint64_t signals
        if self.shared.event_fd < 0:
            raise ValueError("the log writer is closed")
        while read(self.shared.event_fd, &signals, sizeof(signals)) < 0:
            if errno == EAGAIN:
                break
            if errno != EINTR:
                raise OSError(errno, os.strerror(errno))
        pthread_mutex_lock(&self.shared.lock)
        cdef uint64_t durable = self.shared.durable
        cdef bint has_failed = self.shared.error != 0
        pthread_mutex_unlock(&self.shared.lock)
        self.release_durable(durable)
        if has_failed:
            raise self.error
        return durable

    def wait(self, uint64_t ticket, timeout_s=None):
        """Wait until the ticket is durable. Returns False after `timeout_s` seconds (None: no timeout).

        Raises OSError with the first errno if a write or sync has failed, and ValueError if the ticket has not been
        passed to the thread with `kick`.
        """
        cdef Shared* shared = &self.shared
        cdef uint64_t until_ns = FOREVER_NS if timeout_s is None else now_ns() + <uint64_t>(timeout_s * 1e9)
        cdef uint64_t slice_ns
        cdef timespec until
        cdef bint reached, failed
        if ticket > self.last_ticket or self.staged.count and ticket >= self.staged.items[0].ticket:
            raise ValueError(f"ticket {ticket} has not been handed to the log writer")
        while True:
            # Wait in slices, so that Ctrl-C works while the disk hangs.
            slice_ns = min(until_ns, now_ns() + CHECK_SIGNALS_NS)
            until.tv_sec = <long>(slice_ns // 1_000_000_000)
            until.tv_nsec = <long>(slice_ns % 1_000_000_000)
            with nogil:
                pthread_mutex_lock(&shared.lock)
                while shared.durable < ticket and not shared.error:
                    if pthread_cond_timedwait(&shared.done, &shared.lock, &until):
                        break
                reached = shared.durable >= ticket
                failed = shared.error != 0
                pthread_mutex_unlock(&shared.lock)
            if reached:
                return True
            if failed:
                raise self.error
            if now_ns() >= until_ns:
                return False
            PyErr_CheckSignals()

    @property
    def durable_ticket(self):
        """The ticket up to which every job is on disk. It may be ahead of the last `collect`."""
        cdef uint64_t durable
        pthread_mutex_lock(&self.shared.lock)
        durable = self.shared.durable
        pthread_mutex_unlock(&self.shared.lock)
        return durable

    @property
    def error(self):
        """The first failure, or None. It is final."""
        cdef int error
        cdef bint syncing
        pthread_mutex_lock(&self.shared.lock)
        error = self.shared.error
        syncing = self.shared.sync_failed
        pthread_mutex_unlock(&self.shared.lock)
        if not error:
            return None
        what = "fdatasync" if syncing else "pwritev"
        return OSError(error, f"{what} of the write-ahead log failed, nothing more is written: {os.strerror(error)}")

    @property
    def full(self):
        """Whether the disk is full. The write is retried until it succeeds or the writer is closed."""
        cdef bint full
        pthread_mutex_lock(&self.shared.lock)
        full = self.shared.full
        pthread_mutex_unlock(&self.shared.lock)
        return full

    def stalled_ns(self):
        """Return how long the current write and sync have taken so far, in nanoseconds; 0 if idle."""
        cdef uint64_t since
        pthread_mutex_lock(&self.shared.lock)
        since = self.shared.busy_since_ns
        pthread_mutex_unlock(&self.shared.lock)
        return now_ns() - since if since else 0

    @property
    def fsync_seconds(self):
        """Histogram of sync durations: the counts for FSYNC_BOUNDS_S plus overflow, and the sum in seconds.

        Failed syncs are not counted.
        """
        return [self.shared.fsync_counts[i] for i in range(BUCKETS)], self.shared.fsync_total_ns / 1e9

    @property
    def batch_entries(self):
        """Histogram of log entries per group commit: the counts for BATCH_BOUNDS plus overflow, and the sum.

        Group commits without entries, such as a vote, are not counted.
        """
        return [self.shared.batch_counts[i] for i in range(BUCKETS)], float(self.shared.batch_total)

    def close(self):
        """Finish the jobs passed to `kick`, stop the thread and close the eventfd. Blocks on the disk. Idempotent.

        Does not report failure: check `error` and `durable_ticket`, which remain readable.
        """
        with nogil:
            self.stop_thread()
        if self.shared.event_fd >= 0:
            close(self.shared.event_fd)
            self.shared.event_fd = -1
        self.staged.count = 0
        self._held.clear()

    def __enter__(self):
        return self

    def __exit__(self, *exc_info):
        self.close()
