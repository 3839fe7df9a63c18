"""Internal keys, which place all databases in one ordered key space.

Clients and the log name a key by its database and its *user key*. The memtables, the cache, the history, the leases,
the watch index and the `Store` interface see only *internal keys*, and order them as plain bytes:

    database 0, first byte below 0xFF       key
    database 0, first byte 0xFF             0xFF | 0 | key
    database n                              0xFF | n | key

Each database is thus one contiguous range, in the order of its user keys, and ordinary keys are not even copied.
Database PRIVATE_DB holds the server's own records, and no request can name it. See docs/adr/0058.
"""

from libc.stdint cimport uint8_t

import os

HASH_SEED = int.from_bytes(os.urandom(8), "little")
HASH_FACTOR = int.from_bytes(os.urandom(8), "little") | 1 << 63 | 1
cdef bytes FIRST_ESCAPED = b"\xff\x00\xff"


def internal_key(uint8_t db, bytes key not None):
    """Return the internal form of a key, or of a range's start."""
    return bytes((ESCAPE, db)) + key if db or key[:1] == b"\xff" else key


def internal_range(uint8_t db, bytes start not None, bytes end not None):
    """Return the internal (start, end) of a range in a database. An empty `end` is the end of the database."""
    cdef KeyBuffer buffer
    return internal_key(db, start), key_bytes(to_internal_end(db, <const uint8_t*><char*>end, len(end), &buffer))


def split_key(bytes key not None):
    """Return the database and the user key of an internal key."""
    cdef const uint8_t* at = <const uint8_t*><char*>key
    return (at[1], key[ESCAPE_BYTES:]) if is_escaped(at, len(key)) else (0, key)


def short_key(bytes key not None):
    """Return the user key of a short key: one in database 0 with at most 511 bytes. Return None for any other key."""
    cdef Key short = to_short(<const uint8_t*><char*>key, len(key))
    if short.at == NULL:
        return None
    return key if short.nbytes == len(key) else key_bytes(short)


def db0_range(bytes start not None, bytes end not None):
    """Return the user keys (start, end) of the part of an internal range that is in database 0, or None if it has none.

    An empty end is unbounded, in both forms.
    """
    user_start = db0_bound(start)
    return None if user_start is None else (user_start, db0_bound(end) or b"")


cdef bytes db0_bound(bytes bound):
    """Return the least user key of database 0 whose internal key is not below `bound`, or None."""
    if bound[:1] != b"\xff":
        return bound
    if bound.startswith(FIRST_ESCAPED):
        return bound[ESCAPE_BYTES:]
    return b"\xff" if bound < FIRST_ESCAPED else None
