# Uncommitted changes above the applied state. See workspace.pyx.

cimport cython
from libc.stdint cimport int64_t, uint8_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.limits cimport Limit, Limits
from fastkv._core.state.keyspace cimport Keyspace


# What a key holds. It is never modified.
@cython.final
cdef class Value:
    cdef bytes data                 # a string, or the head of a collection; None for a string that was only inspected
    cdef uint64_t lease             # the lease field: 0, a lease ID, or TTL_FLAG with the deadline
    cdef uint64_t revision          # of the last change; the highest number if that is in the workspace
    cdef uint8_t key_type
    cdef bint edited                # it resembles the key's previous value, so a patch is worth trying


cdef Value new_value(uint8_t key_type, bytes data, uint64_t lease, bint edited)
# Return the ID of a collection with pages, or else 0.
cdef uint64_t id_of(Value value) noexcept
# Return a key's applied value, or NULL if it is missing or only on disk. The record's header precedes it.
cdef const uint8_t* stored_value(Keyspace table, bytes key, Py_ssize_t* nbytes) except? NULL

cdef object UNCHANGED               # in undo information: the key was not in `changes`


# What to do with a key that has expired but is still in the state.
cpdef enum OnExpired:
    DELETE_EXPIRED = 0              # on the leader
    WAIT_FOR_EXPIRY = 1             # a linearizable read: raise KeyExpired
    HIDE_EXPIRED = 2                # a stale read
    SHOW_EXPIRED = 3                # the log cannot delete it now


# The source of a collection's pages. Outside a node, Python code can subclass it and implement `read`.
cdef class Pages:
    cdef Py_ssize_t work            # a rough count of elements and pages handled, which needs no clock
    cdef uint64_t epoch             # unique while pages change only through `write`; 0 if they must not be cached
    cdef Py_ssize_t next_check      # the value of `work` at which to call `check_time`
    cdef Limits limits

    # Return a private record by internal key, or None.
    cpdef bytes read(self, bytes key)
    # Write a private record, or delete it for None.
    cdef int write(self, bytes key, bytes data) except -1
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
    cdef dict changes               # by internal key: a Value, the bytes of a private record, or None if deleted
    cdef Py_ssize_t held_bytes      # their size, and that of the events and messages
    cdef dict read_revisions        # None, or the revision of each key that was read from the table; 0 if missing
    cdef dict awaited               # the keys for which commands are blocked
    cdef list ready                 # those of them that were changed; the owner empties it
    cdef WriteBuffer effects        # the entry so far
    cdef Py_ssize_t plain_writes_at     # 0, or the offset from which `effects` has writes that `changes` lacks
    cdef bint uses_time
    cdef bint has_found_pages       # `find` has returned a collection with pages; the engine resets it
    cdef Py_ssize_t charged_work    # the part of `work` that the table has counted
    cdef double began_s             # when the request first checked its time, or 0
    cdef double began_cpu_s
    # Undo information. `undo` has what `changes` held before the current command; `outer_undo` is for the request.
    cdef dict undo
    cdef dict outer_undo
    cdef list events                # flat pairs of internal key and KeyEvent
    cdef list messages              # flat pairs of channel and message
    cdef Py_ssize_t command_events
    cdef Py_ssize_t command_bytes
    cdef Py_ssize_t request_bytes
    cdef Py_ssize_t request_keys

    # Return what a key holds, or None. Without `with_data`, the `data` of a string may be None.
    cdef Value find(self, bytes key, bint with_data)
    cdef bint is_expired(self, uint64_t lease) noexcept
    cdef int on_expired_key(self, bytes key, Value value) except -1
    # Set a key, or delete it for None. `replace` also frees the pages of a collection that it overwrites.
    cdef int set(self, bytes key, Value value) except -1
    cdef int replace(self, bytes key, Value value) except -1
    cdef int change(self, bytes key, object new) except -1
    cdef int drop_pages(self, bytes head) except -1
    cdef int notify(self, bytes key, int event) except -1
    cdef int publish(self, bytes channel, bytes message) except -1
    cdef int hold(self, Py_ssize_t nbytes) except -1
    # Raise Abort if the request's changes and a reply of this size are too large.
    cdef int check_size(self, Py_ssize_t reply_bytes) except -1
    # Add the work so far to that of the table.
    cdef void charge(self) noexcept

    # Start again from the applied state.
    cdef int reset(self, uint64_t now_ms, OnExpired on_expired) except -1
    cdef void begin_request(self) noexcept
    # Keep or undo the changes of a command within a transaction or script.
    cdef int finish_command(self) except -1
    cdef int rollback_command(self) except -1
    cdef int finish_request(self, Py_ssize_t reply_bytes) except -1
    cdef int rollback_request(self) except -1
    cdef int restore(self, dict undo) except -1
    cdef Py_ssize_t log_change(self, bytes key, object before, uint8_t event) except -2
    cdef Py_ssize_t log_write(self, bytes key, Value value, object before, uint8_t event) except -1
    # Append the private records, and return the entry without its outcomes. It is valid until `reset`.
    cdef WriteBuffer finish_entry(self)
