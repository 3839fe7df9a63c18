# The replicated auth document: users, roles and tokens. See auth_state.pyx.

from libc.stdint cimport uint8_t, uint64_t


cdef class AuthState:
    cdef readonly uint64_t version      # number of changes; 0 if there is no document
    cdef readonly bytes document        # opaque here; `kv.auth` decodes it
    cdef readonly uint64_t digest       # contribution to the state hash
    cdef bint changed

    # Apply an entry: `u64 expected version | document`. It has no effect if the version does not match.
    cdef int apply_change(self, const uint8_t* body, Py_ssize_t nbytes) except -1
    cdef int set_document(self, uint64_t version, bytes document) except -1
