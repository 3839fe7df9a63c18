"""Parsers for the arguments of Redis commands, which accept exactly what Redis 7.4 accepts."""

from libc cimport errno
from libc.math cimport isfinite, isinf, isnan
from libc.stdint cimport INT64_MAX, UINT64_MAX, int64_t, uint64_t, uint8_t
from libc.stdio cimport snprintf
from libc.stdlib cimport strtod, strtold
from libc.string cimport memcpy

from fastkv._core.decimal cimport read_strict_decimal, write_decimal
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.context cimport Context

from fastkv._core.redis.errors import NOT_AN_INTEGER, NOT_A_FLOAT, ReplyError

cdef enum:
    MAX_FLOAT_BYTES = 5 * 1024


cdef int64_t to_integer(Key text, bytes message=None) except? -1:
    cdef int64_t number = 0
    if not read_strict_decimal(text.at, text.nbytes, &number):
        raise ReplyError(message or NOT_AN_INTEGER)
    return number


cdef int64_t to_count(Key text, bytes message=None) except? -1:
    message = message or b"ERR value is out of range, must be positive"
    cdef int64_t number = to_integer(text, message)
    if number < 0:
        raise ReplyError(message)
    return number


cdef bint is_whole_number(const char* start, Py_ssize_t nbytes, const char* end, long double number) noexcept:
    """Return whether `strtod` or `strtold` has read all of a text, and its result is in range."""
    if not nbytes or start[0] in b" \t\n\v\f\r" or end != start + nbytes or isnan(number):
        return False
    return errno.errno != errno.ERANGE or not (isinf(number) or number == 0)


cdef double to_double(Key text, bytes message=None) except? -1:
    cdef char* end = NULL
    cdef double number
    cdef int64_t integer = 0
    cdef char[64] buffer
    cdef char* start = buffer
    cdef Py_ssize_t zeros = 0
    cdef bytes copy
    while zeros + 1 < text.nbytes and text.at[zeros] == c"0" and c"0" <= text.at[zeros + 1] <= c"9":
        zeros += 1
    if read_strict_decimal(text.at + zeros, text.nbytes - zeros, &integer):     # much faster than strtod
        return <double>integer
    if text.nbytes < <Py_ssize_t>sizeof(buffer):        # strtod needs a terminator
        memcpy(buffer, text.at, text.nbytes)
        buffer[text.nbytes] = 0
    else:
        copy = key_bytes(text)
        start = copy
    errno.errno = 0
    number = strtod(start, &end)
    if not is_whole_number(start, text.nbytes, end, number):
        raise ReplyError(message or NOT_A_FLOAT)
    return number


cdef long double to_long_double(bytes text, bytes message=None) except? -1:
    cdef char* end = NULL
    cdef long double number = 0
    errno.errno = 0
    if len(text) < MAX_FLOAT_BYTES:
        number = strtold(text, &end)
    if not is_whole_number(text, len(text), end, number):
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


cdef int64_t to_timeout_ms(Context c, Key text, bint in_seconds) except -1:
    cdef long double timeout_ms
    cdef int64_t seconds = 0
    if in_seconds and read_strict_decimal(text.at, text.nbytes, &seconds):
        timeout_ms = <long double>seconds * 1000
    elif in_seconds:
        timeout_ms = to_long_double(key_bytes(text), b"ERR timeout is not a float or out of range") * 1000
    else:
        timeout_ms = to_integer(text, b"ERR timeout is not an integer or out of range")
    if timeout_ms <= -1:
        raise ReplyError(b"ERR timeout is negative")
    if timeout_ms > INT64_MAX - <int64_t>c.workspace.now_ms:
        raise ReplyError(b"ERR timeout is out of range")
    return 1 if 0 < timeout_ms < 1 else <int64_t>timeout_ms


cdef int64_t timeout_of(Context c, Arguments arguments) except -2:
    cdef Py_ssize_t at = c.command.find_timeout(arguments)
    return to_timeout_ms(c, arguments.at(at), True) if at else NO_WAIT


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
