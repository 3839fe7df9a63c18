# Counts the most frequently used keys. See hot_keys.pyx.

cimport cython

from fastkv._core.internal_key cimport Key


@cython.final
cdef class KeyCounter:
    cdef readonly dict counts       # by internal key
    cdef readonly Py_ssize_t total

    cdef int add(self, Key key) except -1
