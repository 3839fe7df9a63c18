# WriteBuffer: a growable byte buffer for encoders. See buffer.pyx.

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy


cdef class WriteBuffer:
    cdef uint8_t* data
    cdef Py_ssize_t length
    cdef Py_ssize_t capacity

    cdef int _grow(self, Py_ssize_t needed) except -1
    cdef int put_u8(self, uint8_t value) except -1
    cdef int put_u16(self, uint16_t value) except -1
    cdef int put_u32(self, uint32_t value) except -1
    cdef int put_u64(self, uint64_t value) except -1
    cpdef bytes take(self)
    cpdef object clear(self)

    # Grow the buffer by `nbytes` and return a pointer to the new bytes, for the caller to fill. The pointer is valid
    # until the next call that may grow the buffer.
    cdef inline uint8_t* extend(self, Py_ssize_t nbytes) except NULL:
        cdef Py_ssize_t start = self.length
        if <size_t>nbytes > <size_t>(self.capacity - start) or self.data == NULL:       # also if it is negative
            self._grow(start + nbytes)
        self.length = start + nbytes
        return self.data + start

    cdef inline int put(self, const uint8_t* data, Py_ssize_t nbytes) except -1:
        cdef uint8_t* at = self.extend(nbytes)
        if nbytes:
            memcpy(at, data, nbytes)
        return 0
