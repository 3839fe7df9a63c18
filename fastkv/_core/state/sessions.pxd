# Client sessions: which writes have been applied, and their results. See sessions.pyx.

from libc.stdint cimport uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.state.result cimport SavedResult, Result


# `results` is a ring buffer indexed by `sequence % capacity`. Only sequences from `lowest` to `highest` are saved.
cdef struct Session:
    uint64_t session_id             # chosen at random by the receiving node, so that it cannot be guessed
    uint64_t last_used              # log index of the session's latest entry
    uint64_t lowest
    uint64_t highest                # 0 before the first command
    uint64_t digest                 # digest of the fields above; each result has its own
    SavedResult* results
    uint64_t capacity               # a power of two, at most SESSION_WINDOW
    bint changed                    # changed since the last checkpoint
    bint saved                      # written by a checkpoint
    Session* chained                # next session in the hash bucket
    Session* less_recent
    Session* more_recent


cdef enum SequenceState:
    NEW = 0                         # not seen yet; apply it
    SEEN = 1                        # duplicate; the saved result has been filled in
    TOO_OLD = 2                     # outside the window, so the outcome is unknown


cdef class Sessions:
    cdef Session** buckets          # hash table by session ID; the size is a power of two
    cdef size_t bucket_count
    cdef readonly Py_ssize_t count
    cdef Session* least_recent
    cdef Session* most_recent
    cdef readonly uint64_t digest   # contribution to the state hash
    cdef WriteBuffer dropped        # IDs of checkpointed sessions that have since been evicted

    cdef Session* find(self, uint64_t session_id) noexcept nogil
    # Open a session for entry `index`, evicting the least recently used sessions to stay within `limit`.
    cdef int open(self, uint64_t session_id, uint64_t index, uint32_t limit) except -1
    # Look up a sequence number. This changes nothing, because the command may still have to wait for a fetch.
    cdef SequenceState lookup(self, Session* session, uint64_t sequence, Result* result) noexcept nogil
    # Save the result of a NEW command.
    cdef int save(self, Session* session, uint64_t sequence, const Result* result) except -1
    # Mark the session as used by entry `index`, once that entry is applied.
    cdef void touch(self, Session* session, uint64_t index) noexcept nogil
    cdef void update_digest(self, Session* session) noexcept nogil

    cdef Session* insert(self, uint64_t session_id, uint64_t last_used) except NULL
    cdef int remove(self, Session* session) except -1
    cdef int move_window(self, Session* session, uint64_t first, uint64_t last) except -1
    cdef void drop_result(self, Session* session, uint64_t sequence) noexcept nogil
    cdef void unlink(self, Session* session) noexcept nogil
    cdef void link(self, Session* session) noexcept nogil
    cdef int grow_buckets(self) except -1
    cdef bytes encode(self, Session* session)
