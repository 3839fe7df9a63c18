# The interface of a compiled key lookup in the store. See store_lookup.pyx.

from libc.stdint cimport uint8_t


cdef enum Search:
    NO_RECORD = 0
    FOUND = 1
    ON_DISK = 2                     # unknown without reading from disk


cdef class StoreLookup:
    # Look up a key and return a `Search` value. If it is FOUND, the record is valid until the next lookup.
    cdef int find(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes, bint wait,
    ) except -1 nogil
