# The private key space, which holds the pages of large collections. Header only.
#
# The record of a collection's key holds its *head*: `u8 HEAD_FORMAT | u64 ID | u64 last page number | …`. A small
# collection is entirely in its head, and has ID 0. `_core/redis/collections/collection.pyx` defines the rest, and the
# pages.
#
# | Key in PRIVATE_DB | Value |
# |---|---|
# | `p`, ID, page number | a page; the numbers are big-endian u64, and pages are numbered from 1 |
# | `g`, ID | a garbage marker: the first HEAD_BYTES of the head of a collection that has lost its key |
# | `c`; `f`, name; `l`, name | the Lua functions; see `_core/redis/commands/functions.pyx` |
# | `j`, …; `k`, … | the copies of popped elements; see `_core/redis/leader/pop_copies.pyx` |
# | `n` | the last ID, as a u64 |
# | `q` | the quotas; see `quotas.pyx` |
# | `t`; `t`, group | the login tokens; see `_core/redis/internal_commands/renew_logins.pyx` |
# | `x`, deadline, digest | the key of a hash with a field that expires then; see `field_timers.pxd` |
#
# Deleting a collection only leaves a marker. The leader then deletes the pages, a few per entry.

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.cursor cimport load_u64, store_u64

cdef extern from *:
    uint64_t swap_bytes "__builtin_bswap64"(uint64_t number) noexcept nogil


cdef enum:
    HEAD_FORMAT = 0xC1
    HEAD_BYTES = 17
    PRIVATE_PREFIX_BYTES = 3        # of the internal key: the escape, the database and the letter
    PAGE_KEY_BYTES = 19
    FEW_PAGES = 16                  # are deleted by their numbers, without a search for those that exist


cdef inline uint64_t collection_id(const uint8_t* head, Py_ssize_t nbytes) noexcept nogil:
    """Return the ID in the value of a typed record, or 0 if the collection has no pages."""
    return load_u64(head + 1) if nbytes >= HEAD_BYTES and head[0] == HEAD_FORMAT else 0


cdef inline uint64_t last_page(const uint8_t* head) noexcept nogil:
    return load_u64(head + 9)


cdef inline void store_big_endian(uint8_t* at, uint64_t number) noexcept nogil:
    store_u64(at, swap_bytes(number))


cdef inline uint64_t load_big_endian(const uint8_t* at) noexcept nogil:
    return swap_bytes(load_u64(at))


cdef inline bint is_private(const uint8_t* key, Py_ssize_t nbytes) noexcept nogil:
    return nbytes > 2 and key[0] == 0xFF and key[1] == 0xFF


cdef inline void store_page_key(uint8_t* key, uint64_t collection, uint64_t number) noexcept nogil:
    key[0] = key[1] = 0xFF
    key[2] = b"p"
    store_big_endian(key + PRIVATE_PREFIX_BYTES, collection)
    store_big_endian(key + PRIVATE_PREFIX_BYTES + 8, number)


cdef inline bytes page_key(uint64_t collection, uint64_t number):
    """Return the internal key of a page."""
    cdef uint8_t[PAGE_KEY_BYTES] key
    store_page_key(key, collection, number)
    return (<const char*>key)[:PAGE_KEY_BYTES]


cdef inline bytes garbage_key(uint64_t collection):
    """Return the internal key of a collection's garbage marker."""
    return b"\xff\xffg" + collection.to_bytes(8, "big")
