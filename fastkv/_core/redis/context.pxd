# What a command's handler works with, and the descriptor of a command. See context.pyx.

cimport cython
from libc.stdint cimport int64_t, uint8_t, uint64_t

from fastkv._core.frontend.acl cimport Grants
from fastkv._core.redis.reply cimport Reply
from fastkv._core.redis.workspace cimport Value, Workspace


cpdef enum CommandTrait:
    WRITES = 0x01                   # it may change keys, so the leader executes it
    WRITE_ONLY = 0x02               # its reply reveals no value, so it needs only write permission
    BLOCKS = 0x04                   # it may call `Context.block`
    NESTED = 0x08                   # only for transactions and scripts; `api/redis` has the direct command
    NO_SCRIPT = 0x10                # a script may not call it
    NAMES_SCRIPT = 0x20             # its first argument is the SHA-1 of a script


# `arguments` are bytes and start with the command's name. Their number has been checked. The handler writes one reply
# or raises ReplyError; it need not undo anything, and must not modify the list.
ctypedef int (*Handler)(Context c, list arguments) except -1


@cython.final
cdef class Command:
    cdef readonly bytes name        # in lower case
    cdef Handler handler
    cdef readonly int arity         # including the name; if negative, the minimum
    cdef readonly int traits
    cdef readonly tuple key_spec    # (first, last, step), as COMMAND reports it
    cdef readonly str usage         # `USAGE: summary.` or `USAGE.`, for COMMAND DOCS
    cdef readonly uint8_t metric    # its row in `RequestStats`

    cdef inline bint accepts(self, Py_ssize_t count) noexcept:
        return count == self.arity if self.arity >= 0 else count >= -self.arity


# What the engines of one node have in common.
@cython.final
cdef class Shared:
    cdef object scripts             # the script cache
    cdef object count_subscribers   # returns how many subscribers a channel has on this node
    cdef object clock               # returns the microseconds for TIME; if None, the workspace's time is used


@cython.final
cdef class Context:
    cdef Workspace workspace
    cdef Reply reply
    cdef Grants grants              # None if the user is unrestricted
    cdef uint8_t db
    cdef int databases
    cdef Py_ssize_t value_limit_bytes
    cdef bint read_only             # writes raise ReplyError
    cdef bint has_collections       # the cluster's protocol version allows collections
    cdef bint may_block             # False in a transaction or script, where blocking commands return immediately
    cdef int access                 # the KeyAccess that `get` and `inspect` require; from the command's traits
    cdef Shared shared
    cdef bint in_script             # the current command comes from a script
    cdef uint64_t random_state
    cdef tuple blocked              # set by `block`: (internal keys, KeyType, timeout in ms, arguments)

    # Return the internal key for a key of database `db`. Raises Abort if it is too long, or `access` is not granted.
    cdef bytes authorize(self, bytes key, int access)
    # Raise Abort unless `access` is granted for all keys in [start, end) of a database. An empty `end` is unbounded.
    cdef int authorize_range(self, uint8_t db, bytes start, bytes end, int access) except -1

    # Return what a key holds, or None. With `inspect`, the `data` of a string may be None, which saves a copy.
    cdef Value get(self, bytes key)
    cdef Value inspect(self, bytes key)
    # Like `get`, but raise WRONGTYPE unless the key is missing or has this KeyType.
    cdef Value get_typed(self, bytes key, uint8_t key_type)
    # Replace whatever a key holds. `edited` means that `data` resembles the previous value.
    cdef int put(self, bytes key, uint8_t key_type, bytes data, uint64_t lease, bint edited=*) except -1
    # Delete a key, and return whether it existed. `detach` keeps its pages, for a caller that gives it another name.
    cdef bint delete(self, bytes key) except -1
    cdef int detach(self, bytes key) except -1
    cdef bytes writable(self, bytes key)
    # Record a KeyEvent for a key. A handler does so for each change, as Redis does.
    cdef int notify(self, bytes key, int event) except -1
    # Raise Abort if a string or an element of this length cannot be stored. Call it before building the value.
    cdef int check_length(self, Py_ssize_t nbytes) except -1

    # Instead of replying, wait until one of `keys` is changed and then has `key_type`; 0 means any change. The command
    # `arguments` is then executed, and may block again. A timeout of 0 is infinite; its reply is the null array.
    cdef int block(self, list keys, uint8_t key_type, int64_t timeout_ms, list arguments) except -1
    cdef uint64_t random(self) noexcept

    # Execute a command. On ReplyError, roll it back, write the error as its reply and return False.
    cdef bint run(self, Command command, list arguments) except -1
    # The same within a transaction or script.
    cdef bint run_nested(self, Command command, list arguments) except -1
