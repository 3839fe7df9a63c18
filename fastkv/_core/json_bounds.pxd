# See json_bounds.pyx.

cpdef enum:
    PART_BYTES = 64 << 10           # of a string that is converted in one step


cpdef Py_ssize_t string_part_end(bytes text, Py_ssize_t at) except -1
