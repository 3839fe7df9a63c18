# The arguments of a command, which start with its name.

cimport cython

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.internal_key cimport Key
from fastkv._core.invariant cimport invariant

cdef enum:
    MAX_IDLE_COUNT = 4096


# `at` borrows an argument for the duration of the command. Indexing and slicing return copies, like a list of bytes.
@cython.final
cdef class Arguments:
    cdef WriteBuffer slices
    cdef Py_ssize_t count
    cdef list owned                 # the arguments that nothing else keeps alive, or None

    cdef int add_owned(self, bytes argument) except -1

    cdef inline int clear(self) except -1:
        if self.count > MAX_IDLE_COUNT:
            self.slices = WriteBuffer()
        if self.owned is not None:
            self.owned = None
        self.slices.length = self.count = 0
        return 0

    cdef inline int add(self, Key argument) except -1:
        (<Key*>self.slices.extend(sizeof(Key)))[0] = argument
        self.count += 1
        return 0

    cdef inline Key at(self, Py_ssize_t i) except *:
        invariant(<size_t>i < <size_t>self.count, "a command has no argument at this position")
        return (<Key*>self.slices.data)[i]
