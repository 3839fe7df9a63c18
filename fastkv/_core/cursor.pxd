# A bounds-checked cursor over borrowed bytes, and unaligned little-endian loads and stores.
#
# All bounds checks of the decoders are here: a read past the end returns -1 and does not move the cursor, so decoders
# need no pointer arithmetic. Header only, so that every call is inlined.
#
# The wire and disk formats are little-endian, like every supported machine. The #error below fails a big-endian build,
# which would otherwise silently use a different format.

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

cdef extern from *:
    """
    #if defined(__BYTE_ORDER__) && __BYTE_ORDER__ != __ORDER_LITTLE_ENDIAN__
    #error "fastkv's formats are little-endian; a big-endian machine needs byte swaps in cursor.pxd"
    #endif
    """


cdef inline uint16_t load_u16(const uint8_t* at) noexcept nogil:
    cdef uint16_t value
    memcpy(&value, at, 2)
    return value


cdef inline uint32_t load_u32(const uint8_t* at) noexcept nogil:
    cdef uint32_t value
    memcpy(&value, at, 4)
    return value


cdef inline uint64_t load_u64(const uint8_t* at) noexcept nogil:
    cdef uint64_t value
    memcpy(&value, at, 8)
    return value


cdef inline uint64_t load_partial(const uint8_t* at, Py_ssize_t nbytes) noexcept nogil:
    """Load a number of fewer than 8 bytes. Overlapping loads are faster than a `memcpy` of variable length."""
    cdef Py_ssize_t middle = nbytes >> 1
    if nbytes >= 4:
        return load_u32(at) | <uint64_t>load_u32(at + nbytes - 4) << 8 * (nbytes - 4)
    return at[0] | at[middle] << 8 * middle | at[nbytes - 1] << 8 * (nbytes - 1) if nbytes else 0


cdef inline void store_u16(uint8_t* at, uint16_t value) noexcept nogil:
    memcpy(at, &value, 2)


cdef inline void store_u32(uint8_t* at, uint32_t value) noexcept nogil:
    memcpy(at, &value, 4)


cdef inline void store_u64(uint8_t* at, uint64_t value) noexcept nogil:
    memcpy(at, &value, 8)


cdef struct Cursor:
    const uint8_t* at
    const uint8_t* end


cdef inline void cursor_init(Cursor* cursor, const uint8_t* data, size_t nbytes) noexcept nogil:
    cursor.at = data
    cursor.end = data + nbytes


cdef inline size_t cursor_left(const Cursor* cursor) noexcept nogil:
    return <size_t>(cursor.end - cursor.at)


cdef inline int read_span(Cursor* cursor, size_t nbytes, const uint8_t** out) noexcept nogil:
    """Borrow the next `nbytes` bytes. Return 0, or -1 if fewer remain."""
    if nbytes > cursor_left(cursor):
        return -1
    out[0] = cursor.at
    cursor.at += nbytes
    return 0


cdef inline int read_u8(Cursor* cursor, uint8_t* out) noexcept nogil:
    cdef const uint8_t* at = NULL
    if read_span(cursor, 1, &at) < 0:
        return -1
    out[0] = at[0]
    return 0


cdef inline int read_u16(Cursor* cursor, uint16_t* out) noexcept nogil:
    cdef const uint8_t* at = NULL
    if read_span(cursor, 2, &at) < 0:
        return -1
    out[0] = load_u16(at)
    return 0


cdef inline int read_u32(Cursor* cursor, uint32_t* out) noexcept nogil:
    cdef const uint8_t* at = NULL
    if read_span(cursor, 4, &at) < 0:
        return -1
    out[0] = load_u32(at)
    return 0


cdef inline int read_u64(Cursor* cursor, uint64_t* out) noexcept nogil:
    cdef const uint8_t* at = NULL
    if read_span(cursor, 8, &at) < 0:
        return -1
    out[0] = load_u64(at)
    return 0
