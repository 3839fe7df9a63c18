"""Handlers write their replies as RESP, which reaches the client unchanged. A script parses it again, as in Redis."""

from libc.math cimport fabs, floor
from libc.stdint cimport int64_t, uint8_t
from libc.stdio cimport snprintf
from libc.string cimport memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.decimal cimport write_decimal
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.redis.slices cimport borrow

from fastkv._core.redis.errors import over_limit

cdef double EXACT_INTEGERS = 1e15


cdef Key write_double(char* text, double number) noexcept:
    """Format a number in a buffer of 32 bytes."""
    if number and fabs(number) < EXACT_INTEGERS and number == floor(number):        # much faster than printf
        return Key(<const uint8_t*>text, write_decimal(<int64_t>number, <uint8_t*>text))
    return Key(<const uint8_t*>text, snprintf(text, 32, "%.17g", number))


cdef bytes format_double(double number):
    cdef char[32] text
    return key_bytes(write_double(text, number))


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
        cdef char[32] buffer
        cdef Key text = write_double(buffer, number)
        if self.protocol == 2:
            return self.string(text)
        self.put(b",", 1)
        self.put(text.at, text.nbytes)
        return self.put(b"\r\n", 2)

    cdef int bulk(self, bytes data) except -1:
        return self.null() if data is None else self.string(borrow(data))

    cdef int string(self, Key data) except -1:
        if data.at == NULL:
            return self.null()
        self.line(b"$", data.nbytes)
        self.check_limit(data.nbytes + 2)
        cdef uint8_t* at = self.extend(data.nbytes + 2)
        memcpy(at, data.at, data.nbytes)
        at[data.nbytes], at[data.nbytes + 1] = b"\r", b"\n"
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
