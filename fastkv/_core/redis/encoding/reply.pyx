"""Handlers write their replies as RESP, which reaches the client unchanged. A script parses it again, as in Redis."""

from cpython.conversion cimport PyOS_double_to_string
from cpython.mem cimport PyMem_Free
from libc.math cimport fabs, floor, frexp, isfinite, isnan
from libc.stdint cimport int64_t, uint64_t, uint8_t
from libc.stdio cimport snprintf
from libc.stdlib cimport atoi
from libc.string cimport memcpy, memmove

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.decimal cimport write_decimal
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.redis.encoding.slices cimport borrow

from fastkv._core.redis.errors import over_limit

cdef enum:
    DOUBLE_BYTES = 32
    MAX_FRACTION_BITS = 60          # ten times such a fraction fits 64 bits

cdef double MAX_PLAIN_INTEGER = 2.0 ** 62


cdef int fixed_point_digits(uint64_t number, int bits, char* digits, int* exponent) noexcept:
    """Do the same as `shortest_digits` for a fraction with this many bits, whose error may be below the last of them.

    This is the free-format algorithm from Steele and White, "How to print floating-point numbers accurately" (1990).
    """
    cdef uint64_t digit = 0, one = 1ULL << bits, rest = number & (one - 1), error = 1
    cdef int count = <int>write_decimal(number >> bits, <uint8_t*>digits) if number >= one else 0
    exponent[0] = 0
    while error <= rest <= one - error:
        digit, rest, error = 10 * rest >> bits, 10 * rest & (one - 1), 10 * error
        digits[count] = <char>(c"0" + digit)
        count += count > 0 or digit > 0
        exponent[0] -= 1
    if rest + error > one and (rest >= error or 2 * rest + (digit & 1) > one):
        count += not count
        digits[count - 1] += 1
    digits[count] = 0
    return count


cdef int shortest_digits(double number, char* digits, int* exponent) except -1:
    """Find the fewest digits that, times 10 ** `exponent`, are parsed as this positive number. Return their count."""
    cdef int power = 0
    cdef double mantissa = frexp(number, &power)
    if 54 - power <= MAX_FRACTION_BITS and number != floor(number):      # most scores; Python takes five times as long
        return fixed_point_digits(<uint64_t>(mantissa * 2.0 ** 54), 54 - power, digits, exponent)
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


cdef inline char* append(char* at, const char* text, int nbytes) noexcept:
    memcpy(at, text, nbytes)
    return at + nbytes


cdef int write_shortest(char* text, double number) except -1:
    """Format a finite number other than 0, with an exponent where Redis uses one. Return the length."""
    cdef char[DOUBLE_BYTES] digits
    cdef int exponent = 0, count = shortest_digits(fabs(number), digits, &exponent), whole = count + exponent
    cdef char* at = append(text, b"-", number < 0)
    if exponent > 7 or (exponent <= -7 and abs(whole - 1) >= 4):
        at = append(append(append(at, digits, 1), b".", count > 1), digits + 1, count - 1)
        at = append(at, b"e+", 1 + (whole > 0))
        at += write_decimal(whole - 1, <uint8_t*>at)
    elif exponent >= 0:
        at = append(append(at, digits, count), b"0000000", exponent)
    elif whole <= 0:
        at = append(append(at, b"0.0000000", 2 - whole), digits, count)
    else:
        at = append(append(append(at, digits, whole), b".", 1), digits + whole, -exponent)
    return <int>(at - text)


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
        cdef uint8_t[24] digits
        cdef Py_ssize_t count = write_decimal(data.nbytes, digits), i
        self.check_limit(count + data.nbytes + 5)
        cdef uint8_t* at = self.extend(count + data.nbytes + 5)
        for i in range(count):
            at[1 + i] = digits[i]
        at[0], at[count + 1], at[count + 2] = b"$", b"\r", b"\n"
        at += count + 3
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

    cdef int move_header(self, Py_ssize_t start, Py_ssize_t end) except -1:
        cdef bytes header = key_bytes(Key(self.data + end, self.length - end))
        memmove(self.data + start + len(header), self.data + start, end - start)
        memcpy(self.data + start, <const char*>header, len(header))
        return 0
