# The copies of popped elements, as the leader keeps them. See pop_copies.pyx.

cimport cython
from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.staging.workspace cimport Workspace
from fastkv._core.state.changes.history cimport HistoryPosition


@cython.final
cdef class PopCopies:
    cdef Context context
    cdef Workspace workspace

    # The index. It includes the entries in flight.
    cdef bint is_loaded
    cdef object slots               # of the table, when it was loaded
    cdef set records                # the keys of all records
    cdef readonly dict holders      # the number of records by holder
    cdef Py_ssize_t single_count    # the records that belong to a single ticket
    cdef dict by_key                # for each internal key, the records that have, or once had, a copy from it
    cdef Py_ssize_t listed          # the total length of those lists
    cdef Py_ssize_t max_listed      # at which the deleted records are removed from them

    cdef list deleted               # (internal key, revision) of the deletions whose copies are still to be dropped
    cdef HistoryPosition position   # up to which the history has been searched for deletions
    cdef uint64_t range_count       # likewise for the table's deleted ranges

    # The group to which requests add their copies.
    cdef bytes group_key            # None if there is none
    cdef uint64_t holder, group
    cdef uint64_t refused           # the mask of its tickets that must not pop
    cdef WriteBuffer group_record
    cdef bint is_group_changed

    # The current request.
    cdef uint8_t ticket_position
    cdef WriteBuffer popped
    cdef dict staged                # the records that it replaces; empty for those that it deletes

    # Forget the index, because a term begins.
    cdef int reset(self) except -1
    # Return whether `follow_deletions` has work after another API has deleted keys.
    cdef bint has_deletions(self) except -1
    # Drop the copies from deleted keys. Call it before an entry's first request, and whenever `deleted` is not empty.
    cdef int follow_deletions(self) except -1
    # Prepare for a request with the body of a RECORD_TICKET. Raises Abort if that is refused.
    cdef int begin_request(self, const uint8_t* ticket) except -1
    # Decide whether to keep what the request has popped. Raises Abort if that and its reply exceed a limit.
    cdef int check_request(self, Py_ssize_t reply_start, bint is_transaction) except -1
    # Add the records of a request that has succeeded to the entry. Return whether it has a copy.
    cdef bint finish_request(self) except -1
    cdef int rollback_request(self) except -1
    cdef int finish_entry(self) except -1
    # Execute a command as `Context.run` does, if it is RELEASE, RETURN, CANCEL or RECOVER. Return whether it is.
    cdef bint try_run(self, Arguments arguments) except -1
