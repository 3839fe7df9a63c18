# Batches of Redis requests, and their outcomes. See requests.pyx.

cimport cython
from libc.stdint cimport uint16_t, uint32_t, uint64_t, uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport Cursor
from fastkv._core.frontend.replies cimport Sink, Waiters
from fastkv._core.redis.encoding.argument_list cimport Arguments


cdef enum:
    RECORD_CLIENT = 1
    RECORD_COMMAND = 2
    RECORD_TRANSACTION = 3
    RECORD_TICKET = 4
    TICKET_BYTES = 16               # after its kind
    TICKETS_MIN_VERSION = 12
    TICKETS_PER_GROUP = 64          # a set of them is a group's number and a u64 mask
    KEPT = 254                      # the status of a reply for which a sink gets OK and KEPT_REPLY
    REPLY_HEADER_BYTES = 5
    OUTCOME_HEADER_BYTES = 28


cpdef enum:
    ENCODED_REPLY = 0x40            # in the flags of `Sink.write_reply`: the body is RESP, whatever the status
    KEPT_REPLY = 0x80               # likewise: the cluster keeps a copy of what the request has popped


# Why a request was not executed although nothing has failed. A sink gets these in place of a `Status`; no client does.
cpdef enum Unexecuted:
    WOULD_BLOCK = 0x100             # it has found nothing, and its client has stopped
    SKIPPED = 0x101                 # its client had stopped, at such a command or after large replies
    CANCELLED = 0x102               # it has stopped waiting


cpdef enum ClientFlag:
    MAY_BLOCK = 0x01                # only for a batch of one command
    RESUMES = 0x02                  # the client sends the rest again if the engine stops it; see `pipeline.pyx`
    LABELLED = 0x04                 # the record ends with a label
    NO_TOUCH = 0x08                 # CLIENT NO-TOUCH
    TRACKED = 0x10                  # its requests leave footprints; see `footprint.py`
    TRACKS_READS = 0x20             # those include the keys that it reads
    SPANS_SHARDS = 0x40             # its node serves it all shards, so MOVED stops it, and it is then routed again
    ASSUMES_ONE_CLUSTER = 0x80      # its node would serve it all shards, but does not know that it is part of one


# The connection that sent the requests that follow.
cdef struct Client:
    uint64_t client_id
    const uint8_t* grants           # `Grants.encoded`; empty if the user is unrestricted
    uint32_t grants_len
    uint8_t db
    uint8_t protocol
    uint8_t flags
    const uint8_t* ticket           # the body of the current request's RECORD_TICKET, or NULL


# Adds its requests when a batch closes.
cdef class Member:
    cdef int add_to(self, CommandBatch batch) except -1


@cython.final
cdef class CommandBatch:
    cdef list members
    cdef Py_ssize_t member_bytes
    cdef WriteBuffer requests
    cdef readonly Waiters waiters
    cdef readonly set scripts       # the SHA-1s that its commands name
    cdef readonly bint is_tracked   # any of its clients is TRACKED
    cdef Sink sink                  # of the last request, if the next one may share its RECORD_CLIENT
    cdef Client client

    # Begin a request, and add its waiter. `label` names the client in the slow log, and may be None.
    cdef int begin(
        self, Sink sink, uint64_t request_id, bytes label, const Client* client, uint32_t received_us,
    ) except -1
    cpdef int close(self) except -1


cdef int write_ticket(WriteBuffer out, uint64_t holder, uint64_t ticket) except -1
cdef int write_borrowed(WriteBuffer out, Arguments arguments) except -1
cdef int write_arguments(WriteBuffer out, list arguments) except -1
# The readers raise ValueError if the data is truncated.
cdef list read_arguments(Cursor* cursor)
cdef int borrow_arguments(Cursor* cursor, Arguments arguments) except -1
cdef uint32_t read_count(Cursor* cursor) except? 0
# Read any RECORD_CLIENT and RECORD_TICKET into `client`, and return the kind of the request, which is read next.
# `new_client` is set unless the record only changes the database or the flags of the same connection.
cdef int read_kind(Cursor* cursor, Client* client, bint* new_client) except -1
# Return the label of a client that `read_kind` has read. It may be empty.
cdef bytes label_of(const Client* client)
cdef int skip_request(Cursor* cursor, int kind) except -1
# Return the first argument of the RECORD_COMMAND at the cursor, and its length. Return NULL if it has none.
cdef const uint8_t* peek_argument(Cursor cursor, uint32_t* nbytes) noexcept
# Return the byte that stands for a status in a reply.
cdef uint8_t encode_status(uint16_t status) except? 0xFF
# Send one encoded reply to waiter `index`, and return the address after it.
cdef const uint8_t* deliver_reply(Waiters waiters, Py_ssize_t index, const uint8_t* reply) except NULL
