# Asking for memory before it is needed. Header only.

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


cdef inline void prefetch_all(const void* pointers, int count, int lines) noexcept nogil:
    """Ask for so many lines of the cache behind each pointer of an array.

    The first lines of all come first: the processor has to look up their pages, and does that for several at a time
    only if nothing comes in between.
    """
    cdef int line, i
    for line in range(lines):
        for i in range(count):
            prefetch((<const char* const*>pointers)[i] + line * CACHE_LINE_BYTES)
