"""What a node's Redis clients do, for INFO, SLOWLOG and MONITOR (docs/adr/0084)."""

cimport cython

from fastkv._core.frontend.request_metrics cimport SlowFilter
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.redis.encoding.argument_list cimport Arguments

cdef enum:
    MAX_ERROR_CODES = 128           # scripts can invent them
    MAX_CODE_BYTES = 32


@cython.final
cdef class Activity:
    """The counters, initially 0, and the callbacks."""

    def __cinit__(self):
        self.errors, self.slow = {}, SlowFilter()

    cdef int count_error(self, Key reply) except -1:
        cdef bytes code = key_bytes(Key(reply.at, min(reply.nbytes, <Py_ssize_t>MAX_CODE_BYTES))).split()[0][1:]
        if code not in self.errors and (len(self.errors) >= MAX_ERROR_CODES or not code.isalnum()):
            code = b"ERR"
        self.errors[code] = self.errors.get(code, 0) + 1
        return 0


cpdef list abbreviate(Arguments arguments, Py_ssize_t max_count, Py_ssize_t max_bytes):
    """Return the first bytes of the first arguments, with Redis' notes on what is left out."""
    cdef Py_ssize_t i, count = arguments.count if arguments.count <= max_count else max_count - 1
    cdef list words = []
    cdef Key argument
    for i in range(count):
        argument = arguments.at(i)
        word = key_bytes(Key(argument.at, min(argument.nbytes, max_bytes)))
        words.append(word + b"... (%d more bytes)" % (argument.nbytes - max_bytes) * (argument.nbytes > max_bytes))
    if count < arguments.count:
        words.append(b"... (%d more arguments)" % (arguments.count - count))
    return words
