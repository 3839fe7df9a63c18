# Parsers for the arguments of Redis commands. See arguments.pyx. All raise ReplyError with the text of Redis, or
# with `message` if one is given.

from libc.stdint cimport int64_t, uint64_t

from fastkv._core.redis.context cimport Context


cdef int64_t to_integer(bytes text, bytes message=*) except? -1
# Parse an integer that must not be negative.
cdef int64_t to_count(bytes text, bytes message=*) except? -1
cdef double to_double(bytes text, bytes message=*) except? -1
cdef long double to_long_double(bytes text, bytes message=*) except? -1
# Format the result of INCRBYFLOAT. Raises ReplyError unless it is finite.
cdef bytes format_long_double(long double number)
cdef bytes format_integer(int64_t number)
# Parse the timeout of a blocking command, and return it in milliseconds.
cdef int64_t to_timeout_ms(Context c, bytes text, bint in_seconds=*) except -1
# Return whether an argument is this option, which must be in lower case.
cdef bint is_option(bytes argument, const char* option) noexcept
# Turn inclusive indexes, which count from the end if negative, into [start, stop). Return whether that has elements.
cdef bint clamp_range(int64_t* start, int64_t* stop, int64_t length) noexcept
# Return the error for a number of arguments that the arity does not exclude.
cdef object wrong_arity(bytes name)
# Parse the cursor of the SCAN family.
cdef uint64_t to_cursor(bytes text) except? 0
