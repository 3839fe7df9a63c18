"""Sorts the intermediate results of SORT, ZUNION and similar commands, with bounded time and memory."""

from fastkv._core.redis.workspace cimport Pages

from fastkv._core.redis.errors import Abort

cdef enum:
    RUN_ROWS = 256
    WORK_PER_ROW = 4
    ROW_OVERHEAD_BYTES = 128
    MAX_RESULT_BYTES = 256 << 20


cdef list sort_rows(Pages pages, list rows):
    """`list.sort` cannot be interrupted, so give it only a short run, or two sorted runs to merge."""
    cdef Py_ssize_t half = len(rows) // 2
    if len(rows) > RUN_ROWS:
        rows = sort_rows(pages, rows[:half]) + sort_rows(pages, rows[half:])
    pages.spend(WORK_PER_ROW * len(rows))
    rows.sort()
    return rows


cdef int count_row(Py_ssize_t* total_bytes, Py_ssize_t nbytes) except -1:
    total_bytes[0] += nbytes + ROW_OVERHEAD_BYTES
    if total_bytes[0] > MAX_RESULT_BYTES:
        raise Abort(b"ERR the command needs more than %d MiB of memory; split its input" % (MAX_RESULT_BYTES >> 20))
    return 0
