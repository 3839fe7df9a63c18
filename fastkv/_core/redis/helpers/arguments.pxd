# Parsers for the arguments of Redis commands. See arguments.pyx. All raise ReplyError with the text of Redis, or
# with `message` if one is given.

from libc.stdint cimport int64_t, uint64_t

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.context cimport Context


cdef enum:
    NO_WAIT = -1


cdef int64_t to_integer(Key text, bytes message=*) except? -1
# Parse an integer that must not be negative.
cdef int64_t to_count(Key text, bytes message=*) except? -1
cdef double to_double(Key text, bytes message=*) except? -1
cdef long double to_long_double(bytes text, bytes message=*) except? -1
# Format the result of INCRBYFLOAT. Raises ReplyError unless it is finite.
cdef bytes format_long_double(long double number)
cdef bytes format_integer(int64_t number)
# Parse the timeout of a blocking command, and return it in milliseconds.
cdef int64_t to_timeout_ms(Context c, Key text, bint in_seconds) except -1
# The same for the seconds at the position that the running command declares; NO_WAIT if it declares none.
cdef int64_t timeout_of(Context c, Arguments arguments) except -2
# Turn inclusive indexes, which count from the end if negative, into [start, stop). Return whether that has elements.
cdef bint clamp_range(int64_t* start, int64_t* stop, int64_t length) noexcept
# Return the error for a number of arguments that the arity does not exclude.
cdef object wrong_arity(bytes name)
# Parse the cursor of the SCAN family.
cdef uint64_t to_cursor(bytes text) except? 0
