"""The memory of a memtable: chunks that are filled one after the other.

A table of many keys takes large chunks, which have large pages. When it goes, it leaves them to the next one: the
kernel would have to clear new ones first, on the event loop.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t

from fastkv._core.state.huge_pages cimport advise_huge_pages

cdef Py_ssize_t CHUNK_BYTES = 1 << 18
cdef Py_ssize_t LARGE_CHUNK_BYTES = 32 << 20

cdef list spare = []        # large chunks of the arena that went last


@cython.no_gc
cdef class Arena:
    """Memory that is given out piece by piece. A chunk is a bytes object that nobody else sees."""

    def __cinit__(self):
        self.chunks = []

    def __dealloc__(self):
        spare[:] = [chunk for chunk in self.chunks if len(chunk) == LARGE_CHUNK_BYTES + 8]

    cdef void* allocate(self, Py_ssize_t nbytes) except NULL:
        cdef bytes chunk
        cdef void* at
        cdef Py_ssize_t chunk_bytes = LARGE_CHUNK_BYTES if self.is_large else CHUNK_BYTES
        nbytes = (nbytes + 7) & ~7
        self.nbytes += nbytes
        if nbytes > self.free_bytes:
            if nbytes > chunk_bytes // 4:      # it gets a chunk of its own, and leaves the open one open
                chunk_bytes = nbytes
            if spare and chunk_bytes == LARGE_CHUNK_BYTES:
                chunk = spare.pop()
            else:
                chunk = PyBytes_FromStringAndSize(NULL, chunk_bytes + 8)
            self.chunks.append(chunk)
            at = <void*>((<size_t>PyBytes_AS_STRING(chunk) + 7) & ~<size_t>7)
            if chunk_bytes == nbytes:
                return at
            self.free_at, self.free_bytes = <uint8_t*>at, chunk_bytes
            advise_huge_pages(at, chunk_bytes)
        at = self.free_at
        self.free_at += nbytes
        self.free_bytes -= nbytes
        return at
