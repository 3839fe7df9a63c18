# See fields.pyx.

cimport cython

from fastkv._core.redis.json.text cimport Text


@cython.final
cdef class Fields:
    cdef Text text
    cdef Py_ssize_t* slots          # where a name starts, negated once it is removed; 0 in a free slot
    cdef size_t capacity
    cdef bint has_repeated_names

    cdef Py_ssize_t* find(self, Text text, Py_ssize_t name_at, Py_ssize_t start) except NULL
    cpdef tuple pop(self, Text text, tuple field)
