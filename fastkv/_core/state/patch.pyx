"""Patches keep the log small: inserting one element into a page logs about that element, whatever the page's format.

A patch is a sequence of segments: `u32 literal length | u32 copy offset | u32 copy length | literal`. Each appends its
literal, and then a range of the old value.

The encoder first takes the common suffix. It compares the rest in blocks at two alignments, with the start of the old
value and with its end. That finds everything but the edit itself after any number of overwrites and one insertion or
removal, in linear time. Without the first step, similar items would match in short pieces at the wrong alignment.
Between several insertions or removals in a page, neither alignment fits, so a block is also sought nearby.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, load_u32, load_u64, read_span, store_u32

cdef extern from *:
    int leading_zeros "__builtin_clzll"(uint64_t number) noexcept nogil
    int trailing_zeros "__builtin_ctzll"(uint64_t number) noexcept nogil

cdef enum:
    SEGMENT_BYTES = 12
    BLOCK_BYTES = 16                # the shortest copy
    STRIDE_BYTES = 128              # compared at a time while a match continues
    NEARBY_BYTES = 192              # the longest insertion or removal after which the search finds the alignment
    MAX_SEARCHED_BYTES = 4096       # of a value


cdef inline Py_ssize_t common_prefix(const uint8_t* old, const uint8_t* new, Py_ssize_t limit) noexcept nogil:
    """Return how many bytes from two addresses on are equal, up to `limit`."""
    cdef Py_ssize_t length = 0
    cdef uint64_t difference
    while length + STRIDE_BYTES <= limit and not memcmp(old + length, new + length, STRIDE_BYTES):
        length += STRIDE_BYTES
    while length + 8 <= limit:
        difference = load_u64(old + length) ^ load_u64(new + length)
        if difference:
            return length + (trailing_zeros(difference) >> 3)
        length += 8
    while length < limit and old[length] == new[length]:
        length += 1
    return length


cdef inline Py_ssize_t common_suffix(const uint8_t* old, const uint8_t* new, Py_ssize_t limit) noexcept nogil:
    """Return how many bytes before two addresses are equal, up to `limit`."""
    cdef Py_ssize_t length = 0
    cdef uint64_t difference
    while length + STRIDE_BYTES <= limit and not memcmp(
            old - length - STRIDE_BYTES, new - length - STRIDE_BYTES, STRIDE_BYTES):
        length += STRIDE_BYTES
    while length + 8 <= limit:
        difference = load_u64(old - length - 8) ^ load_u64(new - length - 8)
        if difference:
            return length + (leading_zeros(difference) >> 3)
        length += 8
    while length < limit and old[-1 - length] == new[-1 - length]:
        length += 1
    return length


cdef inline bint has_block(const uint8_t* old, Py_ssize_t old_len, Py_ssize_t offset, const uint8_t* new) noexcept:
    """Return whether the block at `new` is in `old` at `offset`."""
    return 0 <= offset <= old_len - BLOCK_BYTES and not memcmp(old + offset, new, BLOCK_BYTES)


cdef inline bint is_searched(Py_ssize_t literal_len, Py_ssize_t left_bytes, Py_ssize_t old_len) noexcept:
    """Return whether to call `find_nearby`. The first block that differs may be a mere overwrite."""
    return 0 < literal_len <= NEARBY_BYTES and left_bytes >= NEARBY_BYTES // 2 and old_len <= MAX_SEARCHED_BYTES


cdef inline Py_ssize_t find_nearby(const uint8_t* old, Py_ssize_t old_len, Py_ssize_t at, const uint8_t* new) noexcept:
    """Return where `old` has the two blocks at `new`, from `at` on, or -1. One block could match by chance."""
    cdef uint64_t first = load_u64(new), last = load_u64(new + 2 * BLOCK_BYTES - 8)
    cdef Py_ssize_t offset
    for offset in range(at, min(at + NEARBY_BYTES, old_len - 2 * BLOCK_BYTES) + 1):
        if load_u64(old + offset) == first and load_u64(old + offset + 2 * BLOCK_BYTES - 8) == last:
            return offset
    return -1


cdef uint8_t* add_segment(WriteBuffer out, Py_ssize_t literal_len, Py_ssize_t copy_at, Py_ssize_t copy_len) except NULL:
    cdef uint8_t* at = out.extend(SEGMENT_BYTES + literal_len)
    store_u32(at, <uint32_t>literal_len)
    store_u32(at + 4, <uint32_t>copy_at)
    store_u32(at + 8, <uint32_t>copy_len)
    return at + SEGMENT_BYTES


cdef bint read_segment(Cursor* cursor, Py_ssize_t old_len, Segment* out) noexcept nogil:
    cdef const uint8_t* at = NULL
    if read_span(cursor, SEGMENT_BYTES, &at) < 0:
        return False
    out.literal_len, out.copy_at, out.copy_len = load_u32(at), load_u32(at + 4), load_u32(at + 8)
    return read_span(cursor, out.literal_len, &out.literal) >= 0 and out.copy_at + out.copy_len <= old_len


cdef inline int write_segment(
    WriteBuffer out, const uint8_t* literal, Py_ssize_t literal_len, Py_ssize_t offset, Py_ssize_t length,
) except -1:
    memcpy(add_segment(out, literal_len, offset, length), literal, literal_len)
    return 0


cdef int write_patch(
    WriteBuffer out, const uint8_t* old, Py_ssize_t old_len, const uint8_t* new, Py_ssize_t new_len,
) except -1:
    cdef Py_ssize_t at = 0, literal = 0, old_at = 0, offset, before, after
    cdef Py_ssize_t suffix = common_suffix(old + old_len, new + new_len, min(old_len, new_len))
    if suffix < BLOCK_BYTES:
        suffix = 0
    old_len, new_len = old_len - suffix, new_len - suffix
    while at + BLOCK_BYTES <= new_len and old_at < old_len:
        offset = at if has_block(old, old_len, at, new + at) else at + old_len - new_len
        if not has_block(old, old_len, offset, new + at) and is_searched(at - literal, new_len - at, old_len):
            offset = find_nearby(old, old_len, old_at, new + at)
        if not has_block(old, old_len, offset, new + at):
            at += BLOCK_BYTES
            continue
        before = common_suffix(old + offset, new + at, min(offset, at - literal))
        after = common_prefix(old + offset, new + at, min(old_len - offset, new_len - at))
        write_segment(out, new + literal, at - before - literal, offset - before, before + after)
        at = literal = at + after
        old_at = offset + after
    if literal < new_len or suffix:
        write_segment(out, new + literal, new_len - literal, old_len, suffix)
    return 0


cdef bint apply_patch(
    WriteBuffer out, const uint8_t* old, Py_ssize_t old_len, const uint8_t* patch, Py_ssize_t patch_len,
) except -1:
    cdef Cursor cursor
    cdef Segment segment
    cursor_init(&cursor, patch, patch_len)
    out.extend(0)                   # so that an empty value has an address
    while cursor_left(&cursor):
        if not read_segment(&cursor, old_len, &segment):
            return False
        out.put(segment.literal, segment.literal_len)
        out.put(old + segment.copy_at, segment.copy_len)
    return True


cdef bint patch_in_place(uint8_t* value, Py_ssize_t value_len, const uint8_t* patch, Py_ssize_t patch_len) noexcept:
    cdef Py_ssize_t at = 0, end = 0
    while at + SEGMENT_BYTES <= patch_len and end <= value_len:
        end += load_u32(patch + at)
        if load_u32(patch + at + 4) != end:
            return False
        end += load_u32(patch + at + 8)
        at += SEGMENT_BYTES + <Py_ssize_t>load_u32(patch + at)
    if at != patch_len or end != value_len:
        return False
    at = 0
    while at < patch_len:
        end = load_u32(patch + at + 4)
        memcpy(value + end - load_u32(patch + at), patch + at + SEGMENT_BYTES, load_u32(patch + at))
        at += SEGMENT_BYTES + <Py_ssize_t>load_u32(patch + at)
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
