"""Finds the values in a document's normalized text, without building objects.

A *node* is (start, end, item start): the span of a value, and where its field's name or the element begins. The text
is trusted to be valid, but no other text makes this module read outside of it.
"""

cimport cython
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memchr, memcmp

from fastkv._core.limits cimport Limit
from fastkv._core.redis.staging.workspace cimport Pages


@cython.final
cdef class Budget:
    """The time and the memory of one command. Its methods raise Abort at the request's limits."""

    def __init__(self, Pages pages not None):
        self.pages = pages

    cpdef int spend(self, Py_ssize_t work) except -1:
        """Count work, in units of about 100 ns. Other requests and heartbeats may run meanwhile."""
        return self.pages.spend(work)

    cpdef int hold(self, int64_t nbytes) except -1:
        """Count memory until the command ends, or until the caller resets `held_bytes`."""
        self.held_bytes += nbytes
        self.pages.check(Limit.REQUEST_MEMORY, self.held_bytes)
        return self.pages.spend(1 + nbytes // 256)


cdef inline Py_ssize_t string_end(const uint8_t* data, Py_ssize_t at, Py_ssize_t end) noexcept:
    """Return the position after the string that starts at `at`."""
    cdef const uint8_t* quote
    cdef Py_ssize_t before
    while True:
        quote = <const uint8_t*>memchr(data + at + 1, c'"', end - at - 1)
        if quote == NULL:
            return end
        at = before = quote - data
        while data[before - 1] == c"\\":
            before -= 1
        if (at - before) % 2 == 0:
            return at + 1


@cython.final
cdef class Text:
    """A normalized JSON value."""

    def __init__(self, bytes data not None, Budget budget not None):
        self.data, self.budget, self.root = data, budget, (0, len(data), 0)
        budget.hold(len(data))

    cdef Py_ssize_t end_of(self, Py_ssize_t at) except -1:
        """Return the position after the value or name that starts at `at`."""
        cdef const uint8_t* data = self.data
        cdef Py_ssize_t depth = 0, counted = at, end = len(self.data)
        cdef uint8_t byte
        while at < end:
            byte = data[at]
            if byte == c'"':
                at = string_end(data, at, end)
                continue
            if byte == c"[" or byte == c"{":
                depth += 1
                self.deepest = max(self.deepest, depth)
            elif byte == c"]" or byte == c"}":
                if not depth:
                    break
                depth -= 1
            elif byte == c"," or byte == c":":
                if not depth:
                    break
                if at - counted > SLICE_BYTES:
                    self.budget.spend((at - counted) // BYTES_PER_WORK)
                    counted = at
            at += 1
        self.budget.spend(1 + (at - counted) // BYTES_PER_WORK)
        return min(at, end)

    def depth(self):
        """Return the deepest nesting of arrays and objects."""
        self.end_of(0)
        return self.deepest

    def field(self, tuple node not None, bytes name not None):
        """Return the node of an object's field, or None. `name` is a normalized JSON string."""
        cdef const uint8_t* data = self.data
        cdef Py_ssize_t start, stop, at = node[0], end = min(<Py_ssize_t>node[1], len(self.data))
        if not 0 <= at < end or data[at] != c"{":
            return None
        at += 1
        while at < end - 1:
            start = self.end_of(at) + 1
            stop = self.end_of(start)
            if start - 1 - at == len(name) and not memcmp(data + at, <const char*>name, len(name)):
                return start, stop, at
            at = stop + 1
        return None

    def items(self, tuple node not None):
        """Yield the nodes in an array or an object; none for another value."""
        cdef Py_ssize_t start, stop, at = node[0], end = node[1]
        cdef uint8_t kind = self.data[at]
        at += 1
        while at < end - 1 and (kind == c"[" or kind == c"{"):
            start = self.end_of(at) + 1 if kind == c"{" else at
            stop = self.end_of(start)
            self.budget.spend(2)
            yield start, stop, at
            at = stop + 1

    def count(self, tuple node not None):
        """Return the number of elements or fields of an array or an object."""
        cdef Py_ssize_t parts = 0, at = node[0] + 1, end = node[1]
        while at < end - 1:
            at = self.end_of(at) + 1
            parts += 1
        return parts // 2 if self.data[node[0]] == c"{" else parts

    def element(self, tuple node not None, Py_ssize_t index):
        """Return the node at an index of an array, from 0, or None."""
        cdef Py_ssize_t stop, at = node[0] + 1, end = node[1]
        while at < end - 1:
            stop = self.end_of(at)
            if not index:
                return at, stop, at
            at, index = stop + 1, index - 1
        return None
