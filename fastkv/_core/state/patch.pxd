# Patches, which describe a value by its differences from the previous one. See patch.pyx.

from libc.stdint cimport uint8_t

from fastkv._core.buffer cimport WriteBuffer


# Append the patch that turns `old` into `new`.
cdef int write_patch(
    WriteBuffer out, const uint8_t* old, Py_ssize_t old_len, const uint8_t* new, Py_ssize_t new_len) except -1
# Append the patched value. Return False if the patch is invalid for `old`.
cdef bint apply_patch(
    WriteBuffer out, const uint8_t* old, Py_ssize_t old_len, const uint8_t* patch, Py_ssize_t patch_len) except -1
