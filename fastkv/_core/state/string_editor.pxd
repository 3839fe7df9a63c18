# Edits long strings in place. See string_editor.pyx.

cimport cython
from libc.stdint cimport uint64_t

from fastkv._core.internal_key cimport Key
from fastkv._core.state.keyspace cimport KeyState, Keyspace


cdef enum:
    LONG_STRING_BYTES = 16 << 10        # copying a shorter string takes no longer than editing it
    DIGESTED_BYTES_PER_ENTRY = 4096


@cython.final
cdef class StringEditor:
    cdef set undigested                 # addresses of slots in the active memtable whose digests are outdated
    cdef Py_ssize_t undigested_bytes    # about what it takes to update them; 0 only if there are none

    # Apply a patch to a key's string at `revision + 1`, if the patch moves no byte. Otherwise return False.
    cdef bint try_edit(self, Keyspace keys, Key key, Key patch, KeyState* old, uint64_t lease) except -1
    # The same for bytes at the end of the string.
    cdef bint try_append(self, Keyspace keys, Key key, Key data, KeyState* old, uint64_t lease) except -1
    # Bring the digests, and so the state hash, up to date. No entry may be partly applied.
    cdef int update_digests(self, Keyspace keys) except -1

    # Return whether updating the digests after this entry is cheap enough. The more zero bits an index ends in, the
    # rarer it is, so it may take more time.
    cdef inline bint may_digest_at(self, uint64_t index) noexcept:
        return <uint64_t>self.undigested_bytes // DIGESTED_BYTES_PER_ENTRY <= index & (~index + 1)
