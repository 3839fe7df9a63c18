"""Finds the values in a document's normalized text, without building objects.

A *node* is (start, end, item start): the span of a value, and where its field's name or the element begins. The text
is trusted to be valid, but no other text makes this module read outside of it.
"""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memchr, memcmp, memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.limits cimport Limit
from fastkv._core.redis.staging.workspace cimport Workspace

cdef enum:
    WORK_PER_S = 10_000_000

cdef struct Node:
    Py_ssize_t start
    Py_ssize_t end
    Py_ssize_t item_start


@cython.final
cdef class Budget:
    """The time and the memory of one command. Its methods raise Abort at the request's limits."""

    def __init__(self, Workspace workspace not None):
        self.workspace = workspace

    cpdef int spend(self, Py_ssize_t work) except -1:
        """Count work, in units of about 100 ns. Other requests and heartbeats may run meanwhile."""
        return self.workspace.spend(work)

    cpdef int hold(self, int64_t nbytes) except -1:
        """Count memory until the command ends, or until the caller resets `held_bytes`."""
        self.held_bytes += nbytes
        self.workspace.check(Limit.REQUEST_MEMORY, self.held_bytes)
        return self.workspace.spend(1 + nbytes // COPIED_BYTES_PER_WORK)

    def count_wait(self, double seconds):
        """Count the time for which the command has waited for another thread as its own CPU time."""
        self.workspace.began_cpu_s -= seconds
        self.workspace.spend(<Py_ssize_t>(seconds * <double>WORK_PER_S))

    cdef bytes copy(self, const uint8_t* data, Py_ssize_t nbytes):
        """Return a copy of memory that stays valid while the command pauses."""
        cdef bytes copied = PyBytes_FromStringAndSize(NULL, nbytes)
        cdef Py_ssize_t step, at = 0
        while at < nbytes:
            step = min(nbytes - at, <Py_ssize_t>COPY_BYTES)
            memcpy(<char*>copied + at, data + at, step)
            self.spend(step // COPIED_BYTES_PER_WORK)
            at += step
        return copied


@cython.final
cdef class Nodes:
    """A list of nodes that counts towards the command's limits. Any loop over it can pause."""

    cdef Budget budget
    cdef WriteBuffer nodes

    def __init__(self, Budget budget not None):
        self.budget, self.nodes = budget, WriteBuffer()

    def __len__(self):
        return self.nodes.length // sizeof(Node)

    def __iter__(self):
        cdef Py_ssize_t index
        for index in range(len(self)):
            self.budget.spend(5)
            yield self.at(index)

    @property
    def first(self):
        """The first node, or None."""
        return self.at(0) if self.nodes.length else None

    cdef tuple at(self, Py_ssize_t index):
        cdef Node node = (<const Node*>self.nodes.data)[index]
        return node.start, node.end, node.item_start

    def append(self, tuple node not None):
        """Add a node."""
        cdef Node added = Node(node[0], node[1], node[2])
        self.budget.hold(NODE_BYTES)
        self.nodes.put(<const uint8_t*>&added, sizeof(Node))


@cython.final
cdef class Text:
    """A normalized JSON value."""

    def __init__(self, bytes data not None, Budget budget not None):
        self.data, self.budget, self.root = data, budget, (0, len(data), 0)
        budget.hold(len(data))

    cdef Py_ssize_t string_end(self, Py_ssize_t at) except -1:
        """Return the position after the string that starts at `at`."""
        cdef const uint8_t* data = self.data
        cdef const uint8_t* quote
        cdef Py_ssize_t before, end = len(self.data)
        while True:
            quote = <const uint8_t*>memchr(data + at + 1, c'"', end - at - 1)
            if quote == NULL:
                return end
            at = before = quote - data
            while data[before - 1] == c"\\":
                before -= 1
            if (at - before) % 2 == 0:
                return at + 1
            self.budget.spend(1)

    cdef Py_ssize_t end_of(self, Py_ssize_t at) except -1:
        """Return the position after the value or name that starts at `at`."""
        cdef const uint8_t* data = self.data
        cdef Py_ssize_t depth = 0, counted = at, end = len(self.data)
        cdef uint8_t byte
        while at < end:
            byte = data[at]
            if byte == c'"':
                at = self.string_end(at)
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
