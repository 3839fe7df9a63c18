# The document that says who may do what, as the log has it. See auth_state.pyx.

from libc.stdint cimport uint8_t, uint64_t


cdef class AuthState:
    cdef readonly uint64_t version      # how often it was changed; 0: there is none
    cdef readonly bytes document        # what it means is for others to know
    cdef readonly uint64_t digest       # its part of the state hash
    cdef bint changed

    # An entry of the log: `u64 the version that it changes | document`. One that came too late changes nothing.
    cdef int apply_change(self, const uint8_t* body, Py_ssize_t nbytes) except -1
    cdef int set_document(self, uint64_t version, bytes document) except -1
