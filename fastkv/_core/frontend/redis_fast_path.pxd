# Translation of fast-path Redis commands to node requests, and of results to RESP. See redis_fast_path.pyx.

from libc.stdint cimport uint8_t, uint16_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.frontend.resp cimport Argument
from fastkv._core.operations cimport Command


cdef struct FastCommand:
    Command command                 # points into the request and into `number`
    uint8_t opcode                  # of the equivalent binary protocol request
    uint8_t since                   # the protocol version that it needs
    uint8_t[8] number               # the argument of INCR


# Return whether a request is a valid fast-path command, and if so describe it in `out`.
cdef bint parse_fast_command(
    const uint8_t* request, const Argument* arguments, Py_ssize_t count, Py_ssize_t value_limit, FastCommand* out,
) noexcept nogil
# Return the transaction body for a fast-path MSET, for which `out.command` is not set.
cdef WriteBuffer encode_mset(const uint8_t* request, const Argument* arguments, Py_ssize_t count)
# Write the RESP reply for a successful command. `body` is the node's result.
cdef int write_fast_reply(WriteBuffer out, uint8_t opcode, uint16_t status, const uint8_t* body) except -1
