"""Sorts the intermediate results of SORT, ZUNION and similar commands, with bounded time and memory."""

from fastkv._core.fiber cimport sort_in_steps
from fastkv._core.limits cimport Limit
from fastkv._core.redis.staging.workspace cimport Pages

cdef enum:
    WORK_PER_ROW = 4
    ROW_OVERHEAD_BYTES = 128


cdef list sort_rows(Pages pages, list rows):
    return sort_in_steps(rows, lambda count: pages.spend(WORK_PER_ROW * <Py_ssize_t>count))


cdef int count_row(Pages pages, Py_ssize_t* total_bytes, Py_ssize_t nbytes) except -1:
    total_bytes[0] += nbytes + ROW_OVERHEAD_BYTES
    return pages.check(Limit.INTERMEDIATE_MEMORY, total_bytes[0])
