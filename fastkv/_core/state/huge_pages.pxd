# Large pages of the processor, for memory that is looked into at random. Header only.
#
# The processor remembers where some thousand pages lie. For any other it looks into the kernel's tables, and in a
# virtual machine into the host's as well: that takes longer than the access itself. With pages of 4 KiB it remembers
# some megabytes, with large ones gigabytes.

cdef extern from "<sys/mman.h>" nogil:
    int madvise(void* at, size_t nbytes, int advice)
    int MADV_HUGEPAGE

cdef enum:
    HUGE_PAGE_BYTES = 1 << 21


cdef inline void advise_huge_pages(void* at, size_t nbytes) noexcept nogil:
    """Ask for as many as lie within this memory, before it is written. The kernel may refuse."""
    cdef size_t within = HUGE_PAGE_BYTES - 1
    cdef size_t begin = (<size_t>at + within) & ~within, end = (<size_t>at + nbytes) & ~within
    if begin < end:
        madvise(<void*>begin, end - begin, MADV_HUGEPAGE)
