"""The memtable's allocator, which fills one chunk after another.

A memtable with many keys or pages uses large chunks backed by huge pages. They are reused by the next memtable, because
the kernel would have to zero new ones on the event loop.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t

from fastkv._core.state.memory.huge_pages cimport advise_huge_pages

cdef Py_ssize_t CHUNK_BYTES = 1 << 18
cdef Py_ssize_t large_chunk_bytes = 32 << 20

cdef list spare = []        # large chunks of the most recently freed arena


def limit_chunks(Py_ssize_t nbytes):
    """Lower the size of the large chunks of this process."""
    global large_chunk_bytes
    large_chunk_bytes = min(large_chunk_bytes, nbytes)
    spare.clear()


def release_spare_chunk():
    """Free one of the chunks that are kept for reuse, and return whether there was one. All would take too long."""
    if not spare:
        return False
    spare.pop()
    return True


@cython.no_gc
cdef class Arena:
    """A bump allocator. Each chunk is a private bytes object."""

    def __cinit__(self):
        self.chunks = []

    def __dealloc__(self):
        spare[:] = [chunk for chunk in self.chunks if len(chunk) == large_chunk_bytes + 8]

    cdef void* allocate(self, Py_ssize_t nbytes) except NULL:
        cdef bytes chunk
        cdef void* at
        cdef Py_ssize_t chunk_bytes = large_chunk_bytes if self.is_large else CHUNK_BYTES
        nbytes = (nbytes + 7) & ~7
        self.nbytes += nbytes
        if nbytes > self.free_bytes:
            if nbytes > chunk_bytes // 4:      # allocate a dedicated chunk and keep the current one open
                chunk_bytes = nbytes
            if spare and chunk_bytes == large_chunk_bytes:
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
