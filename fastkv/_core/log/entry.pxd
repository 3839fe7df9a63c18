# How the log is written down: entries, and batches of them. See entry.pyx for the layout.

from libc.stdint cimport uint8_t, uint32_t

from fastkv._core.buffer cimport WriteBuffer


cdef class EntryBatch:
    cdef readonly bytes data
    cdef readonly Py_ssize_t count
    cdef uint32_t* offsets          # count + 1 entry starts, built on first need by index_entries()
    cdef object _checksum           # int, or None until asked for
    cdef readonly bint needs_time        # some command counts from when it is proposed: the log has to say when that is

    cdef int index_entries(self) except -1
    # Length of the entries [start, stop). The caller keeps to the batch.
    cdef Py_ssize_t span_bytes(self, Py_ssize_t start, Py_ssize_t stop) except -1


cdef class BatchBuilder:
    cdef WriteBuffer buffer
    cdef readonly Py_ssize_t count
    cdef bint needs_time

    cdef int add(self, uint8_t kind, const uint8_t* body, Py_ssize_t nbytes) except -1
    # Room for the body of one more entry, which the caller fills before it does anything else.
    cdef uint8_t* reserve_entry(self, uint8_t kind, Py_ssize_t nbytes) except NULL
