# What a node's Redis clients do, for INFO, SLOWLOG and MONITOR. See activity.pyx.

cimport cython
from libc.stdint cimport uint64_t

from fastkv._core.frontend.request_metrics cimport OPCODES, SlowFilter
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments


cpdef enum:
    SLOW_ARGUMENTS = 32             # as in Redis
    SLOW_ARGUMENT_BYTES = 128
    MONITORED_ARGUMENTS = 64
    MONITORED_ARGUMENT_BYTES = 1024


@cython.final
cdef class Activity:
    cdef readonly uint64_t hits     # lookups of keys by commands that only read
    cdef readonly uint64_t misses
    cdef readonly uint64_t input_bytes
    cdef readonly uint64_t output_bytes
    cdef readonly uint64_t[OPCODES] script_calls    # the commands of scripts, by `Command.metric`
    cdef readonly uint64_t[OPCODES] script_failures
    cdef readonly dict errors       # the number of error replies by their first word
    cdef readonly SlowFilter slow   # `on_slow(client's label, database, words, microseconds)`
    cdef public object on_script_command    # None, or called with the database and the words

    cdef int count_error(self, Key reply) except -1


cpdef list abbreviate(Arguments arguments, Py_ssize_t max_count, Py_ssize_t max_bytes)
