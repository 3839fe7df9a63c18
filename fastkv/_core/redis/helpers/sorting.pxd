# The intermediate results of SORT, ZUNION and similar commands. See sorting.pyx.

cimport cython
from libc.stdint cimport uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.staging.workspace cimport Pages


cdef struct Row:
    uint64_t prefix                 # the first bytes of its key, which decide most comparisons
    Py_ssize_t offset               # in `texts`
    uint32_t nbytes
    uint32_t key_bytes
    double number


# A *row* is a string, whose start is its key, and a number.
@cython.final
cdef class Rows:
    cdef Pages pages
    cdef WriteBuffer texts
    cdef WriteBuffer rows
    cdef Py_ssize_t count

    # Add a row whose string is `head` followed by `tail`, and whose key is all of that unless `is_key_head`. Raises
    # Abort if the rows get too large.
    cdef int add(self, Key head, Key tail, double number, bint is_key_head=*) except -1
    # Sort the rows by key. Those with equal keys keep their order.
    cdef int sort(self) except -1
    # Return a copy of the first rows.
    cdef Rows first(self, Py_ssize_t count)

    cdef inline const Row* row(self, Py_ssize_t i) noexcept:
        return <const Row*>self.rows.data + i

    # The result is valid until a row is added.
    cdef inline Key text(self, Py_ssize_t i) noexcept:
        return Key(self.texts.data + self.row(i).offset, self.row(i).nbytes)


cdef Rows new_rows(Pages pages)
