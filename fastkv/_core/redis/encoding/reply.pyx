"""Handlers write their replies as RESP, which reaches the client unchanged. A script parses it again, as in Redis."""

from cpython.conversion cimport PyOS_double_to_string
from cpython.mem cimport PyMem_Free
from libc.math cimport fabs, floor, isfinite, isnan
from libc.stdint cimport int64_t, uint8_t
from libc.stdio cimport snprintf
from libc.stdlib cimport atoi
from libc.string cimport memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.decimal cimport write_decimal
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.redis.encoding.slices cimport borrow

from fastkv._core.redis.errors import over_limit

cdef enum:
    DOUBLE_BYTES = 32

cdef double MAX_PLAIN_INTEGER = 2.0 ** 62


cdef int shortest_digits(double number, char* digits, int* exponent) except -1:
    """Find the fewest digits that, times 10 ** `exponent`, are parsed as this positive number. Return their count."""
    cdef char* text = PyOS_double_to_string(number, b"r", 0, 0, NULL)
    cdef const char* at = text
    cdef bint in_fraction = False
    cdef int count = 0
    exponent[0] = 0
    while at[0] and at[0] != b"e":
        exponent[0] -= in_fraction
        if at[0] == b".":
            in_fraction = True
        elif count or at[0] != b"0":
            digits[count] = at[0]
            count += 1
        at += 1
    exponent[0] += atoi(at + 1) if at[0] else 0
    digits[count] = 0
    PyMem_Free(text)
    return count


cdef int write_shortest(char* text, double number) except -1:
    """Format a finite number other than 0, with an exponent where Redis uses one. Return the length."""
    cdef char[DOUBLE_BYTES] digits
    cdef int exponent = 0, count = shortest_digits(fabs(number), digits, &exponent), whole = count + exponent
    cdef const char* sign = <const char*>b"-" if number < 0 else <const char*>b""
    cdef const char* zeros = b"0000000"
    if exponent > 7 or (exponent <= -7 and abs(whole - 1) >= 4):
        if count == 1:
            return snprintf(text, DOUBLE_BYTES, "%s%ce%+d", sign, digits[0], whole - 1)
        return snprintf(text, DOUBLE_BYTES, "%s%c.%.16se%+d", sign, digits[0], digits + 1, whole - 1)
    if exponent >= 0:
        return snprintf(text, DOUBLE_BYTES, "%s%.17s%.*s", sign, digits, exponent, zeros)
    if whole <= 0:
        return snprintf(text, DOUBLE_BYTES, "%s0.%.*s%.17s", sign, -whole, zeros, digits)
    return snprintf(text, DOUBLE_BYTES, "%s%.*s.%s", sign, whole, digits, digits + whole)


cdef Key write_double(char* text, double number) except *:
    """Format a number in a buffer of DOUBLE_BYTES."""
    if not number or not isfinite(number):
        return Key(<const uint8_t*>text, snprintf(text, DOUBLE_BYTES, "%g", fabs(number) if isnan(number) else number))
    if fabs(number) <= MAX_PLAIN_INTEGER and number == floor(number):
        return Key(<const uint8_t*>text, write_decimal(<int64_t>number, <uint8_t*>text))
    return Key(<const uint8_t*>text, write_shortest(text, number))


cdef bytes format_double(double number):
    cdef char[DOUBLE_BYTES] text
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
        cdef char[DOUBLE_BYTES] buffer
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
