# A connection's receive buffer. See recv_buffer.pyx.

from libc.stdint cimport uint8_t

cdef enum:
    READ_BYTES = 65536      # space for one socket read
    GROWTH = 4              # the buffer for a long request is at most this multiple of the bytes received


cdef class RecvBuffer:
    cdef bytearray memory               # None while there are no unconsumed bytes
    cdef object view                    # memoryview of all of `memory`, created lazily
    cdef uint8_t* data                  # points into `memory`
    cdef Py_ssize_t capacity
    cdef Py_ssize_t start               # offset of the first unconsumed byte
    cdef Py_ssize_t end                 # offset after the last byte received

    # Make space at data + end: at least one byte, usually 64 KiB. Subclasses know how many bytes they expect.
    cdef int reserve(self) except -1
    cdef int ensure_capacity(self, Py_ssize_t nbytes) except -1
    cpdef object received(self, Py_ssize_t nbytes)
    # Move the unconsumed bytes to the front, or free the memory if there are none.
    cdef void compact(self) noexcept
    cpdef object get_buffer(self, Py_ssize_t hint=*)
