# Internal keys, which place all databases in one ordered key space. See internal_key.pyx.

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy

from fastkv._core.codes cimport MAX_KEY_BYTES, MAX_SHORT_KEY_BYTES
from fastkv._core.cursor cimport load_partial, load_u64


cdef enum:
    ESCAPE = 0xFF                   # the first byte of an internal key whose second byte is its database
    ESCAPE_BYTES = 2
    KEY_BUFFER_BYTES = ESCAPE_BYTES + MAX_KEY_BYTES + 1


# Borrowed bytes.
cdef struct Key:
    const uint8_t* at
    Py_ssize_t nbytes


cdef struct KeyBuffer:
    uint8_t[KEY_BUFFER_BYTES] data


cdef inline Key to_internal(uint8_t db, const uint8_t* key, Py_ssize_t nbytes, KeyBuffer* buffer) noexcept nogil:
    """Return the internal form of a key or a range's start. It points to `key` itself or into `buffer`."""
    if not db and (not nbytes or key[0] != ESCAPE):
        return Key(key, nbytes)
    nbytes = min(nbytes, <Py_ssize_t>MAX_KEY_BYTES + 1)        # a longer bound selects the same keys
    buffer.data[0] = ESCAPE
    buffer.data[1] = db
    if nbytes:
        memcpy(buffer.data + ESCAPE_BYTES, key, nbytes)
    return Key(&buffer.data[0], ESCAPE_BYTES + nbytes)      # given an array, Cython would copy it


cdef inline Key to_internal_end(uint8_t db, const uint8_t* end, Py_ssize_t nbytes, KeyBuffer* buffer) noexcept nogil:
    """Return the internal form of a range's end. An empty `end` is the end of the database."""
    if nbytes:
        return to_internal(db, end, nbytes, buffer)
    return Key(end, 0) if db == 0xFF else to_internal(db + 1, end, 0, buffer)


cdef inline bint is_escaped(const uint8_t* key, Py_ssize_t nbytes) noexcept nogil:
    return nbytes > ESCAPE_BYTES and key[0] == ESCAPE


cdef inline uint8_t db_of(const uint8_t* key, Py_ssize_t nbytes) noexcept nogil:
    """Return the database of an internal key."""
    return key[1] if is_escaped(key, nbytes) else 0


cdef inline Key to_user(const uint8_t* key, Py_ssize_t nbytes) noexcept nogil:
    """Return the part of an internal key that clients see."""
    return Key(key + ESCAPE_BYTES, nbytes - ESCAPE_BYTES) if is_escaped(key, nbytes) else Key(key, nbytes)


cdef inline Key to_short(const uint8_t* key, Py_ssize_t nbytes) noexcept nogil:
    """Return the user key of a short key: one in database 0 with at most 511 bytes. Otherwise `at` is NULL."""
    if nbytes and key[0] == ESCAPE:
        if nbytes <= ESCAPE_BYTES or key[1] or key[2] != ESCAPE:
            return Key(NULL, 0)
        key += ESCAPE_BYTES
        nbytes -= ESCAPE_BYTES
    return Key(key, nbytes) if nbytes <= MAX_SHORT_KEY_BYTES else Key(NULL, 0)


cdef inline bytes key_bytes(Key key):
    return (<const char*>key.at)[:key.nbytes]


cdef extern from *:
    """
    static inline uint64_t fastkv_folded_product(uint64_t a, uint64_t b) {
        unsigned __int128 product = (unsigned __int128)a * b;
        return (uint64_t)product ^ (uint64_t)(product >> 64);
    }
    """
    uint64_t folded_product "fastkv_folded_product"(uint64_t a, uint64_t b) noexcept nogil

cdef uint64_t HASH_SEED, HASH_FACTOR        # random for each process


cdef inline int compare_keys(const uint8_t* a, Py_ssize_t a_len, const uint8_t* b, Py_ssize_t b_len) noexcept nogil:
    cdef int order = memcmp(a, b, min(a_len, b_len))
    if order:
        return order
    return (a_len > b_len) - (a_len < b_len)


cdef inline uint32_t hash_key(const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
    """Hash a key with a secret seed, so that clients cannot choose keys that collide.

    Each step multiplies by a secret factor and folds the upper half of the product into the lower (as in Wang Yi's
    wyhash). A truncated product is not enough: a change in the top bit would not propagate, whatever the factor.
    """
    cdef uint64_t mixed = HASH_SEED ^ <uint64_t>key_len
    while key_len >= 8:
        mixed = folded_product(mixed ^ load_u64(key), HASH_FACTOR)
        key += 8
        key_len -= 8
    return <uint32_t>folded_product(mixed ^ load_partial(key, key_len), HASH_FACTOR)
