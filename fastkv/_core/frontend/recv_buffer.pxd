# The memory that a socket receives into, and what of it is not taken yet. See recv_buffer.pyx.

from libc.stdint cimport uint8_t

cdef enum:
    READ_BYTES = 65536      # room for one read of the socket
    GROWTH = 4              # the memory for something long is at most this multiple of what has arrived of it


cdef class RecvBuffer:
    cdef bytearray memory               # None while nothing has been received that is not taken yet
    cdef object view                    # of the whole memory, made on first need
    cdef uint8_t* data                  # the memory's bytes
    cdef Py_ssize_t capacity
    cdef Py_ssize_t start               # the first byte that is not taken yet
    cdef Py_ssize_t end                 # behind the last byte received

    # Makes room at data + end: at least one byte, usually 64 KiB. Subclasses know how much they wait for.
    cdef int reserve(self) except -1
    cdef int ensure_capacity(self, Py_ssize_t nbytes) except -1
    # nbytes have been received at data + end. ValueError where there was less room.
    cpdef object received(self, Py_ssize_t nbytes)
    # Moves what is not taken to the front, lets go of the memory where all is.
    cdef void compact(self) noexcept
    cpdef object get_buffer(self, Py_ssize_t hint=*)
