# CPU cache prefetching. Header only.

cdef extern from *:
    """
    #ifndef FASTKV_PREFETCH
    /* Without the volatile statement, GCC treats a function that only prefetches as pure and deletes calls to it. */
    #define FASTKV_PREFETCH(at) do { __builtin_prefetch(at); __asm__ __volatile__(""); } while (0)
    #endif
    """
    void prefetch "FASTKV_PREFETCH"(const void* at) noexcept nogil

cdef enum:
    CACHE_LINE_BYTES = 64
    MAX_SPAN_BYTES = 2048           # a page of a collection


cdef inline void prefetch_all(const void* pointers, int count, int lines) noexcept nogil:
    """Prefetch `lines` cache lines at each pointer in an array.

    The first lines of all pointers are requested first, because the CPU overlaps page table walks only if they are
    issued back to back.
    """
    cdef int line, i
    for line in range(lines):
        for i in range(count):
            prefetch((<const char* const*>pointers)[i] + line * CACHE_LINE_BYTES)


cdef inline void prefetch_span(const void* start, Py_ssize_t nbytes) noexcept nogil:
    """Prefetch the start of a record."""
    cdef Py_ssize_t offset = 0
    while offset < nbytes and offset < MAX_SPAN_BYTES:
        prefetch(<const char*>start + offset)
        offset += CACHE_LINE_BYTES
