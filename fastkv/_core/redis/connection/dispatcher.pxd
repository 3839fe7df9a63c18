# Sends a connection's commands to the engine, and puts their replies in order. See dispatcher.pyx.

from libc.stdint cimport uint16_t, uint32_t, uint64_t

from fastkv._core.frontend.base_connection cimport BaseConnection
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.connection.activity cimport Activity
from fastkv._core.redis.connection.client_state cimport ClientState
from fastkv._core.redis.connection.command_ingress cimport CommandIngress
from fastkv._core.redis.connection.multi_queue cimport MultiQueue
from fastkv._core.redis.connection.pipeline cimport Pipeline
from fastkv._core.redis.connection.pop_tickets cimport Deliveries


cdef enum Verdict:
    DISPATCHED
    NOT_YET                         # the command must wait for the replies to the earlier ones
    FOR_OWNER                       # likewise, and the owner then executes it
    AFTER_MESSAGES                  # likewise, and then for the delivery of the client's messages


cdef class Dispatcher(BaseConnection):
    cdef object owner
    cdef public object session      # for the owner
    cdef CommandIngress commands
    cdef readonly ClientState state
    cdef Activity activity
    cdef bint keeps_pops            # server.redis_pop_recovery
    cdef list semaphores            # the patterns of server.redis_semaphore_keys
    cdef Deliveries deliveries      # None until the client pops
    cdef uint64_t owner_ticket      # of the request that the owner is executing, or 0
    cdef int slot                   # of the request that is being dispatched or executed by the owner
    cdef public object route        # and its way to another shard, or None
    cdef Pipeline pipeline
    cdef readonly MultiQueue queue
    cdef uint32_t withheld          # how many of the last queued commands have no reply yet
    cdef bint finds_elements        # its last blocking command did not have to wait
    cdef readonly object blocked    # the `BlockedCommand` of the oldest request, or None
    cdef object interrupted         # the same, after its slot has moved; or None
    cdef double blocked_at_s        # when the oldest request has begun to wait, on the monotonic clock
    cdef bint is_muted              # CLIENT REPLY suppresses the reply to the only request

    # `is_last` means that no further input has arrived.
    cdef Verdict dispatch(self, Arguments arguments, Py_ssize_t nbytes, bint is_last) except *
    # Send the rest of a stopped pipeline, or only its oldest request if that will probably block.
    cdef int resume(self) except -1
    # Reply to the oldest request with an error.
    cdef int fail_oldest(self, uint16_t status, bytes text) except -1
    # Append a reply after those of all requests, or as that of the oldest.
    cdef int reply_last(self, Key reply) except -1
    cdef int reply_first(self, Key reply) except -1
    # Reply to the `withheld` commands, because EXEC does not follow directly.
    cdef int confirm_queued(self) except -1
    # Write the replies of a transaction: to `withheld` commands, and then to its EXEC.
    cdef int reply_to_exec(self, uint32_t withheld, bytes reply) except -1
    # Follow the delivery of the reply that has just been written.
    cdef int follow_pop(self, uint64_t ticket, route) except -1

    # The subclass implements these.
    # Return the form of an error reply that is safe to send now. It may be empty, to be sent later.
    cdef bytes without_resend(self, bytes error)
    # Return whether the client may have stopped reading.
    cdef bint is_gone(self) except -1
