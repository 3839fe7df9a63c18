# When keys were last deleted, as far as a table of a fixed size can tell. See delete_revisions.pyx.

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer


cdef class Deletions:
    cdef bytearray revisions            # a u64 for each group of keys; None until an entry has asked for one
    cdef WriteBuffer noted              # a u16 for each key that the present entry has deleted: its group
    cdef bint unsettled                 # the present entry has deleted a key, or is the first to ask
    cdef readonly uint64_t digest       # its part of the state hash
    cdef bint changed

    # A revision behind which the key was not deleted. `revision` is that of the state.
    cdef uint64_t last(self, const uint8_t* key, Py_ssize_t key_len, uint64_t revision) noexcept
    # The present entry deletes a key. That counts once the entry is settled: until then it may be taken back.
    cdef int note(self, const uint8_t* key, Py_ssize_t key_len) except -1
    cdef void take_back(self) noexcept
    # The present entry is applied, and the state is at this revision.
    cdef int settle(self, uint64_t revision) except -1
    cdef int take(self, bytes record) except -1
