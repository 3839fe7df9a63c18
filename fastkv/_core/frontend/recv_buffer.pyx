"""A connection's receive buffer, in which requests are parsed in place.

The reader owns the memory that the socket receives into (asyncio.BufferedProtocol). `get_buffer` returns the free tail,
`received` records how much of it was filled, a subclass consumes from the front, and `compact` moves the remainder to
the front.

Memory is held only while it contains unconsumed bytes, and is bounded by the bytes received. An idle connection holds
none. Because the allocator reuses the freed block, busy connections in effect share their buffers.

The memory is a bytearray that is replaced, never resized. The event loop keeps a view of it during callbacks; that view
keeps the old bytearray alive, so this code need not know when the loop has released it.
"""

from cpython.bytearray cimport PyByteArray_AS_STRING, PyByteArray_FromStringAndSize
from cpython.memoryview cimport PyMemoryView_FromObject
from libc.stdint cimport uint8_t
from libc.string cimport memcpy, memmove


cdef class RecvBuffer:
    """Bytes that were received and not yet consumed."""

    cdef int reserve(self) except -1:
        raise NotImplementedError(type(self).__name__)

    cdef int ensure_capacity(self, Py_ssize_t nbytes) except -1:
        """Grow the buffer to at least `nbytes`, including the bytes already received."""
        cdef bytearray larger
        if self.capacity < nbytes:
            larger = PyByteArray_FromStringAndSize(NULL, nbytes)
            if self.end:
                memcpy(PyByteArray_AS_STRING(larger), self.data, self.end)
            self.memory = larger
            self.view = None
            self.data = <uint8_t*>PyByteArray_AS_STRING(larger)
            self.capacity = nbytes
        return 0

    cpdef object received(self, Py_ssize_t nbytes):
        """Record that `nbytes` of the last `get_buffer` were filled. Raises ValueError if that buffer was smaller."""
        if not 0 <= nbytes <= self.capacity - self.end:
            raise ValueError(f"invalid receive count {nbytes}: the buffer has {self.capacity - self.end} bytes free")
        self.end += nbytes
        return None

    cdef void compact(self) noexcept:
        cdef Py_ssize_t rest = self.end - self.start
        if rest == 0:
            self.memory = None
            self.view = None
            self.data = NULL
            self.capacity = 0
        elif self.start:
            memmove(self.data, self.data + self.start, rest)
        self.start = 0
        self.end = rest

    cpdef object get_buffer(self, Py_ssize_t hint=-1):
        """Return writable memory to receive into, as asyncio.BufferedProtocol.get_buffer does. Ignores `hint`."""
        self.reserve()
        if self.view is None:
            self.view = PyMemoryView_FromObject(self.memory)
        return self.view[self.end:] if self.end else self.view

    def feed(self, const uint8_t[::1] data not None):
        """Append bytes that were received elsewhere, and return the subclass's `frames`."""
        cdef Py_ssize_t at = 0, part
        cdef list frames = []
        while at < data.shape[0]:
            self.reserve()
            part = min(self.capacity - self.end, data.shape[0] - at)
            memcpy(self.data + self.end, &data[at], part)
            self.end += part
            at += part
            frames += self.frames()
        return frames

    @property
    def pending_bytes(self):
        """The number of bytes received and not yet consumed."""
        return self.end - self.start

    @property
    def spare_bytes(self):
        """The unused memory. Room for the rest of a long request takes none until that arrives."""
        return max(0, self.capacity - <Py_ssize_t>GROWTH * (self.end - self.start))

    @property
    def held_bytes(self):
        """The size of the allocated buffer."""
        return self.capacity
