# A node's entry point for the requests of the Redis engine. See command_ingress.pyx.

cimport cython
from libc.stdint cimport uint8_t

from fastkv._core.frontend.ingress cimport Ingress
from fastkv._core.frontend.write_queue cimport WriteQueue
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.connection.pop_tickets cimport PopTickets, Releaser
from fastkv._core.redis.engine cimport Engine
from fastkv._core.redis.encoding.requests cimport CommandBatch
from fastkv._core.redis.read_ahead cimport ReadAhead


# What an iteration has to do besides Raft's work.
cpdef enum Pending:
    PENDING_WRITES = 1
    PENDING_READS = 2
    PENDING_COMMANDS = 4
    PENDING_BACKGROUND = 8


@cython.final
cdef class CommandIngress:
    cdef readonly Ingress ingress
    cdef readonly Engine engine         # for the leader, whose requests may pause
    cdef readonly Engine reader         # for requests that run on the event loop's own stack
    cdef ReadAhead read_ahead           # of `reader`
    cdef CommandBatch writes            # the open batch for the leader
    cdef readonly WriteQueue queue      # the full batches before it
    cdef CommandBatch reads             # the open batch of `read_round`
    cdef object read_round
    cdef CommandBatch lease_reads       # the open batch of `lease_round`
    cdef object lease_round
    cdef public object has_lease        # returns whether the leader lease may serve a read now; None unless it is used
    cdef object read_time
    cdef object paused                  # the jobs that wait for a later slice, oldest first
    cdef Py_ssize_t read_limit          # the table's `work` up to which reads continue in this iteration
    cdef Arguments arguments            # for the connection that is dispatching
    cdef Arguments replies              # for the one that is writing the replies of a transaction
    cdef public bint wakes              # whether a request for the leader wakes the node
    cdef int key_checks_left            # how many more writes `find_cold_key` examines, unless it finds one
    cdef readonly PopTickets tickets
    cdef public Releaser releaser       # is set before the first ticket is issued

    # Return the open batch to which to add a request, or None if requests are refused; `refusal` then has the Status.
    # Reads may join writes, to keep their order.
    cpdef CommandBatch open_writes(self)
    cpdef CommandBatch open_reads(self)
    # The same for a Redis client, whose reads the leader lease may serve.
    cdef CommandBatch open_for_client(self, bint writes)
    cpdef int refusal(self, bint writes) noexcept
    # Return whether a batch is still open.
    cdef bint is_open(self, CommandBatch batch) noexcept
    # Return whether a connection that has requests in an open batch may add one of this size.
    cdef bint can_extend(self, CommandBatch batch, Py_ssize_t nbytes) noexcept
    # Return the internal key of a command that writes one key, if that is only on disk; otherwise None.
    cdef bytes find_cold_key(self, uint8_t db, Arguments arguments)
    cpdef bint has_tickets(self) noexcept
    # Serve a batch from this node's local state: now, or once its records are in memory.
    cpdef object serve_stale(self, CommandBatch batch)
    # The same without waking the node, directly after `has_lease` has returned true.
    cdef int serve_by_lease(self, CommandBatch batch) except -1
