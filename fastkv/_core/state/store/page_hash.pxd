# The hash of a page, which every read of the store computes. Header only.
#
# With AVX2, it is twice as fast as the digest. Each word is mixed with a number for its position, and the product of
# its halves is added to one of eight sums, as in XXH3. The result depends on the CPU, so only a cache may store it.

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.state.digest cimport digest_bytes

cdef extern from *:
    """
    #ifdef __x86_64__
    #define fastkv_has_wide_sums() __builtin_cpu_supports("avx2")

    typedef uint64_t fastkv_words __attribute__((vector_size(32), aligned(1), may_alias));
    typedef int fastkv_halves __attribute__((vector_size(32)));

    __attribute__((target("avx2"), unused))
    static void fastkv_wide_sums(const uint8_t *at, size_t nbytes, uint64_t *out) {
        const fastkv_words step = {FASTKV_S0, FASTKV_S1, FASTKV_S2, FASTKV_S3};
        fastkv_words position = step, first = {0}, second = {0};
        for (const uint8_t *end = at + nbytes; at < end; at += 64, position += step) {
            fastkv_words a = *(const fastkv_words *)at ^ position, b = *(const fastkv_words *)(at + 32) ^ position;
            first += a + (fastkv_words)__builtin_ia32_pmuludq256((fastkv_halves)a, (fastkv_halves)(a >> 32));
            second += b + (fastkv_words)__builtin_ia32_pmuludq256((fastkv_halves)b, (fastkv_halves)(b >> 32));
        }
        *(fastkv_words *)out = first;
        *(fastkv_words *)(out + 4) = second;
        /* GCC omits this at -O1. Without it, Intel's CPUs run all later SSE code of the thread several times slower. */
        __builtin_ia32_vzeroupper();
    }
    #else
    #define fastkv_has_wide_sums() 0
    #define fastkv_wide_sums(at, nbytes, out) ((void)0)
    #endif
    """
    bint has_wide_sums "fastkv_has_wide_sums"() noexcept nogil
    void wide_sums "fastkv_wide_sums"(const uint8_t* at, size_t nbytes, uint64_t* out) noexcept nogil


cdef inline uint64_t hash_page(const uint8_t* at, size_t nbytes, uint64_t seed) noexcept nogil:
    """Hash a multiple of 64 bytes."""
    cdef uint64_t[8] sums
    if not has_wide_sums():
        return digest_bytes(at, nbytes, seed)
    wide_sums(at, nbytes, sums)
    return digest_bytes(<const uint8_t*>sums, sizeof(sums), seed)
