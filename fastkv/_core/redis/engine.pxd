# The execution of single requests. See engine.pyx.

cimport cython
from libc.stdint cimport uint8_t

from fastkv._core.cursor cimport Cursor
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.context cimport Command, Context
from fastkv._core.redis.leader.growth cimport GrowthLimiter
from fastkv._core.redis.leader.pop_copies cimport PopCopies
from fastkv._core.redis.encoding.reply cimport Reply
from fastkv._core.redis.encoding.requests cimport Client
from fastkv._core.redis.staging.workspace cimport Workspace


cdef enum:
    SLICE_BYTES = 4 << 20           # of changes and replies; then the event loop runs before the next request
    MAX_FETCHES = 8                 # after this many, a request pauses for the disk instead of starting again


# A position in a batch of requests. It borrows the batch's bytes.
cdef struct Position:
    Cursor cursor
    Client client
    Py_ssize_t index                # of the next request
    Py_ssize_t client_bytes         # the size of this client's replies so far
    int fetches                     # how often the next request has waited for the disk


@cython.final
cdef class Engine:
    cdef Context context
    cdef Workspace workspace
    cdef Reply reply
    cdef Arguments arguments
    cdef readonly PopCopies copies
    cdef readonly object kept_pops
    cdef readonly GrowthLimiter limiter
    cdef bint is_internal           # the current request comes from a node, not from a client
    cdef Py_ssize_t client_limit_bytes
    cdef dict known_grants
    cdef bytes last_grants
    cdef bytes last_users           # the document of users and roles when `last_grants` was decoded

    # Execute the request at `position`, append its reply to `reply`, and advance. Return False instead if the command
    # has blocked. Raises WouldBlock, TooLong, KeyExpired or NeedsDrain after rolling the request back.
    cdef bint execute(self, Position* position) except -1
    cdef int set_client(self, const Client* client) except -1
    cdef uint8_t run_request(self, Cursor* cursor, int kind, const uint8_t* ticket) except? 0xFF
    cdef bint run_command(self, Cursor* cursor, bint nested) except -1
    cdef bint run_internal(self) except -1
    cdef bint is_unchanged(self, Cursor* cursor) except -1
    # Return whether the next request belongs to a client that has stopped.
    cdef bint has_stopped(self, const Position* position) except -1
    # Execute a LOCAL command, which may change the client's database, and leave only its RESP in `reply`.
    cdef bint execute_local(self, Client* client, Command command, Arguments arguments) except -1
    # Prefetch the first keys of the next requests into the CPU's cache.
    cdef int prefetch(self, Position position) except -1


cdef void start_position(Position* position, const uint8_t* data, Py_ssize_t nbytes) noexcept
# Advance past a request without executing it.
cdef int skip_position(Position* position) except -1
# Return whether there is a next request, and it comes from the same connection as the last.
cdef bint continues_client(const Position* position) except -1
