"""The interface of a compiled, optionally non-blocking lookup, which a store can provide instead of a Python function.
"""

from collections import namedtuple

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t

Span = namedtuple("Span", "start end reverse limit limit_bytes max_record_bytes", defaults=[1 << 32])
Span.__doc__ = """Up to `limit` records or `limit_bytes` from one end of [start, end); an empty `end` is unbounded.

Only the first `max_record_bytes` of each record are needed.
"""


class WouldBlock(Exception):
    """The key or `Span` in `args[0]` is only on disk. A caller that must not block fetches it and retries."""


class TooLong(Exception):
    """A read on the event loop's own stack should pause. Its caller starts it again as a long read."""


cdef class StoreLookup:
    """Looks up records by key. Subclasses implement `find`. Calling it from Python returns a record or None."""

    cdef int find(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes, bint wait,
    ) except -1 nogil:
        with gil:
            raise NotImplementedError(type(self).__name__)

    cdef int verify(self, const uint8_t* at, Py_ssize_t nbytes) except -1:
        return 0

    def __call__(self, bytes key not None):
        cdef const uint8_t* record = NULL
        cdef Py_ssize_t nbytes = 0
        if self.find(<const uint8_t*>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), &record, &nbytes, True) != FOUND:
            return None
        if nbytes > VERIFIED_BYTES:
            self.verify(record, nbytes)
        return PyBytes_FromStringAndSize(<const char*>record, nbytes)
