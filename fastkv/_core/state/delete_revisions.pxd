# When keys were last deleted, as far as a table of a fixed size can tell. See delete_revisions.pyx.

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer


cdef class DeleteRevisions:
    cdef bytearray revisions            # a u64 for each group of keys; None until an entry has asked for one
    cdef WriteBuffer pending              # a u16 for each key that the present entry has deleted: its group
    cdef bint needs_commit                 # the present entry has deleted a key, or is the first to ask
    cdef readonly uint64_t digest       # its part of the state hash
    cdef bint changed

    # A revision behind which the key was not deleted. `revision` is that of the state.
    cdef uint64_t last(self, const uint8_t* key, Py_ssize_t key_len, uint64_t revision) noexcept
    # The present entry deletes a key. That counts once the entry is settled: until then it may be taken back.
    cdef int add_pending(self, const uint8_t* key, Py_ssize_t key_len) except -1
    cdef void rollback(self) noexcept
    # The present entry is applied, and the state is at this revision.
    cdef int commit(self, uint64_t revision) except -1
    cdef int set_record(self, bytes record) except -1
