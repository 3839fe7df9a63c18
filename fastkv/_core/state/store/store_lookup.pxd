# The interface of a compiled key lookup in the store. See store_lookup.pyx.

from libc.stdint cimport uint8_t


cdef enum Search:
    NO_RECORD = 0
    FOUND = 1
    ON_DISK = 2                     # unknown without reading from disk

cdef enum:
    VERIFIED_BYTES = 4080           # the part of a large record that is in its first page of 4 KiB


cdef class StoreLookup:
    # Look up a key and return a `Search` value. If it is FOUND, the record is valid until the next lookup. Only its
    # first VERIFIED_BYTES are checked for corruption, so that a part of a large value does not cost as much as all.
    cdef int find(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes, bint wait,
    ) except -1 nogil
    # Check further bytes of a record for corruption. Bytes that are not in the store are ignored.
    cdef int verify(self, const uint8_t* at, Py_ssize_t nbytes) except -1
