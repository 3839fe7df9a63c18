# Which of a client's writes have been applied already, and with what result. See sessions.pyx.

from libc.stdint cimport uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.state.result cimport SavedResult, Result


# `results` is a ring: that of a sequence is at `sequence % capacity`. None is remembered outside lowest to highest.
cdef struct Session:
    uint64_t session_id             # drawn by the node that was asked for it, so that nobody guesses it
    uint64_t last_used              # index of the newest entry that names it
    uint64_t lowest
    uint64_t highest                # 0: none yet
    uint64_t digest                 # of the above; each result has one of its own
    SavedResult* results
    uint64_t capacity               # a power of two, at most SESSION_WINDOW
    bint changed                    # since the last checkpoint
    bint saved                      # some checkpoint has it
    Session* chained                # the next one in its bucket
    Session* less_recent
    Session* more_recent


cdef enum SequenceState:
    NEW = 0                         # not seen yet: apply it
    SEEN = 1                        # the result has been filled in
    TOO_OLD = 2                   # too old to know


cdef class Sessions:
    cdef Session** buckets          # by session id; a power of two of them
    cdef size_t bucket_count
    cdef readonly Py_ssize_t count
    cdef Session* least_recent
    cdef Session* most_recent
    cdef readonly uint64_t digest   # the sum over all sessions: their part of the state hash
    cdef WriteBuffer dropped        # keys of sessions that a checkpoint has and that are gone since

    cdef Session* find(self, uint64_t session_id) noexcept nogil
    # Open the session that entry `index` asks for. The least recently used ones make room for it.
    cdef int open(self, uint64_t session_id, uint64_t index, uint32_t limit) except -1
    # What is known of a command of the session, by its sequence. Nothing changes yet: the command may have to wait.
    cdef SequenceState lookup(self, Session* session, uint64_t sequence, Result* result) noexcept nogil
    # Keep the result of a command that was NEW.
    cdef int save(self, Session* session, uint64_t sequence, const Result* result) except -1
    # Entry `index` is done, and was of this session.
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
