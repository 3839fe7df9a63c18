# Reads the pages of a file for tree verification. See page_reader.pyx.

from libc.stdint cimport uint8_t, uint64_t

cdef enum:
    END_OF_FILE = -1                     # the requested bytes are past the end of the file
    ALIGNMENT = 4096                     # buffer alignment for O_DIRECT
    KINDS = 3

cdef enum Kind:
    BRANCHES
    LEAVES
    VALUES

cdef struct Window:
    uint8_t* at
    size_t capacity
    uint64_t offset                 # file offset of the buffered bytes
    size_t nbytes


cdef class PageReader:
    cdef int fd
    cdef size_t page_bytes
    cdef bint ordered
    cdef Window[KINDS] windows

    cdef int open_window(self, Kind kind, size_t nbytes) except -1
    cdef int read(self, Kind kind, uint64_t page, uint8_t* into, size_t nbytes) noexcept nogil
    cdef int fetch(
        self, uint64_t offset, uint8_t* into, size_t capacity, size_t min_bytes, size_t* nread,
    ) noexcept nogil
