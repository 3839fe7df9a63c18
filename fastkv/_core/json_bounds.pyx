"""Finds where a client's JSON can be split, so that a parser that cannot pause gets one small part at a time.

Nothing here validates the text. If it is invalid, so is one of the parts.
"""

from libc.stdint cimport uint8_t

from fastkv._core.invariant cimport invariant

cdef enum:
    CHARACTER_BYTES = 12            # the longest spelling: a surrogate pair


cdef inline bint continues_character(const uint8_t* at, Py_ssize_t nbytes) noexcept:
    """Return whether this is within a UTF-8 sequence, or the second half of a surrogate pair."""
    if at[0] != c"\\":
        return at[0] & 0xC0 == 0x80
    return nbytes > 3 and at[1] == c"u" and at[2] in b"dD" and at[3] in b"cdefCDEF"


cpdef Py_ssize_t string_part_end(bytes text, Py_ssize_t at) except -1:
    """Return where the part of a string that starts at `at`, after the opening quote or the previous part, ends.

    That is at the closing quote, at the end of the text, or between two characters after about PART_BYTES.
    """
    invariant(text is not None and at >= 0, "a string starts before its text")
    cdef const uint8_t* data = text
    cdef Py_ssize_t enough = at + PART_BYTES, end = min(len(text), enough + CHARACTER_BYTES)
    while at < end and data[at] != c'"' and (at < enough or continues_character(data + at, len(text) - at)):
        if data[at] == c"\\":
            at += 6 if data[at + 1] == c"u" else 2      # a zero byte follows the text
        else:
            at += 1
    return min(at, len(text))


cpdef size_t skip_space(bytes text, size_t at) except? 0:
    """Return the first position from `at` that is not white space."""
    cdef const uint8_t* data = text
    while at < <size_t>len(text) and data[at] in b" \n\r\t":
        at += 1
    return at


cpdef value_end(bytes text, size_t at, size_t max_bytes):
    """Return the position after the value that starts at `at`, or None if it does not end within `max_bytes`."""
    cdef const uint8_t* data = text
    cdef size_t depth = 0, end = min(<size_t>len(text), at + max_bytes)
    cdef uint8_t byte
    if at >= end or data[at] not in b'"[{':
        while at < end and data[at] not in b",]} \n\r\t":
            at += 1
        return at if at < end or end == <size_t>len(text) else None
    while at < end:
        byte = data[at]
        at += 1
        if byte == c'"':
            while at < end and data[at] != c'"':
                at += 2 if data[at] == c"\\" else 1
            at += 1
        elif byte in b"[{":
            depth += 1
        elif byte in b"]}":
            depth -= 1
        if not depth:
            return at if at <= end else None
    return None


def next_items(bytes text not None, size_t at):
    """Return where the items that follow an array's item at `at` start, as far as that is within PART_BYTES."""
    cdef size_t enough = at + PART_BYTES
    starts = []
    while (at := skip_space(text, at)) < enough and (end := value_end(text, at, enough - at)) is not None:
        at = skip_space(text, end) + 1
        if (<const uint8_t*>text)[at - 1] != c",":
            break
        starts.append(at)
    return starts
