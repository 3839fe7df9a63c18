# Patches, which describe a value by its differences from the previous one. See patch.pyx.

from libc.stdint cimport uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport Cursor


cdef struct Segment:
    const uint8_t* literal
    Py_ssize_t literal_len
    Py_ssize_t copy_at              # in the old value
    Py_ssize_t copy_len


# Append a segment, and return the space for its literal.
cdef uint8_t* add_segment(WriteBuffer out, Py_ssize_t literal_len, Py_ssize_t copy_at, Py_ssize_t copy_len) except NULL
# Decode the next segment. Return False if it is truncated, or invalid for an old value of this length.
cdef bint read_segment(Cursor* cursor, Py_ssize_t old_len, Segment* out) noexcept nogil
# Append the patch that turns `old` into `new`.
cdef int write_patch(
    WriteBuffer out, const uint8_t* old, Py_ssize_t old_len, const uint8_t* new, Py_ssize_t new_len) except -1
# Append the patched value. Return False if the patch is invalid for `old`.
cdef bint apply_patch(
    WriteBuffer out, const uint8_t* old, Py_ssize_t old_len, const uint8_t* patch, Py_ssize_t patch_len) except -1
# Apply a patch that moves nothing and keeps the length. For any other, change nothing and return False.
cdef bint patch_in_place(uint8_t* value, Py_ssize_t value_len, const uint8_t* patch, Py_ssize_t patch_len) noexcept
