# Sorting within a request's limits. See sorting.pyx.

from fastkv._core.redis.staging.workspace cimport Pages


# Return the rows in ascending order. The given list may be reordered.
cdef list sort_rows(Pages pages, list rows)
# Add a row with `nbytes` of strings to the size of an intermediate result. Raises Abort if that gets too large.
cdef int count_row(Pages pages, Py_ssize_t* total_bytes, Py_ssize_t nbytes) except -1
