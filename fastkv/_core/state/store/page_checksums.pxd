# A checksum for each page of a store's file. See page_checksums.pyx.

cimport cython
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from fastkv._core.state.store.page_hash cimport hash_page


cpdef enum Owner:                   # the tree that uses a page in the newest commit
    NO_TREE = 0
    DATA_TREE = 1
    EXTENDED_TREE = 2
    OTHER_TREE = 3                  # the system records, the meta record, and LMDB's own two trees

cdef enum:
    OWNER_MASK = 3


@cython.final
cdef class PageChecksums:
    cdef uint32_t* entries          # per page: the upper bits of its checksum, and its `Owner`
    cdef readonly uint64_t pages
    cdef readonly size_t page_bytes
    cdef public object on_corrupt

    # These five need a page below `pages`. `at` has its content.
    cdef inline uint32_t compute(self, uint64_t page, const uint8_t* at) noexcept nogil:
        return <uint32_t>hash_page(at, self.page_bytes, page) & ~<uint32_t>OWNER_MASK

    cdef inline void record(self, uint64_t page, const uint8_t* at, Owner owner) noexcept nogil:
        self.entries[page] = self.compute(page, at) | owner

    cdef inline void release(self, uint64_t page) noexcept nogil:
        self.entries[page] &= ~<uint32_t>OWNER_MASK

    cdef inline bint matches(self, uint64_t page, const uint8_t* at) noexcept nogil:
        return (self.entries[page] ^ self.compute(page, at)) <= OWNER_MASK

    cdef inline Owner owner(self, uint64_t page) noexcept nogil:
        return <Owner>(self.entries[page] & OWNER_MASK)

    # Return the first of `count` pages of a mapped file that does not match, or NO_PAGE.
    cdef uint64_t find_mismatch(self, const uint8_t* file, uint64_t first, uint64_t count) noexcept nogil
    # Call `on_corrupt`, which raises an exception.
    cdef int fail(self, uint64_t page) except -1
    cdef int grow(self, uint64_t pages) except -1
