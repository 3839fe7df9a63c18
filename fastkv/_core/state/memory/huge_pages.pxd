# Transparent huge pages for randomly accessed memory. Header only.
#
# The TLB holds a few thousand pages. A miss walks the kernel's page tables, and in a virtual machine also the host's,
# which takes longer than the access itself. The TLB covers megabytes with 4 KiB pages and gigabytes with huge pages.

cdef extern from "<sys/mman.h>" nogil:
    int madvise(void* at, size_t nbytes, int advice)
    int MADV_HUGEPAGE

cdef enum:
    HUGE_PAGE_BYTES = 1 << 21


cdef inline void advise_huge_pages(void* at, size_t nbytes) noexcept nogil:
    """Request huge pages for the aligned part of this memory. Call it before writing. The kernel may refuse."""
    cdef size_t within = HUGE_PAGE_BYTES - 1
    cdef size_t begin = (<size_t>at + within) & ~within, end = (<size_t>at + nbytes) & ~within
    if begin < end:
        madvise(<void*>begin, end - begin, MADV_HUGEPAGE)
