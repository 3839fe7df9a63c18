"""Finds the bulk strings and doubles in the engine's own replies, however they are nested.

The headers of aggregates are ignored, so the RESP may begin and end between any two elements.
"""

from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memchr

from fastkv._core.decimal cimport read_strict_decimal
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.invariant cimport invariant
from fastkv._core.redis.encoding.slices cimport skip
from fastkv._core.redis.staging.workspace cimport Pages


cdef bint next_string(Pages pages, Key* resp, Key* string) except -1:
    """Read the next string, and advance past it. Return False at the end."""
    cdef const uint8_t* end
    cdef int64_t nbytes = -1
    cdef uint8_t kind
    while resp.nbytes:
        pages.spend(1)
        kind, end = resp.at[0], <const uint8_t*>memchr(resp.at, c"\n", resp.nbytes)
        invariant(end != NULL and end - resp.at >= 2, "a line of a reply is truncated")
        string[0] = Key(resp.at + 1, end - resp.at - 2)
        resp[0] = skip(resp[0], end + 1 - resp.at)
        if kind == c",":
            return True
        if kind in b"$=" and read_strict_decimal(string.at, string.nbytes, &nbytes) and nbytes >= 0:
            invariant(nbytes <= resp.nbytes - 2, "a string of a reply is truncated")
            string[0] = Key(resp.at, nbytes)
            resp[0] = skip(resp[0], nbytes + 2)
            return True
    return False


cdef list read_strings(Pages pages, Key resp):
    cdef list found = []
    cdef Key string
    while next_string(pages, &resp, &string):
        found.append(key_bytes(string))
    return found


cdef Py_ssize_t count_strings(Pages pages, Key resp) except -1:
    cdef Py_ssize_t count = 0
    cdef Key string
    while next_string(pages, &resp, &string):
        count += 1
    return count


cdef Key skip_strings(Pages pages, Key resp, Py_ssize_t count) except *:
    cdef Key string
    while count and next_string(pages, &resp, &string):
        count -= 1
    return resp
