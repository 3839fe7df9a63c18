# What a command's handler works with, and the descriptor of a command. See context.pyx.

cimport cython
from libc.stdint cimport int64_t, uint16_t, uint64_t, uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.frontend.acl cimport Grants
from fastkv._core.internal_key cimport Key, KeyBuffer
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.connection.activity cimport Activity
from fastkv._core.redis.encoding.reply cimport Reply
from fastkv._core.redis.staging.workspace cimport Value, Workspace


cpdef enum CommandTrait:
    WRITES = 0x01                   # it may change keys, so the leader executes it
    WRITE_ONLY = 0x02               # its reply reveals no value, so it needs only write permission
    NESTED = 0x04                   # only for transactions and scripts; `api/redis` has the direct command
    NO_SCRIPT = 0x08                # a script may not call it
    RUNS_SCRIPT = 0x10
    NAMES_SCRIPT = 0x20             # its first argument is the SHA-1 of a script
    LOCAL = 0x40                    # it uses no key, so the client's node executes it immediately
    SCANS = 0x80                    # it reads a whole database: never stale, and not as part of a pipeline's writes
    # Its reply is the only copy of what it removes. With both sides, the argument after the keys decides.
    POPS_LEFT = 0x100
    POPS_RIGHT = 0x200
    POPS_MEMBERS = 0x400
    POPS_AT_RANDOM = 0x800
    POPS_ELEMENTS = 0x300
    POPS = 0xF00
    REMOVES_MEMBERS = 0x1000        # of a sorted set; that is a pop if a script returns them
    # Whether it counts as a use of its keys, for LRU eviction. For other commands, CLIENT NO-TOUCH decides.
    NEVER_TOUCHES = 0x4000
    ALWAYS_TOUCHES = 0x8000


# Besides a position, where the timeout of a command that may block can be.
cdef enum:
    LAST = -1
    AFTER_BLOCK = -2                # after that option, without which the command does not block


# The number of `arguments` has been checked. The handler writes one reply or raises ReplyError; it need not undo
# anything.
ctypedef int (*Handler)(Context c, Arguments arguments) except -1


@cython.final
cdef class Command:
    cdef readonly bytes name        # in lower case
    cdef Handler handler
    cdef readonly int arity         # including the name; if negative, the minimum
    cdef readonly int traits
    cdef readonly object keys       # see `key_specs.py`
    cdef readonly int timeout_at    # 0 if it never blocks
    cdef readonly str group
    cdef readonly str usage         # `USAGE: summary.` or `USAGE.`, for COMMAND DOCS
    cdef readonly uint16_t metric   # its row in `RequestStats`

    # Return the position of the timeout among the arguments, or 0 if the command cannot block with them.
    cpdef Py_ssize_t find_timeout(self, Arguments arguments) noexcept

    cdef inline bint accepts(self, Py_ssize_t count) noexcept:
        return count == self.arity if self.arity >= 0 else count >= -self.arity


# What the engines of one node have in common.
@cython.final
cdef class Shared:
    cdef object scripts             # the script cache
    cdef Activity activity
    cdef object count_subscribers   # returns how many subscribers a channel has on this node
    cdef object on_footprint        # receives the revision and the `Footprint` of a request that is not logged
    cdef object cursors             # the `ScanCursors`
    cdef object clock               # returns the microseconds for TIME; if None, the workspace's time is used
    cdef object seconds_since       # returns the age of a revision, for OBJECT IDLETIME; or None
    cdef object resolve_rules       # `CommandCatalog.resolve`
    cdef object redirect            # returns the error for a slot that this shard does not serve


@cython.final
cdef class Context:
    cdef Command command            # the one that is running
    cdef Workspace workspace
    cdef Reply reply
    cdef Grants grants              # None if the user is unrestricted
    cdef uint8_t db
    cdef int databases
    cdef int slot                   # on a shard, the hash slot of the request; see `shards/slots.pxd`
    cdef Py_ssize_t value_limit_bytes
    cdef bint read_only             # writes raise ReplyError
    cdef bint may_block             # False in a transaction or script, where blocking commands return immediately
    cdef bint no_touch              # the client has sent CLIENT NO-TOUCH ON
    cdef bint spans_shards          # the client is served all shards, and takes a reply for that of the whole store
    cdef int access                 # the KeyAccess that `get` and `inspect` require; from the command's traits
    cdef Shared shared
    cdef bint counts_reads          # the command only reads, so `inspect` counts hits and misses
    cdef list called                # for MONITOR: (database, words) of what the request's scripts have called; or None
    cdef bint in_script             # the current command comes from a script
    cdef bint is_nested             # it is part of a transaction or script
    cdef object footprint           # the request's `Footprint`, or None
    # For pop recovery; see `leader/pop_copies.pyx`.
    cdef WriteBuffer popped         # what the request has popped; None unless it has a ticket and changes nothing else
    cdef bint has_script_pops       # a script has popped some of that
    cdef Py_ssize_t request_work    # the workspace's `work` when such a request began
    cdef dict copied_keys           # the internal keys of which copies may exist, or None
    cdef list deleted_keys          # those of them that the request has deleted
    cdef uint64_t random_state
    cdef tuple blocked              # set by `block`: (internal keys, KeyType, timeout in ms, arguments)
    cdef KeyBuffer key_buffer
    cdef WriteBuffer scratch

    # Return the internal key for a key of database `db`, until the next call of any method. Raises Abort if it is too
    # long, or `access` is not granted.
    cdef Key authorize(self, Key key, int access) except *
    # On a shard, raise Abort unless the key is served and has the request's slot. `authorize` includes this.
    cdef int check_slot(self, Key key) except -1
    # Raise Abort unless `access` is granted for all keys in [start, end) of a database. An empty `end` is unbounded.
    cdef int authorize_range(self, uint8_t db, bytes start, bytes end, int access) except -1

    # Return what a key holds, or None. `inspect` leaves `data` None, which saves a copy.
    cdef Value get(self, Key key)
    cdef Value inspect(self, Key key)
    # The same, but a string may have only its length, which costs the same however long it is.
    cdef Value locate(self, Key key)
    # Like `get` and `inspect`, but raise WRONGTYPE unless the key is missing or has this KeyType.
    cdef Value get_typed(self, Key key, uint8_t key_type)
    cdef Value inspect_typed(self, Key key, uint8_t key_type)
    # Replace whatever a key holds. `data` must not be borrowed from the workspace.
    cdef int put(self, Key key, uint8_t key_type, Key data, uint64_t lease) except -1
    # Store the successor of the value that the command has read. It resembles that value, and keeps its pages.
    cdef int update(self, Key key, uint8_t key_type, Key data, uint64_t lease) except -1
    # Change only the lease field of what the command has just read.
    cdef int set_lease(self, Key key, Value value, uint64_t lease) except -1
    # Delete a key, and return whether it existed. `detach` keeps its pages, for a caller that gives it another name.
    cdef bint delete(self, Key key) except -1
    cdef int detach(self, Key key) except -1
    cdef Key writable(self, Key key) except *
    # Record a KeyEvent for a key. A handler does so for each change, as Redis does.
    cdef int notify(self, Key key, int event) except -1
    # Raise Abort if a string or an element of this length cannot be stored. Call it before building the value.
    cdef int check_length(self, Py_ssize_t nbytes) except -1

    # Instead of replying, wait until one of `keys` is changed and then has `key_type`; 0 means any change. The command
    # `arguments` is then executed, and may block again. A timeout of 0 is infinite; its reply is the null array.
    cdef int block(self, list keys, uint8_t key_type, int64_t timeout_ms, list arguments) except -1
    # Concatenate two slices in `scratch`. The result is valid until the next call.
    cdef Key join(self, Key head, Key tail) except *
    cdef uint64_t random(self) noexcept
    cdef int note_called(self, Arguments arguments) except -1

    # Execute a command. On ReplyError, roll it back, write the error as its reply and return False.
    cdef bint run(self, Command command, Arguments arguments) except -1
    # The same within a transaction or script.
    cdef bint run_nested(self, Command command, Arguments arguments) except -1


# Raise Abort if the rules of the user deny a command, or the selected database. `name` is in lower case.
cdef int require_command(Context c, bytes name, bytes subcommand=*) except -1
