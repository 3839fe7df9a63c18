# Log entries and batches of entries. See entry.pyx for the layout.

from libc.stdint cimport uint8_t, uint32_t

from fastkv._core.buffer cimport WriteBuffer


cdef class EntryBatch:
    cdef readonly bytes data
    cdef readonly Py_ssize_t count
    cdef uint32_t* offsets          # count + 1 entry offsets, built lazily by index_entries()
    cdef object _checksum           # int, or None until first used
    cdef readonly bint needs_time   # a command has a relative TTL, so the log needs the current time first

    cdef int index_entries(self) except -1
    # Return the size of entries [start, stop). The bounds are not checked.
    cdef Py_ssize_t span_bytes(self, Py_ssize_t start, Py_ssize_t stop) except -1


cdef class BatchBuilder:
    cdef WriteBuffer buffer
    cdef readonly Py_ssize_t count
    cdef bint needs_time

    cdef int add(self, uint8_t kind, const uint8_t* body, Py_ssize_t nbytes) except -1
    # Append an entry header and return the space for its body. Fill it before any other call on the builder.
    cdef uint8_t* reserve_entry(self, uint8_t kind, Py_ssize_t nbytes) except NULL
