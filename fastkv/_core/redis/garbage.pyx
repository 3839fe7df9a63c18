"""Deletes the pages of collections that have lost their key, a few in each entry. See `_core/state/pages.pxd`.

The collector remembers its position, so that it does not scan its own tombstones again. It needs no state in the log:
a marker is deleted only after a scan has found no more pages, so a new leader simply starts again.
"""

from libc.stdint cimport uint64_t

from fastkv._core.redis.workspace cimport Workspace
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.pages cimport PRIVATE_PREFIX_BYTES, load_big_endian, page_key

from fastkv._core.state.read_view import decode_items

cdef enum:
    PAGES_PER_ENTRY = 512
    MARKERS_PER_ENTRY = 32

cdef bytes FIRST_MARKER = b"\xff\xffg", MARKERS_END = b"\xff\xffh"


cdef class GarbageCollector:
    """The progress of garbage collection on a leader."""

    def __init__(self, Workspace workspace not None):
        self.workspace, self.next_marker, self.next_page = workspace, FIRST_MARKER, b""

    cdef int collect(self) except -1:
        cdef Keyspace table = self.workspace.table
        cdef Py_ssize_t left = PAGES_PER_ENTRY
        cdef uint64_t collection
        cdef list markers, pages
        cdef bytes marker
        if not table.has_garbage:
            return 0
        self.workspace.begin_request()
        if self.next_page and self.workspace.read(self.next_page[:len(self.next_page) - 1]) is not None:
            self.next_page = b""    # another leader has overwritten the entry that deleted this page
        markers = self.scan(self.next_marker, MARKERS_END, MARKERS_PER_ENTRY)
        if not markers:             # markers may have been added before the position, so only a whole pass counts
            table.has_garbage = self.next_marker != FIRST_MARKER
            self.next_marker = FIRST_MARKER
        for marker in markers:
            collection = load_big_endian(<const unsigned char*>marker + PRIVATE_PREFIX_BYTES)
            if marker != self.next_marker:
                self.next_marker, self.next_page = marker, b""
            pages = self.scan(self.next_page or page_key(collection, 0), page_key(collection + 1, 0), left)
            self.workspace.changes.update(dict.fromkeys(pages))
            left -= len(pages)
            if not left:
                self.next_page = pages[len(pages) - 1] + b"\0"
                break
            self.workspace.changes[marker] = None
            self.next_marker, self.next_page = marker + b"\0", b""
        return 0

    cdef list scan(self, bytes start, bytes end, Py_ssize_t limit):
        """Return the first internal keys of a range of the private key space."""
        cdef Keyspace table = self.workspace.table
        cdef bint blocking = table.blocking
        table.blocking = self.waited        # a range that was fetched is read even if it still appears cold
        self.waited = True
        try:
            items = table.scan_now(start, end, limit, 0, False, True)[0]
        finally:
            table.blocking = blocking
        self.waited = False
        return [b"\xff\xff" + key for key, _ in decode_items(items)]
