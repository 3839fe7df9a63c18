# Cutting Redis' requests out of a stream, in the memory that the stream was received into. See resp.pyx.

from libc.stdint cimport uint8_t

from fastkv._core.frontend.recv_buffer cimport RecvBuffer


cdef enum:
    MAX_ARGUMENTS = 1 << 20        # of one request
    MAX_LINE_BYTES = 1 << 16          # of a request that was typed, and of a line that says how much follows
    MAX_SKIPPED_BYTES = 1 << 29       # argument of an oversized request: Redis' own limit
    MAX_UNAUTHENTICATED_ARGUMENTS = 10        # of who has not signed in
    MAX_UNAUTHENTICATED_BYTES = 1 << 14       # of each of these


# Where an argument is: so many bytes behind the start of its request.
cdef struct Argument:
    Py_ssize_t at
    Py_ssize_t nbytes


cdef class RequestReader(RecvBuffer):
    cdef Argument* arguments        # of the request that begins at `start`
    cdef Py_ssize_t slots            # for so many
    cdef Py_ssize_t count           # have been read
    cdef Py_ssize_t expected_count       # will come; 0 while nobody knows
    cdef Py_ssize_t parsed_bytes            # how much of the request they take, with their lengths
    cdef Py_ssize_t needed_bytes         # how long it is at least
    cdef bint complete                 # all of it is there
    cdef bint skips                 # an oversized request is skipped instead of raising RespProtocolError
    cdef bint oversized             # this request is being skipped: `arguments` must not be used
    cdef bytes oversized_name       # its first argument, unless that was skipped too
    cdef Py_ssize_t skip_bytes      # what is left of the argument that is being skipped
    cdef public Py_ssize_t limit_bytes
    cdef public bint unauthenticated

    cdef int reserve(self) except -1
    # 1: `arguments` are those of a whole request, until `advance`. 0: there is none. Raises RespProtocolError.
    cdef int next(self) except -1
    cdef void advance(self) noexcept
    cdef list argument_list(self)
    cdef bytes argument(self, Py_ssize_t i)
    cdef bint read_count(self) except -1
    cdef bint read_argument(self) except -1
    cdef void skip(self) noexcept
    cdef bint read_inline(self) except -1
    cdef Py_ssize_t read_number(self, Py_ssize_t* number, str what) except -1
    cdef int add(self, Py_ssize_t at, Py_ssize_t nbytes) except -1
    cdef int split(self, uint8_t* line, const uint8_t* end) except -1
