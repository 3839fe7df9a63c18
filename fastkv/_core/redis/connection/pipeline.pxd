# The requests of one connection that have no reply yet. See pipeline.pyx.

cimport cython
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.frontend.replies cimport Sink
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.encoding.requests cimport Client, CommandBatch, Member


#   EMPTY ──► JOINED ──► SENT ──► EMPTY
#               ▲          └────► STOPPING ──► STOPPED ──► EMPTY
#               └─────────────────────────────────┘
#
# A timeout empties the pipeline in any state. A command that will probably block takes it from EMPTY to STOPPED.
cpdef enum Stage:
    EMPTY
    JOINED                          # it is a member of a batch, and can grow while that is open
    SENT
    STOPPING                        # the engine has not executed the oldest request; more such replies will follow
    STOPPED                         # none of the requests was executed, so they can join another batch


cdef enum RequestKind:
    ORDINARY
    TRANSACTION
    MESSAGE                         # it holds the place of a PUBLISH, which this node executes at its reply
    MIGHT_BLOCK


cdef struct Request:
    Py_ssize_t start                # of its record
    Py_ssize_t trailer_start        # of the replies that this node has for the commands after it
    uint64_t ticket                 # of a kept pop, or 0
    uint32_t withheld               # for a transaction; see `Dispatcher.withheld`
    uint32_t received_us
    int slot                        # for a client that spans shards; otherwise NO_SLOT
    uint16_t metric
    uint8_t kind
    uint8_t db


@cython.final
cdef class Pipeline(Member):
    cdef Stage stage
    cdef Sink sink                  # only while JOINED
    cdef CommandBatch batch         # likewise
    cdef Client client
    cdef bytes label                # see `CommandBatch.begin`
    cdef bint writes                # it is for the leader
    cdef object route               # to the other shard that gets it (`cross_shard/command_routes.py`), or None
    cdef bint has_moved             # that shard, or this one, has replied MOVED to the oldest request
    cdef int pauses                 # for which the oldest request has waited for an owner of its slot
    cdef int ticks                  # since it has joined the batch
    cdef WriteBuffer requests       # an array, from number `first`
    cdef WriteBuffer records
    cdef WriteBuffer trailers
    cdef dict messages              # by request: (position in its transaction, channel, message) for each PUBLISH
    cdef set scripts                # the SHA-1s that its commands name, or None
    cdef uint64_t first
    cdef uint64_t head              # the number of the oldest request without a reply
    cdef uint64_t end

    cdef int move(self, Stage stage) except -1
    cdef int join(self, CommandBatch batch, Sink sink, Client client, bint writes) except -1
    # Add a request, whose record the caller then appends to `records`.
    cdef Request* add(self, RequestKind kind, uint16_t metric, uint8_t db, int slot, uint32_t received_us) except NULL
    # Note that the engine has not executed a request.
    cdef int skipped(self, uint64_t number) except -1
    # Borrow the arguments of the oldest request, which must be a command that can block.
    cdef Arguments oldest_command(self)
    # Return a batch in which that command may block.
    cdef CommandBatch blocking_batch(self, Sink sink)
    # Remove the oldest request, and append the replies that have waited for it.
    cdef int finish_oldest(self, WriteBuffer out) except -1
    cdef Key record(self, uint64_t number) noexcept

    cdef inline Request* request(self, uint64_t number) noexcept:
        return <Request*>self.requests.data + (number - self.first)
