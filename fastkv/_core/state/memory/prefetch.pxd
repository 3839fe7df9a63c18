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
    cdef const char* at = <const char*>start
    cdef const char* end = at + min(nbytes, <Py_ssize_t>MAX_SPAN_BYTES)
    while end - at > 3 * CACHE_LINE_BYTES:      # unrolled, because the loop would cost more than its body
        prefetch(at)
        prefetch(at + CACHE_LINE_BYTES)
        prefetch(at + 2 * CACHE_LINE_BYTES)
        prefetch(at + 3 * CACHE_LINE_BYTES)
        at += 4 * CACHE_LINE_BYTES
    while at < end:
        prefetch(at)
        at += CACHE_LINE_BYTES
