# The plainest commands of Redis: what they are for the node, and how its answers sound. See redis_fast_path.pyx.

from libc.stdint cimport uint8_t, uint16_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.frontend.resp cimport Argument
from fastkv._core.operations cimport Command


cdef struct FastCommand:
    Command command                 # points into the request and into `number`
    uint8_t opcode                  # of the request that it is
    uint8_t since                   # the version of the protocol that brought what it needs
    uint8_t[8] number               # the argument of INCR


# Whether a request is one of them and nothing is wrong with it; `out` says what it asks then.
cdef bint parse_fast_command(
    const uint8_t* request, const Argument* arguments, Py_ssize_t count, Py_ssize_t value_limit, FastCommand* out,
) noexcept nogil
# The body of the transaction that such an MSET is. `out.command` says nothing about it.
cdef WriteBuffer encode_mset(const uint8_t* request, const Argument* arguments, Py_ssize_t count)
# Writes the answer to what was done. `body` is the node's.
cdef int write_fast_reply(
    WriteBuffer out, int protocol, uint8_t opcode, uint16_t status, const uint8_t* body, Py_ssize_t body_bytes,
) except -1
