# Conversion between 64-bit integers and decimal text, the stored form of counters. Header only.
# `fastkv/wire/counter.py` is the Python equivalent.

from libc.stdint cimport INT64_MAX, int64_t, uint8_t, uint64_t

cdef enum:
    MAX_DIGITS = 19                # more digits may overflow 64 bits
    ZERO = 0x30                    # ASCII "0"


# Parse digits with an optional sign. Return False if the text is not an integer or overflows.
cdef inline bint read_decimal(const uint8_t* text, size_t nbytes, int64_t* out) noexcept nogil:
    cdef bint negative = nbytes > 0 and text[0] == b"-"
    cdef size_t at = 1 if nbytes > 0 and (text[0] == b"-" or text[0] == b"+") else 0
    cdef uint64_t size = 0
    if not 0 < nbytes - at <= MAX_DIGITS:
        return False
    for at in range(at, nbytes):
        if not ZERO <= text[at] <= ZERO + 9:
            return False
        size = size * 10 + <uint64_t>(text[at] - ZERO)
    if size > <uint64_t>INT64_MAX + negative:
        return False
    out[0] = -<int64_t>(size - 1) - 1 if negative and size else <int64_t>size
    return True


# Like `read_decimal`, but accept only the form that `write_decimal` produces: no plus sign and no leading zero.
cdef inline bint read_strict_decimal(const uint8_t* text, size_t nbytes, int64_t* out) noexcept nogil:
    if nbytes > 1 and (text[0] == b"+" or text[1 if text[0] == b"-" else 0] == ZERO):
        return False
    return read_decimal(text, nbytes, out)


# Write at most 20 bytes and return the length.
cdef inline size_t write_decimal(int64_t number, uint8_t* at) noexcept nogil:
    cdef uint64_t left = <uint64_t>(-(number + 1)) + 1 if number < 0 else <uint64_t>number
    cdef uint8_t[20] backwards
    cdef size_t count = 0, length = 0
    while left or not count:
        backwards[count] = <uint8_t>(ZERO + left % 10)
        left //= 10
        count += 1
    if number < 0:
        at[0] = b"-"
        length = 1
    while count:
        count -= 1
        at[length] = backwards[count]
        length += 1
    return length
