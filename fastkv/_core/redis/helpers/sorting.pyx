"""Holds and sorts intermediate results with bounded time and memory.

The rows are in two buffers, because comparing Python objects is slow, and neither `list.sort` nor freeing a long list
can pause.
"""

cimport cython
from libc.stdint cimport uint32_t, uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.internal_key cimport Key, compare_keys
from fastkv._core.limits cimport Limit
from fastkv._core.redis.collections.tree cimport first_bytes
from fastkv._core.redis.encoding.slices cimport empty
from fastkv._core.redis.staging.workspace cimport Pages

cdef enum:
    ROW_OVERHEAD_BYTES = 128        # a Row and its copy during a sort, in buffers that double
    ROWS_PER_WORK = 8               # in one pass of the sort
    BYTES_PER_WORK = 512
    STEP_ROWS = 256                 # between two chances to pause


@cython.final
cdef class Rows:
    """See sorting.pxd."""

    cdef int add(self, Key head, Key tail, double number, bint is_key_head=False) except -1:
        cdef Py_ssize_t offset = self.texts.length, nbytes = head.nbytes + tail.nbytes
        cdef Py_ssize_t key_bytes = head.nbytes if is_key_head else nbytes
        self.pages.check(Limit.INTERMEDIATE_MEMORY, offset + nbytes + ROW_OVERHEAD_BYTES * (self.count + 1))
        self.texts.put(head.at, head.nbytes)
        self.texts.put(tail.at, tail.nbytes)
        (<Row*>self.rows.extend(sizeof(Row)))[0] = Row(
            first_bytes(self.texts.data + offset, key_bytes), offset, <uint32_t>nbytes, <uint32_t>key_bytes, number)
        self.count += 1
        return self.pages.spend(1 + nbytes // BYTES_PER_WORK)

    cdef int sort(self) except -1:
        cdef WriteBuffer merged = WriteBuffer()
        cdef Py_ssize_t start, width = 1
        merged.extend(self.rows.length)
        while width < self.count:
            start = 0
            while start < self.count:
                merge_runs(self, start, min(start + width, self.count), min(start + 2 * width, self.count), merged)
                start += 2 * width
            self.rows, merged, width = merged, self.rows, 2 * width
        return 0

    cdef Rows first(self, Py_ssize_t count):
        cdef Rows rows = new_rows(self.pages)
        cdef Py_ssize_t i
        for i in range(min(count, self.count)):
            rows.add(self.text(i), empty(), self.row(i).number)
        return rows


cdef Rows new_rows(Pages pages):
    cdef Rows rows = Rows.__new__(Rows)
    rows.pages, rows.texts, rows.rows = pages, WriteBuffer(), WriteBuffer()
    return rows


cdef int merge_runs(Rows rows, Py_ssize_t start, Py_ssize_t middle, Py_ssize_t stop, WriteBuffer merged) except -1:
    """Merge the sorted runs [start, middle) and [middle, stop) into the same positions of `merged`."""
    cdef const uint8_t* texts = rows.texts.data
    cdef const Row* source = rows.row(0)
    cdef Row* out = <Row*>merged.data
    cdef Py_ssize_t at, left = start, right = middle
    cdef bint takes_right
    for at in range(start, stop):
        if left == middle or right == stop:
            takes_right = left == middle
        elif source[left].prefix != source[right].prefix:
            takes_right = source[right].prefix < source[left].prefix
        else:
            rows.pages.spend(source[left].key_bytes // BYTES_PER_WORK)
            takes_right = compare_keys(
                texts + source[right].offset, source[right].key_bytes,
                texts + source[left].offset, source[left].key_bytes) < 0
        out[at] = source[left + takes_right * (right - left)]       # a branch would be mispredicted half of the time
        left, right = left + 1 - takes_right, right + takes_right
        if not at % STEP_ROWS:
            rows.pages.spend(STEP_ROWS // ROWS_PER_WORK)
    return 0
