"""Handlers write their replies as RESP, which reaches the client unchanged. A script parses it again, as in Redis."""

from libc.math cimport fabs, floor, isinf
from libc.stdint cimport int64_t, uint8_t
from libc.stdio cimport snprintf
from libc.string cimport memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.decimal cimport write_decimal

from fastkv._core.redis.errors import over_limit

cdef double EXACT_INTEGERS = 1e15


cdef bytes format_double(double number):
    cdef char[32] text
    if isinf(number):
        return b"inf" if number > 0 else b"-inf"
    if number and fabs(number) < EXACT_INTEGERS and number == floor(number):        # much faster than printf
        return text[:write_decimal(<int64_t>number, <uint8_t*>text)]
    return text[:snprintf(text, sizeof(text), "%.17g", number)]


cdef bytes one_line(bytes text):
    """Replace line breaks, after which a client would read the rest as the next reply."""
    return text.replace(b"\r", b" ").replace(b"\n", b" ")


cdef class Reply(WriteBuffer):
    """The replies of consecutive requests."""

    def __cinit__(self):
        self.protocol = 2

    cdef int check_limit(self, Py_ssize_t more_bytes) except -1:
        if self.length + more_bytes - self.start > self.limit_bytes:
            raise over_limit(self.limit, self.length + more_bytes - self.start, self.limit_bytes)
        return 0

    cdef int line(self, uint8_t prefix, int64_t number) except -1:
        """Write a line with a number: an integer, or the header of a bulk string or an aggregate."""
        cdef uint8_t* at = self.extend(24)
        cdef Py_ssize_t nbytes = 1 + write_decimal(number, at + 1)
        at[0], at[nbytes], at[nbytes + 1] = prefix, b"\r", b"\n"
        self.length -= 22 - nbytes
        return self.check_limit(0)

    cdef int ok(self) except -1:
        return self.put(b"+OK\r\n", 5)

    cdef int status(self, bytes text) except -1:
        text = b"+" + one_line(text) + b"\r\n"
        self.check_limit(len(text))
        return self.put(text, len(text))

    cdef int error(self, bytes text) except -1:
        text = b"-" + one_line(text.strip(b"\r\n")) + b"\r\n"
        self.check_limit(len(text))
        return self.put(text, len(text))

    cdef int integer(self, int64_t number) except -1:
        return self.line(b":", number)

    cdef int number(self, double number) except -1:
        cdef bytes text = format_double(number)
        if self.protocol == 2:
            return self.bulk(text)
        text = b"," + text + b"\r\n"
        return self.put(text, len(text))

    cdef int bulk(self, bytes data) except -1:
        return self.null() if data is None else self.bulk_span(data, len(data))

    cdef int bulk_span(self, const uint8_t* data, Py_ssize_t nbytes) except -1:
        cdef uint8_t* at
        self.line(b"$", nbytes)
        self.check_limit(nbytes + 2)
        at = self.extend(nbytes + 2)
        memcpy(at, data, nbytes)
        at[nbytes], at[nbytes + 1] = b"\r", b"\n"
        return 0

    cdef int bulks(self, list elements) except -1:
        cdef bytes element
        for element in elements:
            self.bulk(element)
        return 0

    cdef int null(self) except -1:
        return self.put(b"_\r\n", 3) if self.protocol == 3 else self.put(b"$-1\r\n", 5)

    cdef int null_array(self) except -1:
        return self.put(b"_\r\n", 3) if self.protocol == 3 else self.put(b"*-1\r\n", 5)

    cdef int array(self, Py_ssize_t count) except -1:
        return self.line(b"*", count)

    cdef int map(self, Py_ssize_t pairs) except -1:
        return self.line(b"%", pairs) if self.protocol == 3 else self.line(b"*", 2 * pairs)

    cdef int set(self, Py_ssize_t count) except -1:
        return self.line(b"~", count) if self.protocol == 3 else self.line(b"*", count)
