# The replicated auth document: users, roles and tokens. See auth_state.pyx.

from libc.stdint cimport uint8_t, uint64_t


cdef class AuthState:
    cdef readonly uint64_t version      # number of changes; 0 if there is no document
    cdef readonly bytes document        # `kv.auth` encodes it
    cdef readonly uint64_t digest       # contribution to the state hash
    cdef bint changed
    # The cache of `permissions_of`.
    cdef dict roles                     # by name; None until the document is decoded
    cdef dict role_names                # by user id
    cdef dict permissions_by_roles

    # Apply an entry: `u64 expected version | document`. It has no effect if the version does not match.
    cdef int apply_change(self, const uint8_t* body, Py_ssize_t nbytes) except -1
    cdef int set_document(self, uint64_t version, bytes document) except -1
    cpdef tuple permissions_of(self, uint64_t user_id)
