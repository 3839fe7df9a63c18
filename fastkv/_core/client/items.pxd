# Decoding of items from responses, bypassing their constructor. See items.pyx.

from libc.stdint cimport uint8_t, uint64_t


cdef class ItemFactory:
    cdef type item_class
    cdef tuple slots

    cdef object make(self, object key, object value, uint64_t mod, uint64_t version, uint64_t create, uint64_t lease)
    # Decode the record of a key. Returns None if the record is too short.
    cdef object read(self, object key, const uint8_t* record, size_t nbytes)
