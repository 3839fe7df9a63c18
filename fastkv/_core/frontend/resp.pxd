# In-place parsing of Redis requests. See resp.pyx.

from libc.stdint cimport uint8_t

from fastkv._core.frontend.recv_buffer cimport RecvBuffer


cdef enum:
    MAX_LINE_BYTES = 1 << 16                # of an inline command, or of a length line
    MAX_SKIPPED_BYTES = 1 << 29             # per argument of an oversized request: Redis's own limit
    MAX_UNAUTHENTICATED_ARGUMENTS = 10      # per request
    MAX_UNAUTHENTICATED_BYTES = 1 << 14     # per argument


# The position of an argument, relative to the start of its request.
cdef struct Argument:
    Py_ssize_t at
    Py_ssize_t nbytes


cdef class RequestReader(RecvBuffer):
    cdef Argument* arguments        # of the request that begins at `start`
    cdef Py_ssize_t slots           # allocated length of `arguments`
    cdef Py_ssize_t count           # arguments parsed so far
    cdef Py_ssize_t expected_count  # arguments declared by the array header; 0 before it is parsed
    cdef Py_ssize_t parsed_bytes    # bytes of the request parsed so far
    cdef Py_ssize_t needed_bytes    # lower bound of the request's length
    cdef bint complete              # the request is fully parsed
    cdef bint skips                 # an oversized request is skipped instead of raising RespProtocolError
    cdef bint oversized             # this request is being skipped: `arguments` must not be used
    cdef Py_ssize_t oversized_bytes     # its size when it exceeded a limit
    cdef bytes oversized_name       # its first argument, unless that was skipped too
    cdef Py_ssize_t skip_bytes      # what is left of the argument that is being skipped
    cdef public Py_ssize_t limit_bytes
    cdef public bint unauthenticated

    cdef int reserve(self) except -1
    # Returns 1 if a request is complete, 0 otherwise. `arguments` is valid until `advance`. Raises RespProtocolError.
    cdef int next(self) except -1
    cdef void advance(self) noexcept
    cdef list argument_list(self)
    cdef bytes argument(self, Py_ssize_t i)
    cdef void skip(self) noexcept
    cdef bint read_inline(self) except -1
    cdef Py_ssize_t read_any_number(self, Py_ssize_t* number, str what) except -1
    cdef int grow(self) except -1
    cdef int split(self, uint8_t* line, const uint8_t* end) except -1
