"""Patches keep the log small: inserting one element into a page logs about that element, whatever the page's format.

A patch is a sequence of segments: `u32 literal length | u32 copy offset | u32 copy length | literal`. Each appends its
literal, and then a range of the old value.

The encoder compares blocks at two alignments, with the start of the old value and with its end. That finds everything
but the edit itself after any number of overwrites and one insertion or removal, in linear time.
"""

from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcmp

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, load_u32, read_span, store_u32

cdef enum:
    SEGMENT_BYTES = 12
    BLOCK_BYTES = 16                # the shortest copy
    STRIDE_BYTES = 256              # compared at a time while a match continues


cdef inline Py_ssize_t match_length(
    const uint8_t* old, Py_ssize_t old_len, Py_ssize_t offset, const uint8_t* new, Py_ssize_t left,
) noexcept nogil:
    """Return how many bytes of `new` equal those of `old` from `offset`, or 0 if that is less than a block."""
    cdef Py_ssize_t length = BLOCK_BYTES
    left = min(left, old_len - offset)
    if offset < 0 or left < BLOCK_BYTES or memcmp(old + offset, new, BLOCK_BYTES):
        return 0
    old += offset
    while length + STRIDE_BYTES <= left and not memcmp(old + length, new + length, STRIDE_BYTES):
        length += STRIDE_BYTES
    while length + BLOCK_BYTES <= left and not memcmp(old + length, new + length, BLOCK_BYTES):
        length += BLOCK_BYTES
    while length < left and old[length] == new[length]:
        length += 1
    return length


cdef int write_segment(
    WriteBuffer out, const uint8_t* literal, Py_ssize_t literal_len, Py_ssize_t offset, Py_ssize_t length,
) except -1:
    cdef uint8_t* at = out.extend(SEGMENT_BYTES)
    store_u32(at, <uint32_t>literal_len)
    store_u32(at + 4, <uint32_t>offset)
    store_u32(at + 8, <uint32_t>length)
    return out.put(literal, literal_len)


cdef int write_patch(
    WriteBuffer out, const uint8_t* old, Py_ssize_t old_len, const uint8_t* new, Py_ssize_t new_len,
) except -1:
    cdef Py_ssize_t at = 0, literal = 0, offset, length
    while at < new_len:
        offset = at
        length = match_length(old, old_len, offset, new + at, new_len - at)
        if not length and old_len != new_len:
            offset = at + old_len - new_len
            length = match_length(old, old_len, offset, new + at, new_len - at)
        if not length:
            at += BLOCK_BYTES
            continue
        while at > literal and offset > 0 and old[offset - 1] == new[at - 1]:
            at, offset, length = at - 1, offset - 1, length + 1
        write_segment(out, new + literal, at - literal, offset, length)
        at = literal = at + length
    if literal < new_len:
        write_segment(out, new + literal, new_len - literal, 0, 0)
    return 0


cdef bint apply_patch(
    WriteBuffer out, const uint8_t* old, Py_ssize_t old_len, const uint8_t* patch, Py_ssize_t patch_len,
) except -1:
    cdef Cursor cursor
    cdef const uint8_t* segment = NULL
    cdef const uint8_t* literal = NULL
    cursor_init(&cursor, patch, patch_len)
    out.extend(0)                   # so that an empty value has an address
    while cursor_left(&cursor):
        if read_span(&cursor, SEGMENT_BYTES, &segment) < 0 or read_span(&cursor, load_u32(segment), &literal) < 0:
            return False
        if <Py_ssize_t>load_u32(segment + 4) + load_u32(segment + 8) > old_len:
            return False
        out.put(literal, load_u32(segment))
        out.put(old + load_u32(segment + 4), load_u32(segment + 8))
    return True


def make_patch(bytes old not None, bytes new not None):
    """Return the patch that turns `old` into `new`."""
    cdef WriteBuffer out = WriteBuffer()
    write_patch(out, old, len(old), new, len(new))
    return out.take()


def patched(bytes old not None, bytes patch not None):
    """Return the value that a patch describes. Raises ValueError if the patch is invalid for `old`."""
    cdef WriteBuffer out = WriteBuffer()
    if not apply_patch(out, old, len(old), patch, len(patch)):
        raise ValueError(f"invalid patch of {len(patch)} bytes for a value of {len(old)} bytes")
    return out.take()
