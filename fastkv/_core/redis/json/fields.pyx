"""Finds fields by name. A dictionary with millions of them could pause neither while it grows nor when it is freed."""

cimport cython
from libc.stdint cimport uint8_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp

from fastkv._core.internal_key cimport hash_key
from fastkv._core.invariant cimport invariant
from fastkv._core.redis.json.text cimport BYTES_PER_WORK, Text


@cython.final
cdef class Fields:
    """A hash table of the fields of the object `node`. Of those with the same name, it has the last."""

    def __init__(self, Text text not None, tuple node not None):
        cdef Py_ssize_t start, at = node[0] + 1, end = node[1]
        cdef Py_ssize_t* slot
        self.text, self.capacity = text, 2 * text.count(node) + 2
        text.budget.hold(self.capacity * sizeof(Py_ssize_t))
        self.slots = <Py_ssize_t*>calloc(self.capacity, sizeof(Py_ssize_t))
        if self.slots == NULL:
            raise MemoryError(f"out of memory allocating a table of {self.capacity} fields")
        while at < end - 1:
            start = text.end_of(at) + 1
            slot = self.find(text, at, start)
            self.has_repeated_names |= slot[0] != 0
            slot[0], at = at, text.end_of(start) + 1

    def __dealloc__(self):
        free(self.slots)

    cdef Py_ssize_t* find(self, Text text, Py_ssize_t name_at, Py_ssize_t start) except NULL:
        """Return the slot of a name in `text`, or the free one for it. `start` is after its colon."""
        invariant(0 < name_at < start <= len(text.data), "a name is beyond its text")
        cdef const uint8_t* name = <const uint8_t*>text.data + name_at
        cdef const uint8_t* data = self.text.data
        cdef Py_ssize_t at, nbytes = start - name_at
        cdef size_t index = hash_key(name, nbytes) % self.capacity
        while True:
            text.budget.spend(1 + nbytes // BYTES_PER_WORK)
            at = abs(self.slots[index])
            if not at or at + nbytes <= len(self.text.data) and not memcmp(data + at, name, nbytes):
                return self.slots + index
            index = (index + 1) % self.capacity

    cpdef tuple pop(self, Text text, tuple field):
        """Remove and return the field that has the same name as `field` of `text`, or return None."""
        cdef Py_ssize_t* slot = self.find(text, field[2], field[0])
        cdef Py_ssize_t at = slot[0], start = at + <Py_ssize_t>field[0] - <Py_ssize_t>field[2]
        if at <= 0:
            return None
        slot[0] = -at
        return start, self.text.end_of(start), at
