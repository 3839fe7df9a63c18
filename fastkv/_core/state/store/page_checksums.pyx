"""A checksum for each page of a store's file, which LMDB 0.9 lacks (docs/adr/0168).

`lmdb_verify.pyx` records the checksums while it verifies a whole file against its state hash. `follow_commit` then
updates them after each commit. A freed page keeps its checksum until LMDB reuses it, because older views still read it.

`follow_commit` may move the array, so another thread may use the same object only while it holds the GIL.
"""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint32_t, uint64_t, uintptr_t
from libc.stdlib cimport calloc, free, malloc, realloc
from libc.string cimport memcmp, memcpy, memset

from fastkv._core.cursor cimport load_u64
from fastkv._core.invariant cimport invariant
from fastkv._core.state.store.page_format cimport (
    BIG, BRANCH, LEAF, LEVELS, NODE_HEADER, NO_PAGE, PAGE_HEADER, SUBTREE, SUBTREE_BYTES, SUBTREE_ROOT_AT, child_of,
    node_count, node_flags, node_key_bytes, node_offset, node_value, node_value_bytes, overflow_pages, page_kind,
)
from fastkv._core.state.store.page_reader cimport PageReader, VALUES

cdef enum:
    MAX_LEVELS = 2 * LEVELS         # the main tree and a named one
    VALUE_PAGES = 32                # per read

ENTRY_BYTES = sizeof(uint32_t)


@cython.final
cdef class PageChecksums:
    """The checksums of `pages` pages, all unused at first. `on_corrupt(page)` must raise an exception."""

    def __init__(self, size_t page_bytes, uint64_t pages, on_corrupt):
        invariant(self.entries == NULL, "the checksums were initialised twice")
        self.page_bytes, self.on_corrupt = page_bytes, on_corrupt
        self.grow(pages)

    def __dealloc__(self):
        free(self.entries)

    cdef int grow(self, uint64_t pages) except -1:
        if pages <= self.pages:
            return 0
        cdef uint32_t* entries = <uint32_t*>realloc(self.entries, pages * sizeof(uint32_t))
        if entries == NULL:
            raise MemoryError(f"out of memory allocating the checksums of {pages} pages")
        memset(entries + self.pages, 0, (pages - self.pages) * sizeof(uint32_t))
        self.entries, self.pages = entries, pages
        return 0

    cdef uint64_t find_mismatch(self, const uint8_t* file, uint64_t first, uint64_t count) noexcept nogil:
        cdef uint64_t page
        for page in range(first, first + count):
            if page >= self.pages or not self.matches(page, file + page * self.page_bytes):
                return page
        return NO_PAGE

    cdef int fail(self, uint64_t page) except -1:
        self.on_corrupt(page)
        raise AssertionError(f"page {page} of the store is corrupt")

    def mismatches(self, uint64_t first, const uint8_t[::1] content not None):
        """Return the used pages that do not match, given the `content` of the pages from `first` on."""
        cdef uint64_t page, stop = min(self.pages, first + content.shape[0] // self.page_bytes)
        return [
            page for page in range(first, stop)
            if self.owner(page) != NO_TREE and not self.matches(page, &content[(page - first) * self.page_bytes])
        ]

    def pages_of(self, Owner owner):
        """Return the pages that a tree uses."""
        cdef uint64_t page
        return [page for page in range(self.pages) if self.owner(page) == owner]

    def encode(self, uint64_t first, uint64_t count):
        """Return the entries of up to `count` pages from `first` on."""
        invariant(first <= self.pages, "a page has no checksum")
        count = min(count, self.pages - first)
        return PyBytes_FromStringAndSize(<const char*>(self.entries + first), count * sizeof(uint32_t))

    def decode(self, uint64_t first, bytes encoded not None):
        """Set the entries from page `first` on to a result of `encode`."""
        invariant(first * sizeof(uint32_t) + len(encoded) <= self.pages * sizeof(uint32_t), "a page has no checksum")
        memcpy(self.entries + first, <const char*>encoded, len(encoded))

    def truncate(self, uint64_t pages):
        """Forget the pages from this one on."""
        self.pages = min(self.pages, pages)

    def follow_commit(self, int fd, uint64_t pages, old_roots, new_roots, uintptr_t address=0):
        """Update the checksums after one commit to a file, which now has `pages` pages.

        The roots are those of LMDB's list of free pages and its main tree. The pages that the commit has replaced are
        verified, because LMDB has copied their content: otherwise a corrupt record would get a valid checksum.

        With the `address` of the file's map, the pages are read through that. Lookups then need no page faults, and a
        kernel that reclaims idle, unmapped pages keeps them. But in a full memory, they displace those in use.
        """
        cdef uint64_t root
        self.grow(pages)
        cdef Commit commit = Commit(self, fd, address)
        for root in new_roots:
            with nogil:
                commit.add_tree(root, OTHER_TREE, 0)
        for root in old_roots:
            with nogil:
                commit.remove_tree(root, 0)
        if commit.corrupt_page != NO_PAGE:
            self.fail(commit.corrupt_page)


@cython.final
@cython.internal
cdef class Commit:
    """Finds the pages that a commit has written and replaced. A page that was in use is shared, with all below it."""

    cdef PageChecksums checksums
    cdef PageReader reader
    cdef const uint8_t* map         # NULL to use `reader`
    cdef Py_ssize_t page_bytes
    cdef uint8_t* path              # a page for each level, and then a part of a value
    cdef uint8_t* is_shared
    cdef uint64_t corrupt_page

    def __cinit__(self, PageChecksums checksums not None, int fd, uintptr_t address):
        self.checksums, self.page_bytes, self.corrupt_page = checksums, checksums.page_bytes, NO_PAGE
        self.reader, self.map = PageReader(fd, self.page_bytes), <const uint8_t*>address
        self.path = <uint8_t*>malloc((MAX_LEVELS + VALUE_PAGES) * self.page_bytes)
        self.is_shared = <uint8_t*>calloc(checksums.pages + 1, 1)
        if self.path == NULL or self.is_shared == NULL:
            raise MemoryError(f"out of memory allocating a map of {checksums.pages} pages")

    def __dealloc__(self):
        free(self.path)
        free(self.is_shared)

    cdef int report(self, uint64_t page) noexcept nogil:
        self.corrupt_page = page
        return 0

    cdef bint read(self, uint64_t first, uint64_t count, int level) noexcept nogil:
        """Read pages into the path. On failure, report it and return False."""
        cdef uint8_t* out = self.path + level * self.page_bytes
        if self.map != NULL:
            memcpy(out, self.map + first * self.page_bytes, count * self.page_bytes)
        elif self.reader.read(VALUES, first, out, count * self.page_bytes):
            return self.report(first)
        return True

    cdef bint add_pages(self, uint64_t first, uint64_t count, Owner owner, int level) noexcept nogil:
        """Read a page or a value, and record its checksums. Return False unless it is new."""
        cdef uint64_t i, part
        if first >= self.checksums.pages or count > self.checksums.pages - first:
            return self.report(first)
        if self.checksums.owner(first) != NO_TREE:
            self.is_shared[first] = True
            return False
        while count:
            part = min(count, <uint64_t>VALUE_PAGES)
            if not self.read(first, part, level):
                return False
            for i in range(part):
                self.checksums.record(first + i, self.path + (level + i) * self.page_bytes, owner)
            first, count = first + part, count - part
        return True

    cdef int add_tree(self, uint64_t page, Owner owner, int level) noexcept nogil:
        """Record the new pages of a subtree. They may derive from a corrupt one, so their bounds are checked."""
        cdef Py_ssize_t i
        cdef const uint8_t* node
        cdef const uint8_t* at = self.path + level * self.page_bytes
        cdef const uint8_t* end = at + self.page_bytes
        if page == NO_PAGE or not self.add_pages(page, 1, owner, level):
            return 0
        if level == MAX_LEVELS or page_kind(at) not in (BRANCH, LEAF) or at + PAGE_HEADER + 2 * node_count(at) > end:
            return self.report(page)
        for i in range(node_count(at)):
            node = at + node_offset(at, i)
            if node + NODE_HEADER > end:
                return self.report(page)
            if page_kind(at) == BRANCH:
                self.add_tree(child_of(node), owner, level + 1)
            elif node_flags(node) & BIG:
                if node_value(node) + 8 > end:
                    return self.report(page)
                self.add_pages(load_u64(node_value(node)), self.value_pages(node), owner, level + 1)
            elif node_flags(node) & SUBTREE:
                if node_value(node) + SUBTREE_BYTES > end:
                    return self.report(page)
                self.add_tree(load_u64(node_value(node) + SUBTREE_ROOT_AT), owner_of(node), level + 1)
        return 0

    cdef bint remove_pages(self, uint64_t first, uint64_t count, int level) noexcept nogil:
        """Read the first page of a replaced page or value, and mark all as unused. Return False unless it is intact.

        LMDB reads only the first page of a value that it replaces.
        """
        cdef uint64_t page
        if self.is_shared[first] or not self.read(first, 1, level):
            return False
        if not self.checksums.matches(first, self.path + level * self.page_bytes):
            return self.report(first)
        for page in range(first, first + count):
            self.checksums.release(page)
        return True

    cdef int remove_tree(self, uint64_t page, int level) noexcept nogil:
        """Verify the replaced pages of a subtree, and mark them as unused."""
        cdef Py_ssize_t i
        cdef const uint8_t* node
        cdef const uint8_t* at = self.path + level * self.page_bytes
        if page == NO_PAGE or not self.remove_pages(page, 1, level):
            return 0
        for i in range(node_count(at)):
            node = at + node_offset(at, i)
            if page_kind(at) == BRANCH:
                self.remove_tree(child_of(node), level + 1)
            elif node_flags(node) & BIG:
                self.remove_pages(load_u64(node_value(node)), self.value_pages(node), level + 1)
            elif node_flags(node) & SUBTREE:
                self.remove_tree(load_u64(node_value(node) + SUBTREE_ROOT_AT), level + 1)
        return 0

    cdef inline uint64_t value_pages(self, const uint8_t* node) noexcept nogil:
        return overflow_pages(node_value_bytes(node), self.page_bytes)


cdef Owner owner_of(const uint8_t* node) noexcept nogil:
    """Return the owner of a named tree's pages, given its node in the main tree."""
    if node_key_bytes(node) == 4 and not memcmp(node + NODE_HEADER, b"data", 4):
        return DATA_TREE
    if node_key_bytes(node) == 8 and not memcmp(node + NODE_HEADER, b"extended", 8):
        return EXTENDED_TREE
    return OTHER_TREE
