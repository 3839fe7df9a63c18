# The 64-bit digest that the state hash sums. Header only, so that it is inlined into the apply loop.
#
# Every replica must always compute the same value: there is no per-process seed, and any change here changes the state
# format. The digest is computed for every write, so it uses the fastest good mixer on 64-bit CPUs: a 128-bit product
# with its upper half folded into the lower (as in Wang Yi's wyhash). Four independent chains run in parallel, because
# each product depends on the previous one. It detects accidental divergence and is no defence against an attacker.
#
# `tests/reference/digest.py` is the readable specification.
#
# It relies on integer overflow, so it is written in C, where no Cython directive can affect it.

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.internal_key cimport Key, to_short
from fastkv._core.state.store.trie cimport CHUNK_BYTES

cdef extern from *:
    """
    #include <stddef.h>
    #include <stdint.h>
    #include <string.h>

    /* Nothing-up-my-sleeve constants: the first five outputs of splitmix64 with seed 0. */
    #define FASTKV_S0 0xE220A8397B1DCDAFULL
    #define FASTKV_S1 0x6E789E6AA1B965F4ULL
    #define FASTKV_S2 0x06C45D188009454FULL
    #define FASTKV_S3 0xF88BB8A8724C81ECULL
    #define FASTKV_S4 0x1B39896A51A8749BULL

    static inline uint64_t fastkv_fold(uint64_t a, uint64_t b) {
        unsigned __int128 product = (unsigned __int128)a * b;
        return (uint64_t)product ^ (uint64_t)(product >> 64);
    }

    static inline uint64_t fastkv_load64(const uint8_t *at) {
        uint64_t value;
        memcpy(&value, at, 8);
        return value;
    }

    static inline uint64_t fastkv_load32(const uint8_t *at) {
        uint32_t value;
        memcpy(&value, at, 4);
        return value;
    }

    /* Mix 16 bytes into a chain. */
    static inline uint64_t fastkv_chain(uint64_t chain, const uint8_t *at) {
        return fastkv_fold(fastkv_load64(at) ^ FASTKV_S0, fastkv_load64(at + 8) ^ chain);
    }

    static inline uint64_t fastkv_digest(const uint8_t *at, size_t nbytes, uint64_t seed) {
        uint64_t a = seed ^ FASTKV_S1, b = seed ^ FASTKV_S2, c = seed ^ FASTKV_S3, d = seed ^ FASTKV_S4;
        uint64_t low = 0, high = 0;
        size_t i;
        if (nbytes >= 64) {
            for (i = nbytes / 64; i; i--, at += 64) {
                a = fastkv_chain(a, at);
                b = fastkv_chain(b, at + 16);
                c = fastkv_chain(c, at + 32);
                d = fastkv_chain(d, at + 48);
            }
            i = nbytes % 64;
            at += i;                        /* mix the tail backwards from the end; it may overlap the last block */
            if (i > 0)
                a = fastkv_chain(a, at - 16);
            if (i > 16)
                b = fastkv_chain(b, at - 32);
            if (i > 32)
                c = fastkv_chain(c, at - 48);
            if (i > 48)
                d = fastkv_chain(d, at - 64);
            a = fastkv_fold(a ^ b, c ^ d);
        } else if (nbytes >= 16) {
            for (i = 0; i < nbytes - 16; i += 16)
                a = fastkv_chain(a, at + i);
            a = fastkv_chain(a, at + nbytes - 16);
        } else {
            if (nbytes >= 8) {
                low = fastkv_load64(at);
                high = fastkv_load64(at + nbytes - 8);
            } else if (nbytes >= 4) {
                low = fastkv_load32(at);
                high = fastkv_load32(at + nbytes - 4);
            } else if (nbytes) {
                low = at[0] | (uint64_t)at[nbytes / 2] << 8 | (uint64_t)at[nbytes - 1] << 16;
            }
            a = fastkv_fold(low ^ FASTKV_S0, high ^ a);
        }
        return fastkv_fold(a ^ FASTKV_S3, (uint64_t)nbytes ^ FASTKV_S4);
    }

    static inline uint64_t fastkv_digest_numbers(uint64_t a, uint64_t b, uint64_t c, uint64_t d, uint64_t seed) {
        uint64_t chain = fastkv_fold(a ^ FASTKV_S0, b ^ seed ^ FASTKV_S1);
        chain = fastkv_fold(c ^ FASTKV_S0, d ^ chain);
        return fastkv_fold(chain ^ FASTKV_S3, FASTKV_S4);
    }
    """
    uint64_t digest_bytes "fastkv_digest"(const uint8_t* at, size_t nbytes, uint64_t seed) noexcept nogil
    uint64_t digest_numbers "fastkv_digest_numbers"(
        uint64_t a, uint64_t b, uint64_t c, uint64_t d, uint64_t seed) noexcept nogil


# Seeds for domain separation: the same numbers must digest differently in different contexts.
cdef enum:
    OF_KEY = 1
    OF_SESSION = 2
    OF_SESSION_RESULT = 3
    OF_IDEMPOTENCY_KEY = 4
    OF_COMMAND = 5
    OF_LEASE = 6
    OF_TIME = 7
    OF_DELETIONS = 8
    OF_EXTENDED_KEY = 9
    OF_KEY_COUNT = 10
    OF_COMPACTION = 11


cdef inline uint64_t digest_key(const uint8_t* key, Py_ssize_t nbytes) noexcept nogil:
    """Return the digest of an internal key.

    A key that is not short is digested chunk by chunk, so that the store's trie can be verified entry by entry.
    """
    cdef Key short = to_short(key, nbytes)
    cdef uint64_t seed = OF_EXTENDED_KEY
    if short.at != NULL:
        return digest_bytes(short.at, short.nbytes, OF_KEY)
    while nbytes > CHUNK_BYTES:
        seed = digest_bytes(key, CHUNK_BYTES, seed)
        key += CHUNK_BYTES
        nbytes -= CHUNK_BYTES
    return digest_bytes(key, nbytes, seed)


cdef inline uint64_t digest_record(
    const uint8_t* key, size_t key_bytes, const uint8_t* record, size_t record_bytes,
) noexcept nogil:
    """Return the digest of a record, seeded with the digest of its internal key."""
    return digest_bytes(record, record_bytes, digest_key(key, key_bytes))
