"""Zero-copy parsing of Redis requests (RESP2 and RESP3).

A request is an array of bulk strings, `*2\\r\\n$3\\r\\nGET\\r\\n$1\\r\\nk\\r\\n`, or an inline command: `GET k`. The
parser is incremental, so a request with many arguments is scanned once, however it is fragmented. Error messages are
those of Redis.

HTTP looks like inline commands, and a web page can make a browser send it with commands in the body. So parsing stops
at an HTTP request line.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t
from libc.stdlib cimport free, realloc
from libc.string cimport memchr, memcmp

from fastkv._core.frontend.recv_buffer cimport GROWTH, READ_BYTES, RecvBuffer

cdef enum:
    ALLOWED_ARGUMENTS = 1 << 20     # of a request, whatever `limit_bytes` is
    LIMIT_BYTES_PER_ARGUMENT = 16   # beyond that. A decoded argument takes up to eight times as much memory
    INITIAL_ARGUMENTS = 8
    KEPT_ARGUMENTS = 1024           # a larger argument array is freed after its request
    SHORT_DIGITS = 6
    MAX_DIGITS = 18
    ZERO = 0x30                     # ASCII "0"
    LETTER_A = 0x61
    HTTP_VERSION_BYTES = 9          # " HTTP/1.1"

HTTP_NOT_SUPPORTED = "this port does not speak HTTP"


class RespProtocolError(ValueError):
    """The input is not a valid request. The message is the one that Redis uses."""


cpdef inline Py_ssize_t max_arguments(Py_ssize_t limit_bytes) noexcept:
    """Return how many arguments a request may have, if its size is limited to `limit_bytes`."""
    return max(<Py_ssize_t>ALLOWED_ARGUMENTS, limit_bytes // LIMIT_BYTES_PER_ARGUMENT)


cdef class RequestReader(RecvBuffer):
    """Splits a stream into requests. `limit_bytes` bounds one request; `unauthenticated` applies stricter limits."""

    def __init__(self, Py_ssize_t limit_bytes):
        self.limit_bytes = limit_bytes
        self.unauthenticated = False

    def __dealloc__(self):
        free(self.arguments)

    cdef int reserve(self) except -1:
        cdef Py_ssize_t size_bytes = READ_BYTES
        if self.end - self.start > READ_BYTES and self.capacity - self.end >= READ_BYTES:
            return 0                # moving a long backlog for each read would take quadratic time
        self.compact()
        if self.needed_bytes > self.end:
            size_bytes = max(size_bytes, min(self.needed_bytes, GROWTH * self.end))
        elif self.end > READ_BYTES // 2:
            size_bytes = 2 * self.end
        return self.ensure_capacity(size_bytes)

    cdef int next(self) except -1:
        cdef bint more = True
        while more and not self.complete and self.start + self.parsed_bytes < self.end:
            if self.skip_bytes:
                self.skip()
            elif self.expected_count:
                more = read_argument(self)
            elif self.data[self.start] == b"*":
                more = read_count(self)
            else:
                more = self.read_inline()
        return self.complete

    cdef void advance(self) noexcept:
        """Consume the current request."""
        self.start += self.parsed_bytes
        self.parsed_bytes = self.count = self.expected_count = self.needed_bytes = 0
        self.complete = self.oversized = False
        if self.slots > KEPT_ARGUMENTS:
            free(self.arguments)
            self.arguments = NULL
            self.slots = 0

    cdef int grow(self) except -1:
        cdef Py_ssize_t slots = 2 * self.slots if self.slots else INITIAL_ARGUMENTS
        cdef Argument* grown = <Argument*>realloc(self.arguments, slots * sizeof(Argument))
        if grown == NULL:
            raise MemoryError(f"out of memory allocating {slots} arguments")
        self.arguments, self.slots = grown, slots
        return 0

    # -- arrays ------------------------------------------------------------------------------------------------------

    cdef Py_ssize_t read_any_number(self, Py_ssize_t* number, str what) except -1:
        """Parse the number after the next type byte. Returns the length of its line, or 0 if the line is incomplete.

        As in Redis, a plus sign or a leading zero is invalid. `number` is -2 if invalid, and -1 if negative.
        """
        cdef const uint8_t* at = self.data + self.start + self.parsed_bytes + 1
        cdef Py_ssize_t left = self.end - self.start - self.parsed_bytes - 1
        cdef const uint8_t* end = <const uint8_t*>memchr(at, b"\r", left)
        cdef Py_ssize_t size = 0, digits
        cdef bint negative
        if end == NULL:
            if left >= MAX_LINE_BYTES:
                raise RespProtocolError(f"too big {what} count string")
            return 0
        if end + 1 == at + left:
            return 0
        left = 3 + (end - at)
        negative = at[0] == b"-"
        at += negative
        digits = end - at
        number[0] = -2
        if not 0 < digits <= MAX_DIGITS or at[0] == b"0" and (digits > 1 or negative):
            return left
        while at < end:
            if not ZERO <= at[0] <= ZERO + 9:
                return left
            size = 10 * size + (at[0] - ZERO)
            at += 1
        number[0] = -1 if negative else size
        return left

    cdef void skip(self) noexcept:
        """Discard what has arrived of an argument of an oversized request."""
        cdef Py_ssize_t nbytes = min(self.skip_bytes, self.end - self.start)
        self.start += nbytes
        self.skip_bytes -= nbytes
        if not self.skip_bytes:
            self.count += 1
            self.complete = self.count == self.expected_count

    # -- inline commands -----------------------------------------------------------------------------------------------

    cdef bint read_inline(self) except -1:
        cdef uint8_t* line = self.data + self.start
        cdef Py_ssize_t left = self.end - self.start
        cdef uint8_t* end = <uint8_t*>memchr(line, b"\n", left)
        cdef uint8_t* nul
        if is_binary_hello(line, left):
            raise RespProtocolError("this port is only for Redis clients; use the node's binary protocol port")
        if end == NULL:
            if left > MAX_LINE_BYTES:
                raise RespProtocolError("too big inline request")
            return False
        if is_http_request_line(line, end - line):
            raise RespProtocolError(HTTP_NOT_SUPPORTED)
        self.parsed_bytes = end + 1 - line
        nul = <uint8_t*>memchr(line, 0, end - line)
        self.split(line, end if nul == NULL else nul)      # Redis ends the line at a NUL
        if self.count:
            self.complete = True
        else:
            self.advance()             # an empty line
        return True

    cdef int split(self, uint8_t* line, const uint8_t* end) except -1:
        """Split a line into arguments. Quoted arguments are unquoted and unescaped in place."""
        cdef const uint8_t* at = line
        cdef uint8_t* word
        cdef uint8_t* to
        while True:
            while at < end and is_space(at[0]):
                at += 1
            if at == end:
                return 0
            word = to = <uint8_t*>at
            while at < end and not ends_word(at[0]):
                if at[0] == b'"' or at[0] == b"'":
                    at = unquote(at, end, &to)
                    if at == NULL:
                        raise RespProtocolError("unbalanced quotes in request")
                    break
                to[0] = at[0]
                to += 1
                at += 1
            add(self, word - line, to - word)

    # -- Python interface ----------------------------------------------------------------------------------------------

    cdef list argument_list(self):
        """Return the arguments of the complete request; of an oversized request, only the first."""
        cdef Py_ssize_t i
        if self.oversized:
            return [self.oversized_name]
        return [self.argument(i) for i in range(self.count)]

    cdef bytes argument(self, Py_ssize_t i):
        return PyBytes_FromStringAndSize(
            <const char*>self.data + self.start + self.arguments[i].at, self.arguments[i].nbytes)

    def frames(self):
        """Remove and return the complete requests, each as a list of arguments.

        Raises RespProtocolError for invalid input. The stream is then unusable, and the requests that this call has
        already parsed are lost.
        """
        cdef list requests = []
        while self.next():
            requests.append(self.argument_list())
            self.advance()
        self.compact()
        return requests


cdef inline int add(RequestReader self, Py_ssize_t at, Py_ssize_t nbytes) except -1:
    if self.count == self.slots:
        self.grow()
    self.arguments[self.count] = Argument(at, nbytes)
    self.count += 1
    return 0


cdef inline Py_ssize_t read_number(RequestReader self, Py_ssize_t* number, str what) except -1:
    """Do what `read_any_number` does, but without a call for nearly every number."""
    cdef const uint8_t* at = self.data + self.start + self.parsed_bytes + 1
    cdef Py_ssize_t size = 0, digits = 0, limit = min(self.data + self.end - at - 2, <Py_ssize_t>SHORT_DIGITS)
    while digits < limit and ZERO <= at[digits] <= ZERO + 9:
        size = 10 * size + (at[digits] - ZERO)
        digits += 1
    if not digits or at[digits] != b"\r" or at[0] == b"0":
        return self.read_any_number(number, what)
    number[0] = size
    return 3 + digits


cdef inline bint read_count(RequestReader self) except -1:
    cdef Py_ssize_t count = 0
    cdef Py_ssize_t line = read_number(self, &count, "mbulk")
    if not line:
        return False
    if count == -2 or count > max_arguments(self.limit_bytes) and not self.skips:
        raise RespProtocolError("invalid multibulk length")
    if self.unauthenticated and count > MAX_UNAUTHENTICATED_ARGUMENTS:
        raise RespProtocolError("unauthenticated multibulk length")
    self.parsed_bytes = line
    if count > 0:
        self.expected_count = count
    else:
        self.advance()             # an empty array
    return True


cdef inline bint read_argument(RequestReader self) except -1:
    cdef uint8_t first = self.data[self.start + self.parsed_bytes]
    cdef Py_ssize_t nbytes = 0, line
    if first != b"$":
        raise RespProtocolError(f"expected '$', got '{chr(first)}'")
    line = read_number(self, &nbytes, "bulk")
    if not line:
        return False
    if not self.oversized and (
            self.parsed_bytes + line + nbytes > self.limit_bytes
            or self.count and self.expected_count > max_arguments(self.limit_bytes)):
        self.oversized, self.oversized_bytes = True, self.parsed_bytes + line + nbytes
        self.oversized_name = self.argument(0) if self.count else b""
    if nbytes < 0 or self.oversized and (not self.skips or nbytes > MAX_SKIPPED_BYTES):
        raise RespProtocolError("invalid bulk length")
    if self.unauthenticated and nbytes > MAX_UNAUTHENTICATED_BYTES:
        raise RespProtocolError("unauthenticated bulk length")
    if self.oversized:
        self.start += self.parsed_bytes
        self.parsed_bytes = self.needed_bytes = 0
        self.skip_bytes = line + nbytes + 2
        return True
    self.needed_bytes = self.parsed_bytes + line + nbytes + 2
    if self.start + self.needed_bytes > self.end:
        return False
    add(self, self.parsed_bytes + line, nbytes)
    self.parsed_bytes = self.needed_bytes
    self.complete = self.count == self.expected_count
    return True


cdef bint is_http_request_line(const uint8_t* line, Py_ssize_t nbytes) noexcept nogil:
    """Return whether a line ends with an HTTP version, as a request line does."""
    while nbytes and is_space(line[nbytes - 1]):
        nbytes -= 1
    if nbytes < HTTP_VERSION_BYTES:
        return False
    return line[nbytes - 2] == b"." and not memcmp(line + nbytes - HTTP_VERSION_BYTES, b" HTTP/", 6)


cdef bint is_binary_hello(const uint8_t* data, Py_ssize_t nbytes) noexcept nogil:
    """Return whether data starts with a short HELLO frame. It has no line end, so its sender would wait in vain."""
    return nbytes >= 8 and not memcmp(data + 2, b"\0\0\x01\0\0\0", 6)


cdef inline bint is_space(uint8_t byte) noexcept nogil:
    return byte == b" " or 9 <= byte <= 13


cdef inline bint ends_word(uint8_t byte) noexcept nogil:
    return byte == b" " or byte == b"\n" or byte == b"\r" or byte == b"\t"


cdef inline int hex_digit(uint8_t byte) noexcept nogil:
    """Return the value of a hexadecimal digit, or -1 for any other byte."""
    if ZERO <= byte <= ZERO + 9:
        return byte - ZERO
    byte |= 0x20
    return byte - LETTER_A + 10 if LETTER_A <= byte < LETTER_A + 6 else -1


cdef inline uint8_t unescape(uint8_t byte) noexcept nogil:
    """Return the byte that a backslash followed by `byte` denotes."""
    if byte == b"n":
        return b"\n"
    if byte == b"r":
        return b"\r"
    if byte == b"t":
        return b"\t"
    if byte == b"b":
        return b"\b"
    return b"\a" if byte == b"a" else byte


cdef const uint8_t* unquote(const uint8_t* at, const uint8_t* end, uint8_t** to) noexcept nogil:
    """Copy the unescaped contents of the quoted string at `at` to `to`. Returns its end, or NULL if it is invalid.

    The output is never longer than the input, so it may overwrite the input.
    """
    cdef uint8_t quote = at[0]
    at += 1
    while at < end and at[0] != quote:
        if at[0] == b"\\" and quote == b'"' and at + 3 < end and at[1] == b"x" and (
                hex_digit(at[2]) >= 0 and hex_digit(at[3]) >= 0):
            to[0][0] = <uint8_t>(16 * hex_digit(at[2]) + hex_digit(at[3]))
            at += 4
        elif at[0] == b"\\" and at + 1 < end and (quote == b'"' or at[1] == b"'"):
            to[0][0] = unescape(at[1]) if quote == b'"' else at[1]
            at += 2
        else:
            to[0][0] = at[0]
            at += 1
        to[0] += 1
    at += 1
    return at if at <= end and (at == end or is_space(at[0])) else NULL
