# What a Redis client has chosen and done on its connection. See client_state.pyx.

cimport cython
from libc.stdint cimport uint64_t

from fastkv._core.redis.encoding.requests cimport Client


# How the client's latest messages have travelled. A change of route waits for them (docs/adr/0070).
cpdef enum MessageRoute:
    NO_MESSAGES
    BY_LINKS                        # PUBLISH
    BY_LOG                          # a script


# What the connection may do without the session. Each level includes those before it.
cpdef enum FastPath:
    OFF
    QUEUEING                        # MULTI, and the commands after it
    COMMANDS
    TRANSACTIONS                    # EXEC


@cython.final
cdef class ClientState:
    cdef Client client                  # accompanies each request to the engine
    cdef public FastPath fast_path
    cdef public MessageRoute route
    cdef public bint wrote              # it made a write that this node may not have applied yet
    cdef public bint stale              # reads may be served from this node's local state
    cdef public bint used_db            # it has selected a database or accessed a key
    cdef public bint db_unknown         # it may assume that another database is selected, so commands on keys fail
    cdef public bint is_for_one_shard   # it finds the other shards itself, so it gets MOVED
    cdef public bint replies_off, skip_next_reply
    cdef public frozenset checked       # the names of further commands that only the session may admit, or None
    cdef public bytes last_command      # for CLIENT LIST
    cdef public bytes label             # its address, user and name, for the slow log of any node
    cdef public uint64_t publish_after  # the log index that a node must have applied to deliver its messages
