"""Builds the text of a reply or of a changed document, in steps between which the command can pause."""

cimport cython
from libc.stdint cimport uint8_t
from libc.string cimport memchr

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.fiber cimport sort_in_steps
from fastkv._core.invariant cimport invariant
from fastkv._core.redis.json.text cimport COPY_BYTES, NODE_BYTES, Budget, Text

cdef enum:
    INDEX_BITS = 32                 # of a splice's number, in its sort key

cdef struct Span:
    Py_ssize_t start
    Py_ssize_t end


@cython.final
cdef class Output:
    """Bytes that count towards the command's memory: twice, until `take` has copied them."""

    cdef Budget budget
    cdef WriteBuffer buffer

    def __init__(self, Budget budget not None):
        self.budget, self.buffer = budget, WriteBuffer()

    cpdef int copy(self, bytes data, Py_ssize_t start, Py_ssize_t end) except -1:
        """Append a part of `data`."""
        cdef Py_ssize_t nbytes
        invariant(data is not None and 0 <= start <= end <= len(data), "a span is beyond its text")
        while start < end:
            nbytes = min(end - start, <Py_ssize_t>COPY_BYTES)
            self.budget.hold(2 * nbytes)
            self.buffer.put(<const uint8_t*>data + start, nbytes)
            start += nbytes
        return 0

    cpdef int write(self, bytes data, Py_ssize_t times=1) except -1:
        """Append all of `data`, this many times."""
        for _ in range(times):
            self.copy(data, 0, len(data))
        return 0

    cpdef bytes take(self):
        """Return the bytes, and start again."""
        cdef bytes taken = self.budget.copy(self.buffer.data, self.buffer.length)
        self.budget.held_bytes -= len(taken)
        self.buffer.clear()
        return taken


@cython.final
cdef class Splices:
    """The changes to a text. Each replaces a span, unless that is within another one that is replaced."""

    cdef Text text
    cdef WriteBuffer spans
    cdef list replacements
    cdef readonly Py_ssize_t applied        # how many of them `apply` has used
    cdef readonly bint may_nest             # whether one of those may contain an array or an object

    def __init__(self, Text text not None):
        self.text, self.spans, self.replacements = text, WriteBuffer(), []

    def __len__(self):
        return len(self.replacements)

    def add(self, Py_ssize_t start, Py_ssize_t end, bytes new not None):
        """Replace a span. To remove a field or an element, replace it and its comma, if one follows, with nothing."""
        invariant(0 <= start <= end <= len(self.text.data), "a splice is beyond its text")
        self.text.budget.hold(NODE_BYTES)
        (<Span*>self.spans.extend(sizeof(Span)))[0] = Span(start, end)
        self.replacements.append(new)

    cdef object order(self):
        """Return the numbers of the splices in the order of the text, the longer first, each in a key's low bits."""
        cdef const Span* spans = <const Span*>self.spans.data
        cdef Py_ssize_t i, count = len(self.replacements)
        cdef Budget budget = self.text.budget
        for i in range(1, count):
            if spans[i].start <= spans[i - 1].start:
                break
        else:
            return range(count)
        cdef list keys = []
        size = len(self.text.data) + 1
        for i in range(count):
            budget.spend(2)
            keys.append((size * spans[i].start - spans[i].end) << <object>INDEX_BITS | i)
        return sort_in_steps(keys, budget.spend)

    def apply(self):
        """Return the changed text."""
        cdef bytes new, data = self.text.data
        cdef const uint8_t* old = data
        cdef Output out = Output(self.text.budget)
        cdef WriteBuffer written = out.buffer
        cdef Py_ssize_t number, at = 0
        cdef Span span
        for key in self.order():
            self.text.budget.spend(2)
            number = key & (1LL << INDEX_BITS) - 1
            span, new = (<const Span*>self.spans.data)[number], self.replacements[number]
            if span.start < at:
                continue
            out.copy(data, at, span.start)
            out.write(new)
            at, self.applied = span.end, self.applied + 1
            self.may_nest = self.may_nest or contains(new, c"[") or contains(new, c"{")
            if not new and old[at] in b"]}" and written.length and written.data[written.length - 1] == c",":
                written.length -= 1
        out.copy(data, at, len(data))
        return out.take()


cdef inline bint contains(bytes data, uint8_t byte) noexcept:
    return memchr(<const char*>data, byte, len(data)) != NULL
