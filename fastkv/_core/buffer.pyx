"""A growable byte buffer. Frames, entries and results are encoded into it without allocating an object for each."""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdlib cimport free, realloc

from fastkv._core.cursor cimport store_u16, store_u32, store_u64
from fastkv._core.invariant cimport invariant

cdef Py_ssize_t FIRST_CAPACITY = 512
# A buffer that grew beyond this size frees its memory when cleared, so that idle connections stay small.
cdef Py_ssize_t MAX_IDLE_CAPACITY = 1 << 20


cdef class WriteBuffer:
    """An append-only byte buffer that doubles its capacity as needed."""

    def __cinit__(self):
        self.data = NULL
        self.length = 0
        self.capacity = 0

    def __dealloc__(self):
        free(self.data)

    cdef int _grow(self, Py_ssize_t needed) except -1:
        cdef Py_ssize_t capacity = self.capacity if self.capacity else FIRST_CAPACITY
        cdef uint8_t* grown
        invariant(needed >= self.length, "a buffer was extended by a negative length")
        while capacity < needed:
            capacity *= 2
        grown = <uint8_t*>realloc(self.data, capacity)
        if grown == NULL:
            raise MemoryError(f"out of memory allocating a buffer of {capacity} bytes")
        self.data = grown
        self.capacity = capacity
        return 0

    cdef int put_u8(self, uint8_t value) except -1:
        self.extend(1)[0] = value
        return 0

    cdef int put_u16(self, uint16_t value) except -1:
        store_u16(self.extend(2), value)
        return 0

    cdef int put_u32(self, uint32_t value) except -1:
        store_u32(self.extend(4), value)
        return 0

    cdef int put_u64(self, uint64_t value) except -1:
        store_u64(self.extend(8), value)
        return 0

    cpdef bytes take(self):
        """Return the contents and empty the buffer."""
        cdef bytes taken = PyBytes_FromStringAndSize(<char*>self.data, self.length) if self.length else b""
        self.clear()
        return taken

    cpdef object clear(self):
        """Empty the buffer, and free its memory if it has grown large."""
        self.length = 0
        if self.capacity > MAX_IDLE_CAPACITY:
            free(self.data)
            self.data = NULL
            self.capacity = 0
        return None

    def trim(self):
        """Free the memory of an empty buffer."""
        if not self.length:
            free(self.data)
            self.data, self.capacity = NULL, 0

    def write(self, const uint8_t[::1] data not None):
        """Append bytes."""
        if data.shape[0]:
            self.put(&data[0], data.shape[0])

    def __len__(self):
        return self.length

    def __bytes__(self):
        return PyBytes_FromStringAndSize(<char*>self.data, self.length) if self.length else b""
