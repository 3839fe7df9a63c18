# Items of answers, made without a call of their class. See item_format.pyx.

from libc.stdint cimport uint8_t, uint64_t


cdef class ItemFactory:
    cdef type item_class
    cdef tuple slots

    cdef object make(self, object key, object value, uint64_t mod, uint64_t version, uint64_t create, uint64_t lease)
    # The item of a key whose record this is; None if the record is too short.
    cdef object read(self, object key, const uint8_t* record, size_t nbytes)
