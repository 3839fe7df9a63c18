# Batches of Redis requests, and their outcomes. See requests.pyx.

cimport cython
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport Cursor
from fastkv._core.frontend.replies cimport Sink, Waiters
from fastkv._core.frontend.resp cimport Argument


cdef enum:
    RECORD_CLIENT = 1
    RECORD_COMMAND = 2
    RECORD_TRANSACTION = 3
    REPLY_HEADER_BYTES = 5
    OUTCOME_HEADER_BYTES = 28
    ENCODED_REPLY = 0x40            # in the flags of `Sink.write_reply`: the body is RESP, whatever the status


cpdef enum ClientFlag:
    MAY_BLOCK = 0x01                # only for a batch of one command


# The connection that sent the requests that follow.
cdef struct Client:
    uint64_t client_id
    const uint8_t* grants           # `Grants.encoded`; empty if the user is unrestricted
    uint32_t grants_len
    uint8_t db
    uint8_t protocol
    uint8_t flags


@cython.final
cdef class CommandBatch:
    cdef WriteBuffer requests
    cdef readonly Waiters waiters
    cdef readonly set scripts       # the SHA-1s that its commands name
    cdef Sink sink                  # of the last request, if the next one may share its RECORD_CLIENT
    cdef Client client

    # Begin a request, and add its waiter. `metric` is passed to the sink as the opcode.
    cdef int begin(self, Sink sink, uint64_t request_id, uint8_t metric, Client client) except -1
    # Append the command of a request that has begun, as the connection has parsed it.
    cdef int append_parsed(self, const uint8_t* request, const Argument* arguments, Py_ssize_t count) except -1


cdef int write_arguments(WriteBuffer out, list arguments) except -1
# The readers raise ValueError if the data is truncated.
cdef list read_arguments(Cursor* cursor)
cdef uint32_t read_count(Cursor* cursor) except? 0
# Read any RECORD_CLIENT into `client`, and return the kind of the request after it, which is read next.
cdef int read_kind(Cursor* cursor, Client* client, bint* new_client) except -1
cdef int skip_request(Cursor* cursor, int kind) except -1
# Return the first argument of the RECORD_COMMAND at the cursor, and its length. Return NULL if it has none.
cdef const uint8_t* peek_argument(Cursor cursor, uint32_t* nbytes) noexcept
# Send one encoded reply to waiter `index`, and return the address after it.
cdef const uint8_t* deliver_reply(Waiters waiters, Py_ssize_t index, const uint8_t* reply) except NULL
