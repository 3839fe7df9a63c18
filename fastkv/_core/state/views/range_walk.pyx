"""Visits the keys of a range in chunks. Between two chunks, its fiber may pause, and waits for the next one's pages."""

cimport cython

from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.views.read_view cimport Merge

from fastkv._core.state.store.store_lookup import Span


cdef object first_chunk(span):
    return Span(
        span.start, span.end, span.reverse, min(span.limit, CHUNK_KEYS), min(span.limit_bytes, CHUNK_BYTES),
        span.max_record_bytes)


@cython.final
cdef class RangeWalk:
    """The keys of a `Span`, including the changes of the current entry. The caller applies its limits, and closes it.

    Each chunk may raise WouldBlock, like `Keyspace.require_span`.
    """

    def __init__(self, Keyspace keys not None, span):
        keys.require_span(first_chunk(span))
        self.keys, self.span, self.max_record_bytes, self.view = keys, span, span.max_record_bytes, keys.open_now()
        self.found = Merge(self.view, self.view.revision, span.start, span.end, span.reverse, span.max_record_bytes)

    cdef bint advance(self) except -1:
        if self.ends_chunk() and not self.next_chunk() or not self.found.advance():
            return False
        self.chunk_keys += 1
        self.chunk_bytes += len(self.found.key) + min(self.found.record.nbytes, self.max_record_bytes)
        return True

    cdef bint next_chunk(self) except -1:
        cdef Merge found = self.found
        if found.reverse:
            found.end = found.key
        else:
            found.start = found.key + b"\0"
        if found.end and found.start >= found.end:
            return False
        self.chunk_keys = self.chunk_bytes = 0
        self.keys.count_visits(self.view)
        self.keys.spend(0)
        self.keys.require_span(first_chunk(self.span._replace(start=found.start, end=found.end)))
        found.seek()        # the memtable may have new keys, which move the others
        return True

    cdef int close(self) except -1:
        return self.keys.close_now(self.view)
