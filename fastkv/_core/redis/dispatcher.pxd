# Sends a connection's commands to the engine, and puts their replies in order. See dispatcher.pyx.

from libc.stdint cimport uint16_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.frontend.base_connection cimport BaseConnection
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.activity cimport Activity
from fastkv._core.redis.argument_list cimport Arguments
from fastkv._core.redis.command_ingress cimport CommandIngress
from fastkv._core.redis.pipeline cimport Pipeline
from fastkv._core.redis.requests cimport Client


cdef enum Verdict:
    DISPATCHED
    NOT_YET                         # the command must wait for the replies to the earlier ones
    FOR_OWNER                       # likewise, and the owner then executes it
    AFTER_MESSAGES                  # likewise, and then for the delivery of the client's messages


# How the client's latest messages have travelled. A change of route waits for them (docs/adr/0070).
cpdef enum MessageRoute:
    NO_MESSAGES
    BY_LINKS                        # PUBLISH
    BY_LOG                          # a script


# What the session allows.
cpdef enum Mode:
    FAST_PATH = 0x01
    TRANSACTIONS = 0x02
    STALE_READS = 0x04
    KEEPS_POPS = 0x08


# The commands between MULTI and EXEC.
cdef struct Queue:
    bint is_open
    bint has_failed                 # a rate limit has refused one
    int traits                      # of all but PUBLISH
    Py_ssize_t count
    Py_ssize_t local_count          # those that need no state
    Py_ssize_t message_count


cdef class Dispatcher(BaseConnection):
    cdef object owner
    cdef public object session      # for the owner
    cdef CommandIngress commands
    cdef Client client
    cdef Activity activity
    cdef public bytes label         # names the client in the slow log
    cdef public bytes last_command  # for CLIENT LIST
    cdef int mode
    cdef Pipeline pipeline
    cdef Queue queue
    cdef WriteBuffer queued_commands
    cdef Py_ssize_t queue_limit_bytes
    cdef public MessageRoute route
    cdef public bint wrote          # the client made a write that this node may not have applied yet
    cdef public bint used_db        # the client has selected a database or accessed a key
    cdef bint finds_elements        # its last blocking command did not have to wait
    cdef readonly object blocked    # the `BlockedCommand` of the oldest request, or None
    cdef bint is_muted              # CLIENT REPLY suppresses the reply to the only request

    # `is_last` means that no further input has arrived.
    cdef Verdict dispatch(self, Arguments arguments, Py_ssize_t nbytes, bint is_last) except *
    # Send the rest of a stopped pipeline, or only its oldest request if that will probably block.
    cdef int resume(self) except -1
    # Let the owner continue the open transaction, if there is one.
    cdef int hand_over_queue(self) except -1
    # Reply to the oldest request with an error.
    cdef int fail_oldest(self, uint16_t status, bytes text) except -1
    # Append a reply after those of all requests, or as that of the oldest.
    cdef int reply_last(self, Key reply) except -1
    cdef int reply_first(self, Key reply) except -1

    # The subclass implements these.
    # Return the form of an error reply that is safe to send now. It may be empty, to be sent later.
    cdef bytes without_resend(self, bytes error)
    # Return whether the client may have stopped reading.
    cdef bint is_gone(self) except -1
