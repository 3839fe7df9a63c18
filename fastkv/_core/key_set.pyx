"""The keys and channels that a user may read, or may write. A check is a binary search.

| Range | Covers |
|---|---|
| (start, end, db) | The keys in [start, end) of that database. An empty end is unbounded |
| (start, end) | The same in database 0, except that the range of all keys covers every database |
| (start, end, EVERY_DB) | Those keys in every database |
| (start, end, PRIVATE_DB) | Pub/sub channels. No request can name the keys of that database |

No range of keys grants a channel.
"""

cimport cython
from cpython.mem cimport PyMem_Free, PyMem_Malloc
from libc.stdint cimport uint8_t

from fastkv._core.codes cimport PRIVATE_DB
from fastkv._core.internal_key cimport Key, KeyBuffer, compare_keys, db_of, to_internal, to_internal_end, to_user

from fastkv._core.internal_key import db0_range, internal_key, internal_range

EVERY_DB = -1
MAX_INLINE_RANGES = 64
cdef tuple UNBOUNDED = (b"", b"")
cdef bytes FIRST_CHANNEL = internal_key(PRIVATE_DB, b"")


cdef inline const Span* last_starting_by(const Spans* spans, Key key) noexcept nogil:
    """Return the only span that may contain a key, or NULL."""
    cdef Py_ssize_t low = 0
    cdef Py_ssize_t high = spans.count
    cdef Py_ssize_t middle
    while low < high:
        middle = (low + high) >> 1
        if compare_keys(key.at, key.nbytes, spans.items[middle].start.at, spans.items[middle].start.nbytes) < 0:
            high = middle
        else:
            low = middle + 1
    return &spans.items[low - 1] if low else NULL


cdef inline bint contains_key(const Spans* spans, Key key) noexcept nogil:
    cdef const Span* span = last_starting_by(spans, key)
    if span == NULL:
        return False
    return not span.end.nbytes or compare_keys(key.at, key.nbytes, span.end.at, span.end.nbytes) < 0


cdef inline bint contains_range(const Spans* spans, Key start, Key end) noexcept nogil:
    cdef const Span* span = last_starting_by(spans, start)
    if span == NULL:
        return False
    if not span.end.nbytes:
        return True
    return end.nbytes != 0 and compare_keys(end.at, end.nbytes, span.end.at, span.end.nbytes) <= 0


cdef bint contains_range_of_db(const Spans* spans, uint8_t db, Key start, Key end) noexcept nogil:
    cdef KeyBuffer start_buffer, end_buffer
    return contains_range(
        spans, to_internal(db, start.at, start.nbytes, &start_buffer),
        to_internal_end(db, end.at, end.nbytes, &end_buffer))


cdef list merge_ranges(list ranges):
    """Merge overlapping and adjacent ranges, so that a range granted in two parts is granted as a whole."""
    cdef list merged = []
    cdef bytes start, end, run_start = None, run_end = None
    for start, end in sorted(ranges):
        if run_start is None or (run_end and start > run_end):
            if run_start is not None:
                merged.append((run_start, run_end))
            run_start, run_end = start, end
        elif run_end and (not end or end > run_end):
            run_end = end
    if run_start is not None:
        merged.append((run_start, run_end))
    return merged


cdef int point_to(Spans* spans, list ranges) except -1:
    cdef bytes start, end
    PyMem_Free(spans.items)
    spans.count = 0
    spans.items = <Span*>PyMem_Malloc(len(ranges) * sizeof(Span))
    if spans.items == NULL:
        raise MemoryError()
    for start, end in ranges:
        spans.items[spans.count] = Span(
            Key(<const uint8_t*><char*>start, len(start)), Key(<const uint8_t*><char*>end, len(end)))
        spans.count += 1
    return 0


def implied_channels(ranges):
    """Map each range of database 0 to the channels of the same names, which it granted up to protocol version 11."""
    return {each: (each[0], each[1], PRIVATE_DB) for each in ranges if each[2:] in ((), (0,))}


@cython.final
cdef class KeySet:
    """The union of some ranges. It never changes, so callers can share it."""

    def __init__(self, ranges=()):
        cdef list internal = []
        cdef list every_db = []
        for start, end, *db in ranges:
            if db == [EVERY_DB]:
                every_db.append((start, end))
            elif db or start or end:
                internal.append(internal_range(db[0] if db else 0, start, end))
            else:
                internal.append((b"", FIRST_CHANNEL))
        self.store(merge_ranges(internal), merge_ranges(every_db))

    def __dealloc__(self):
        PyMem_Free(self.internal.items)
        PyMem_Free(self.in_every_db.items)

    def with_implied_channels(self):
        """Return the set with the `implied_channels` of its keys."""
        cdef KeySet result = KeySet.__new__(KeySet)
        keys = filter(None, [db0_range(start, end) for start, end in self.internal_ranges])
        channels = [internal_range(db, start, end) for start, end, db in implied_channels(keys).values()]
        result.store(merge_ranges(self.internal_ranges + channels), self.every_db_ranges)
        result.fits_inline = self.fits_inline       # a request has the form that an older node gives it
        return result

    cdef int store(self, list internal_ranges, list every_db_ranges) except -1:
        self.internal_ranges = internal_ranges
        self.every_db_ranges = every_db_ranges
        point_to(&self.internal, internal_ranges)
        point_to(&self.in_every_db, every_db_ranges)
        self.is_everything = every_db_ranges == [UNBOUNDED] or contains_range(
            &self.internal, Key(<const uint8_t*>b"", 0), Key(<const uint8_t*><char*>FIRST_CHANNEL, len(FIRST_CHANNEL)))
        self.has_keys = bool(every_db_ranges) or (bool(internal_ranges) and internal_ranges[0][0] < FIRST_CHANNEL)
        self.fits_inline = not every_db_ranges and len(internal_ranges) <= MAX_INLINE_RANGES
        return 0

    cdef bint has_key(self, uint8_t db, Key key) noexcept nogil:
        cdef KeyBuffer buffer
        if contains_key(&self.internal, to_internal(db, key.at, key.nbytes, &buffer)):
            return True
        return db != PRIVATE_DB and contains_key(&self.in_every_db, key)

    cdef bint has_internal_key(self, Key key) noexcept nogil:
        if contains_key(&self.internal, key):
            return True
        return db_of(key.at, key.nbytes) != PRIVATE_DB and contains_key(&self.in_every_db, to_user(key.at, key.nbytes))

    cdef bint has_range(self, uint8_t db, Key start, Key end) noexcept nogil:
        if contains_range_of_db(&self.internal, db, start, end):
            return True
        return db != PRIVATE_DB and contains_range(&self.in_every_db, start, end)

    cdef bint has_channels(self, Key start, Key end) noexcept nogil:
        return contains_range_of_db(&self.internal, PRIVATE_DB, start, end)
