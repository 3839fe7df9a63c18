"""What a store can give the state machine instead of a Python function: a search that does not have to wait."""

from collections import namedtuple

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t

Span = namedtuple("Span", "start end reverse limit limit_bytes")
Span.__doc__ = """The first records of [start, end), or the last: so many, or so many bytes. An empty `end` is none."""


class WouldBlock(Exception):
    """The record of this key, or one of this `Span`, is on the disk alone. Whoever cannot wait has it fetched."""


cdef class StoreLookup:
    """Finds records by their keys. Subclasses implement `find`; called from Python, it answers a record or None."""

    cdef int find(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes, bint wait,
    ) except -1 nogil:
        with gil:
            raise NotImplementedError(type(self).__name__)

    def __call__(self, bytes key not None):
        cdef const uint8_t* record = NULL
        cdef Py_ssize_t nbytes = 0
        if self.find(<const uint8_t*>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), &record, &nbytes, True) != FOUND:
            return None
        return PyBytes_FromStringAndSize(<const char*>record, nbytes)
