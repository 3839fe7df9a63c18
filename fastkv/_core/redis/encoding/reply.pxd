# A buffer for RESP replies. See reply.pyx.

from libc.stdint cimport int64_t, uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.internal_key cimport Key
from fastkv._core.limits cimport Limit


cdef class Reply(WriteBuffer):
    cdef int protocol               # RESP version: 2 or 3
    cdef Py_ssize_t start           # where the current request's reply begins
    cdef Py_ssize_t limit_bytes     # a longer reply raises Abort
    cdef Limit limit                # which that is

    cdef int line(self, uint8_t prefix, int64_t number) except -1
    cdef int check_limit(self, Py_ssize_t more_bytes) except -1

    cdef int ok(self) except -1
    cdef int status(self, bytes text) except -1
    cdef int error(self, bytes text) except -1
    cdef int integer(self, int64_t number) except -1
    cdef int number(self, double number) except -1
    # Write a bulk string, or null for None.
    cdef int bulk(self, bytes data) except -1
    # The same for borrowed bytes, or null if they have no address.
    cdef int string(self, Key data) except -1
    # Write each element as a bulk string, without a header.
    cdef int bulks(self, list elements) except -1
    cdef int null(self) except -1
    cdef int null_array(self) except -1
    # Write the header of an aggregate. In RESP2, all are arrays, and a map has two elements per pair.
    cdef int array(self, Py_ssize_t count) except -1
    cdef int map(self, Py_ssize_t pairs) except -1
    cdef int set(self, Py_ssize_t count) except -1
    # Move the header that was written after the elements in [start, end) before them.
    cdef int move_header(self, Py_ssize_t start, Py_ssize_t end) except -1


# Format a double as Redis 7.4 does.
cdef bytes format_double(double number)
