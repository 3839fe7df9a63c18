# What XREAD shares with XREADGROUP. See streams.pyx.

cimport cython
from libc.stdint cimport int64_t, uint8_t

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.encoding.reply cimport Reply


@cython.final
cdef class ReadRequest:
    cdef Arguments arguments
    cdef list keys
    cdef list ids                   # as text, one for each key
    cdef int64_t count              # 0 is unlimited
    cdef int64_t timeout_ms         # -1 without BLOCK
    cdef bytes group
    cdef bytes consumer
    cdef bint no_ack
    cdef bint is_retry              # the command has blocked before
    cdef Py_ssize_t reply_start
    cdef Py_ssize_t served          # the number of streams in the reply

    # Write what precedes the entries of a stream.
    cdef int begin_stream(self, Reply reply, Key key) except -1
    # Complete the reply, or block until a key has `key_type`.
    cdef int finish(self, Context c, uint8_t key_type) except -1


cdef ReadRequest parse_read(Context c, Arguments arguments, bint for_group)
# Move the end of a reply, from `header`, to `start`. This writes a header whose count was not known in advance.
cdef int move_header(Reply reply, Py_ssize_t start, Py_ssize_t header) except -1
