# Uncommitted changes above the applied state. See workspace.pyx.

cimport cython
from libc.stdint cimport int64_t, uint8_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.internal_key cimport Key
from fastkv._core.limits cimport Limit, Limits
from fastkv._core.redis.staging.changes cimport Change, Changes
from fastkv._core.redis.staging.partial_strings cimport PartialStrings
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.unix_time cimport shift_time


# What a key holds.
@cython.final
cdef class Value:
    cdef Key stored                 # a string, or the head of a collection; valid until the workspace is used again
    cdef bytes data                 # a copy of it, if that was requested
    cdef uint64_t lease             # the lease field: 0, a lease ID, or TTL_FLAG with the deadline
    cdef uint64_t revision          # of the last change; the highest number if that is not applied yet
    cdef uint64_t partial_id        # if not 0, `stored` has only a length; see `Workspace.locate`
    cdef uint8_t key_type
    cdef bint is_unverified         # a long string that `locate` has not checked for corruption


# Return the ID of a collection with pages, or else 0.
cdef uint64_t id_of(uint8_t key_type, Key data) noexcept


# What the log has after the applied state.
cdef enum InFlight:
    NO_ENTRIES
    OWN_ENTRIES
    OTHER_ENTRIES                   # not only those of the engine


# What to do with a key that has expired but is still in the state.
cpdef enum OnExpired:
    DELETE_EXPIRED = 0              # on the leader
    WAIT_FOR_EXPIRY = 1             # a linearizable read: raise KeyExpired
    HIDE_EXPIRED = 2                # a stale read
    SHOW_EXPIRED = 3                # the log cannot delete it now


# The source of a collection's pages. Outside a node, Python code can subclass it and implement `read`.
cdef class Pages:
    cdef Py_ssize_t work            # a rough count of elements and pages handled, which needs no clock
    cdef Py_ssize_t next_check      # the value of `work` at which to call `check_time`
    cdef Limits limits
    cdef bytes borrowed             # keeps the result of a lookup alive

    # Return a private record by internal key, or None.
    cpdef bytes read(self, bytes key)
    # The same without a copy. It is valid until the next call of any method, and has no address if it is missing.
    cdef int lookup(self, Key key, Key* data) except -1
    # Return the length of that result, without verifying all of it.
    cdef Py_ssize_t length_of(self, Key key) except -1
    # Write a private record, or delete it for None.
    cdef int write(self, bytes key, bytes data) except -1
    # The same for a record in two parts. It is deleted if `head` has no address. `is_new` saves the search for a
    # previous value, which would reach the store.
    cdef int store(self, Key key, Key head, Key tail, bint is_new) except -1
    cdef uint64_t new_collection_id(self) except 0
    cdef int check_time(self) except -1
    # Return the CPU time that the request has used, from an arbitrary start.
    cdef double cpu_time(self) noexcept
    # Raise Abort if `measured` exceeds a limit.
    cdef int check(self, Limit limit, int64_t measured) except -1

    # Count work, in units of about 100 ns. Every loop over elements must call it. Raises Abort at the time limit.
    # It may pause, like `Keyspace.spend`.
    cdef inline int spend(self, Py_ssize_t work) except -1:
        self.work += work
        return self.check_time() if self.work >= self.next_check else 0


@cython.final
cdef class Workspace(Pages):
    cdef Keyspace table
    cdef uint64_t now_ms
    cdef OnExpired on_expired
    cdef InFlight in_flight
    cdef Changes changes
    cdef PartialStrings strings
    cdef Py_ssize_t held_bytes      # the size of the entry's changes, events and messages
    cdef dict awaited               # the keys for which commands are blocked
    cdef list ready                 # those of them that were changed; the owner empties it
    cdef WriteBuffer effects        # the entry so far
    cdef bint uses_time
    cdef bint no_touch              # `find` does not count as a use of the key, for LRU eviction
    cdef bint has_found_pages       # `find` has returned a collection with pages; the engine resets it
    cdef Py_ssize_t charged_work    # the part of `work` that the table has counted
    cdef double began_s             # when the request first checked its time, or 0
    cdef double began_cpu_s
    cdef double timed_from_s        # for the slow log: the same, or earlier after `start_timer`
    cdef WriteBuffer page_effects   # prepared for the end of the entry
    cdef WriteBuffer events         # of the request, as effects
    cdef WriteBuffer messages       # likewise
    # Where the current command and request began.
    cdef Py_ssize_t command_events
    cdef Py_ssize_t command_bytes
    cdef Py_ssize_t request_bytes
    cdef Py_ssize_t request_keys

    # Return what a key holds, or None. Raises NeedsDrain if that depends on the outcome of an entry in flight.
    cdef Value find(self, Key key)
    # The same at a cost that does not depend on a string's length. Read its bytes with `read_part`.
    cdef Value locate(self, Key key)
    # Return a part of the string that was just located, valid until the workspace is used again.
    cdef Key read_part(self, Key key, Value value, Py_ssize_t offset, Py_ssize_t nbytes) except *
    # Return whether `edit` is the better way to change this many bytes of what a key holds.
    cdef bint should_edit(self, Value value, Py_ssize_t nbytes) noexcept
    # Overwrite a part of a located string, padding it with zero bytes. `data` must not be borrowed from the workspace.
    cdef int edit(self, Key key, Value value, Py_ssize_t offset, Key data, uint64_t lease) except -1
    # Raise NeedsDrain if any entry is in flight. Call it before reading a range or a counter of the table.
    cdef int require_applied(self) except -1
    cdef bint is_expired(self, uint64_t lease) noexcept
    cdef int on_expired_key(self, Key key, Value value) except -1
    # Return the value and type that a key had before a change. It is empty if it is missing or only on disk, and
    # has no address then, or if it is PARTIAL.
    cdef Key value_before(self, const Change* change, uint8_t* key_type) except *
    # Set a key that `find` has read, or delete it if `data` has no address.
    cdef int set(self, Key key, uint8_t key_type, Key data, uint64_t lease, bint edited) except -1
    # Free the pages of the collection that a key is about to lose, unless it has this ID. Return whether it exists.
    cdef bint vacate(self, Key key, uint64_t kept_id) except -1
    cdef int add(self, Change* change) except -1
    cdef int drop_pages(self, Key head) except -1
    cdef int notify(self, Key key, int event) except -1
    cdef int publish(self, Key channel, Key message, bint sharded) except -1
    cdef int hold(self, Py_ssize_t nbytes) except -1
    # Raise Abort if the request's changes and a reply of this size are too large.
    cdef int check_size(self, Py_ssize_t reply_bytes) except -1
    # Start to time the request now. Otherwise only one that has done about 0.4 ms of work reads the clock.
    cdef void start_timer(self) noexcept
    cdef int64_t elapsed_us(self) noexcept
    # Add the work so far to that of the table.
    cdef void charge(self) noexcept

    # Deadlines are stored in cluster time. Arguments, replies and the times in streams are in Unix time.
    cdef inline int64_t to_unix(self, int64_t time_ms) noexcept:
        return shift_time(time_ms, self.table.leases.offset_ms)

    cdef inline int64_t from_unix(self, int64_t time_ms) noexcept:
        return shift_time(time_ms, -self.table.leases.offset_ms)

    cdef inline int64_t unix_ms(self) noexcept:
        return self.to_unix(self.now_ms)

    # Start an entry. The changes of the previous one are dropped, unless it is in flight.
    cdef int reset(self, uint64_t now_ms, OnExpired on_expired) except -1
    cdef void begin_request(self) noexcept
    # Keep or undo the changes of a command within a transaction or script.
    cdef void finish_command(self) noexcept
    cdef void rollback_command(self) noexcept
    cdef int finish_request(self, Py_ssize_t reply_bytes) except -1
    cdef void rollback_request(self) noexcept
    cdef int log_revision(self) except -1
    cdef Py_ssize_t log_change(self, WriteBuffer out, const Change* change, uint8_t event) except -1
    # Append the private records, and return the entry without its outcomes. It is valid until `reset`.
    cdef WriteBuffer finish_entry(self)
