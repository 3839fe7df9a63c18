"""Parsers for the arguments of Redis commands, which accept exactly what Redis 7.0 accepts."""

from libc cimport errno
from libc.math cimport isfinite, isinf, isnan
from libc.stdint cimport INT64_MAX, UINT64_MAX, int64_t, uint8_t, uint64_t
from libc.stdio cimport snprintf
from libc.stdlib cimport strtod, strtold
from libc.string cimport strlen

from fastkv._core.decimal cimport read_strict_decimal, write_decimal
from fastkv._core.redis.context cimport Context

from fastkv._core.redis.errors import NOT_AN_INTEGER, NOT_A_FLOAT, ReplyError

cdef extern from "<strings.h>" nogil:
    int strncasecmp(const char* a, const char* b, size_t nbytes)

cdef enum:
    MAX_FLOAT_BYTES = 5 * 1024


cdef int64_t to_integer(bytes text, bytes message=None) except? -1:
    cdef int64_t number = 0
    if not read_strict_decimal(text, len(text), &number):
        raise ReplyError(message or NOT_AN_INTEGER)
    return number


cdef int64_t to_count(bytes text, bytes message=None) except? -1:
    message = message or b"ERR value is out of range, must be positive"
    cdef int64_t number = to_integer(text, message)
    if number < 0:
        raise ReplyError(message)
    return number


cdef bint is_whole_number(bytes text, const char* end, long double number) noexcept:
    """Return whether `strtod` or `strtold` has read all of `text`, and its result is in range."""
    cdef const char* start = text
    if not text or start[0] in b" \t\n\v\f\r" or end != start + len(text) or isnan(number):
        return False
    return errno.errno != errno.ERANGE or not (isinf(number) or number == 0)


cdef double to_double(bytes text, bytes message=None) except? -1:
    cdef char* end = NULL
    cdef double number
    cdef int64_t integer = 0
    cdef const uint8_t* at = text
    cdef Py_ssize_t zeros = 0
    while at[zeros] == c"0" and c"0" <= at[zeros + 1] <= c"9":
        zeros += 1
    if read_strict_decimal(at + zeros, len(text) - zeros, &integer):        # much faster than strtod
        return <double>integer
    errno.errno = 0
    number = strtod(text, &end)
    if not is_whole_number(text, end, number):
        raise ReplyError(message or NOT_A_FLOAT)
    return number


cdef long double to_long_double(bytes text, bytes message=None) except? -1:
    cdef char* end = NULL
    cdef long double number = 0
    errno.errno = 0
    if len(text) < MAX_FLOAT_BYTES:
        number = strtold(text, &end)
    if not is_whole_number(text, end, number):
        raise ReplyError(message or NOT_A_FLOAT)
    return number


cdef bytes format_long_double(long double number):
    cdef char[MAX_FLOAT_BYTES] buffer
    if not isfinite(number):
        raise ReplyError(b"ERR increment would produce NaN or Infinity")
    cdef bytes text = buffer[:snprintf(buffer, sizeof(buffer), "%.17Lf", number)]
    text = text.rstrip(b"0").rstrip(b".")
    return b"0" if text == b"-0" else text


cdef bytes format_integer(int64_t number):
    cdef uint8_t[24] text
    return (<const char*>text)[:write_decimal(number, text)]


cdef int64_t to_timeout_ms(Context c, bytes text, bint in_seconds=True) except -1:
    cdef long double timeout_ms
    if in_seconds:
        timeout_ms = to_long_double(text, b"ERR timeout is not a float or out of range") * 1000
    else:
        timeout_ms = to_integer(text, b"ERR timeout is not an integer or out of range")
    if timeout_ms <= -1:
        raise ReplyError(b"ERR timeout is negative")
    if timeout_ms > INT64_MAX - <int64_t>c.workspace.now_ms:
        raise ReplyError(b"ERR timeout is out of range")
    return 1 if 0 < timeout_ms < 1 else <int64_t>timeout_ms


cdef bint is_option(bytes argument, const char* option) noexcept:
    return <size_t>len(argument) == strlen(option) and not strncasecmp(argument, option, len(argument))


cdef bint clamp_range(int64_t* start, int64_t* stop, int64_t length) noexcept:
    start[0] = max(start[0] + length, 0) if start[0] < 0 else start[0]
    stop[0] = stop[0] + length + 1 if stop[0] < 0 else min(stop[0], length - 1) + 1
    if start[0] < stop[0]:
        return True
    start[0] = stop[0] = 0
    return False


cdef object wrong_arity(bytes name):
    return ReplyError(b"ERR wrong number of arguments for '%b' command" % name.lower())


cdef uint64_t to_cursor(bytes text) except? 0:
    if not text.isdigit() or len(text) > 20 or int(text) > UINT64_MAX:
        raise ReplyError(b"ERR invalid cursor")
    return int(text)
