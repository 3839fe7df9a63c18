# Finds records of a store by their keys, compiled. See store_lookup.pyx.

from libc.stdint cimport uint8_t


cdef enum Search:
    NO_RECORD = 0
    FOUND = 1
    ON_DISK = 2                     # there may be one: to know it, one has to wait for the disk


cdef class StoreLookup:
    # Looks for a record: a `Search`, and where it is FOUND the bytes, which are good until the next search.
    cdef int find(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes, bint wait,
    ) except -1 nogil
