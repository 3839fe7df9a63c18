"""The memory of a connection that bytes arrive in, and that requests are cut from in place.

The reader owns the memory that the socket receives into (asyncio.BufferedProtocol): `get_buffer` hands out its free
tail, `received` says how much of it was filled, a subclass takes from the front, and `compact` moves the rest there.

Memory is held only while there is something in it. A connection that says nothing costs none, however much it said
before; and since the allocator hands the same block out again, busy connections in effect share the blocks they
receive into. What is held is bounded by what was received.

The memory is a bytearray that is replaced and never resized. Event loops keep a view of it while they call us back;
the view keeps its bytearray alive, so that nothing here has to know when the loop is done with it.
"""

from cpython.bytearray cimport PyByteArray_AS_STRING, PyByteArray_FromStringAndSize
from cpython.memoryview cimport PyMemoryView_FromObject
from libc.stdint cimport uint8_t
from libc.string cimport memcpy, memmove


cdef class RecvBuffer:
    """What has been received and is not taken yet."""

    cdef int reserve(self) except -1:
        raise NotImplementedError(type(self).__name__)

    cdef int ensure_capacity(self, Py_ssize_t nbytes) except -1:
        """Have memory for so many bytes, what has been received included."""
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
        """`nbytes` of the memory handed out last have been filled. ValueError where there was less of it."""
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
        """Writable memory to receive into: what asyncio.BufferedProtocol.get_buffer returns, whatever the hint."""
        self.reserve()
        if self.view is None:
            self.view = PyMemoryView_FromObject(self.memory)
        return self.view[self.end:] if self.end else self.view

    def feed(self, const uint8_t[::1] data not None):
        """Take bytes that were received elsewhere; answers as the subclass's `frames` does."""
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
        """How much has been received that was not taken yet."""
        return self.end - self.start

    @property
    def held_bytes(self):
        """The memory that is held."""
        return self.capacity
