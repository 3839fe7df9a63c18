"""Reads a file page by page with pread, so that a missing or unreadable page gives an error code instead of a signal.

A compacted copy of a store has its leaves in key order and its values in leaf order, which is the order in which they
are read. Such a file is read through buffered windows, one per page kind. That makes O_DIRECT practical, where every
read goes to the disk, so a file that is read once does not evict anything from the page cache.
"""

from libc.errno cimport EINTR, errno
from libc.stdint cimport uint8_t, uint64_t
from libc.stdlib cimport free
from libc.string cimport memcpy
from posix.stdlib cimport posix_memalign

from fastkv._core.invariant cimport invariant

cdef extern from "<unistd.h>" nogil:
    ssize_t pread(int fd, void* into, size_t nbytes, long offset)


cdef class PageReader:
    """Reads the pages of one file. `window_bytes` is the read size: a multiple of the page size, or 0 for unbuffered.
    """

    def __cinit__(self):
        cdef int kind
        for kind in range(KINDS):
            self.windows[kind] = Window(NULL, 0, 0, 0)

    def __init__(self, int fd, size_t page_bytes, size_t window_bytes=0):
        self.fd = fd
        self.page_bytes = page_bytes
        self.ordered = window_bytes > 0
        if not self.ordered:
            return
        if window_bytes % page_bytes:
            raise ValueError(f"window size {window_bytes} is not a multiple of the page size {page_bytes}")
        # There is about one branch page per hundred leaves, so reading ahead of a branch page is useless.
        self.open_window(BRANCHES, page_bytes)
        self.open_window(LEAVES, window_bytes)
        self.open_window(VALUES, window_bytes)

    cdef int open_window(self, Kind kind, size_t nbytes) except -1:
        cdef Window* window = &self.windows[<int>kind]
        invariant(window.at == NULL, "a window was opened twice")
        if posix_memalign(<void**>&window.at, ALIGNMENT, nbytes):
            window.at = NULL
            raise MemoryError(f"out of memory allocating a window of {nbytes} bytes")
        window.capacity = nbytes
        return 0

    def __dealloc__(self):
        cdef int kind
        for kind in range(KINDS):
            free(self.windows[kind].at)

    cdef int read(self, Kind kind, uint64_t page, uint8_t* into, size_t nbytes) noexcept nogil:
        """Read `nbytes` starting at a page. Return 0, an errno value, or END_OF_FILE."""
        cdef uint64_t offset = page * self.page_bytes
        cdef size_t nread
        cdef Window* window = &self.windows[<int>kind]
        cdef int error
        if not self.ordered:
            return self.fetch(offset, into, nbytes, nbytes, &nread)
        while nbytes:
            if not window.offset <= offset < window.offset + window.nbytes:
                window.nbytes = 0
                window.offset = offset - offset % self.page_bytes
                error = self.fetch(
                    window.offset, window.at, window.capacity, offset - window.offset + 1, &window.nbytes)
                if error:
                    return error
            nread = min(nbytes, <size_t>(window.offset + window.nbytes - offset))
            memcpy(into, window.at + (offset - window.offset), nread)
            into += nread
            offset += nread
            nbytes -= nread
        return 0

    cdef int fetch(
        self, uint64_t offset, uint8_t* into, size_t capacity, size_t min_bytes, size_t* nread,
    ) noexcept nogil:
        """Read between `min_bytes` and `capacity` bytes, and store the count in `nread`."""
        cdef ssize_t got
        nread[0] = 0
        while nread[0] < min_bytes:
            got = pread(self.fd, into + nread[0], capacity - nread[0], <long>(offset + nread[0]))
            if got < 0 and errno == EINTR:
                continue
            if got < 0:
                return errno
            if got == 0:
                return END_OF_FILE
            nread[0] += got
        return 0
