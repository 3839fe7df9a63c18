"""Deletes the pages of collections that have lost their key, some in each entry. See `_core/state/pages.pxd`.

While there is garbage, an entry deletes more pages than it writes, so the store does not grow. If the collector cannot
keep that pace, for example because it waits for the disk, the writers wait for it.

The collector remembers its position, so that it does not scan its own tombstones again. It needs no state in the log:
a marker is deleted only after a scan has found no more pages, so a new leader simply starts again.
"""

from cpython.pyport cimport PY_SSIZE_T_MAX
from libc.stdint cimport uint64_t

from fastkv._core.codes cimport RECORD_HEADER_BYTES
from fastkv._core.redis.staging.changes cimport DELETED, new_change
from fastkv._core.redis.encoding.slices cimport borrow, empty
from fastkv._core.redis.staging.workspace cimport Workspace
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.pages cimport FEW_PAGES, HEAD_BYTES, PRIVATE_PREFIX_BYTES, last_page, load_big_endian, page_key

from fastkv._core.state.store.store_lookup import Span
from fastkv._core.state.views.range_view import keys_in, read_now

cdef enum:
    PAGES_PER_ENTRY = 512
    BYTES_PER_OWED_PAGE = 256       # less than half of any page that a collection can consist of
    MAX_OWED_PAGES = 8192
    DELETION_BYTES = 32             # in the log
    MARKERS_PER_SCAN = 32

cdef bytes FIRST_MARKER = b"\xff\xffg", MARKERS_END = b"\xff\xffh"


cdef class GarbageCollector:
    """The progress of garbage collection on a leader."""

    def __init__(self, Workspace workspace not None):
        self.workspace, self.next_marker, self.next_page = workspace, FIRST_MARKER, b""

    cdef void note_writes(self) noexcept:
        self.owed += self.workspace.held_bytes // BYTES_PER_OWED_PAGE

    cdef bint is_behind(self) noexcept:
        if not self.workspace.table.has_garbage:
            self.owed = 0
        return self.owed > MAX_OWED_PAGES

    cdef int collect(self, Py_ssize_t limit_bytes) except -1:
        cdef Keyspace table = self.workspace.table
        cdef Py_ssize_t left
        cdef uint64_t collection, number
        cdef list markers = None, pages
        cdef bytes marker, head
        if not table.has_garbage:
            return 0
        left = PAGES_PER_ENTRY + min(self.owed, limit_bytes // DELETION_BYTES)
        self.workspace.begin_request()
        self.workspace.next_check = PY_SSIZE_T_MAX      # its work is bounded, and must not time out
        if self.next_page and self.workspace.read(self.next_page[:len(self.next_page) - 1]) is not None:
            self.next_page = b""    # another leader has overwritten the entry that deleted this page
        while left > 0:
            markers = markers or self.scan(self.next_marker, MARKERS_END, MARKERS_PER_SCAN)[::-1]
            if not markers:         # markers may have been added before the position, so only a whole pass counts
                table.has_garbage = self.next_marker != FIRST_MARKER
                self.next_marker, self.owed = FIRST_MARKER, 0
                break
            marker = markers.pop()
            if marker != self.next_marker:
                self.next_marker, self.next_page = marker, b""
            head = self.workspace.read(marker)
            if head is None:        # an entry in flight deletes it
                self.next_marker, self.next_page, left = marker + b"\0", b"", left - 1
                continue
            collection = load_big_endian(<const unsigned char*>marker + PRIVATE_PREFIX_BYTES)
            if len(head) >= HEAD_BYTES and last_page(head) <= FEW_PAGES:
                pages = [page_key(collection, number) for number in range(1, last_page(head) + 1)]
            else:
                pages = self.scan(self.next_page or page_key(collection, 0), page_key(collection + 1, 0), left)
                self.next_page = pages[len(pages) - 1] + b"\0" if len(pages) == left else b""
            for page in pages:
                self.delete(page)
            left -= len(pages) + 1
            self.owed = max(0, self.owed - len(pages) - 1)
            if not self.next_page:
                self.delete(marker)
                self.next_marker = marker + b"\0"
        return 0

    cdef int delete(self, bytes key) except -1:
        return self.workspace.changes.settle(new_change(DELETED, borrow(key), empty(), empty()))

    cdef list scan(self, bytes start, bytes end, Py_ssize_t limit):
        """Return the first internal keys of a range of the private key space."""
        cdef Keyspace table = self.workspace.table
        cdef bint blocking = table.blocking
        cdef list keys = []
        table.blocking = self.waited        # a range that was fetched is read even if it still appears cold
        self.waited = True
        try:
            while start < end and len(keys) < limit:
                span = Span(start, end, False, limit, PY_SSIZE_T_MAX, RECORD_HEADER_BYTES)
                chunk, _, start = read_now(table, span, limit - len(keys))
                keys += keys_in(chunk)
        finally:
            table.blocking = blocking
        self.waited = False
        return keys
