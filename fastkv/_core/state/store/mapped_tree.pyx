"""Range reads of one tree of a mapped LMDB file. Unlike LMDB's own cursors, these verify each page that they read."""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint64_t, uintptr_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy

from fastkv._core.cursor cimport load_u64
from fastkv._core.invariant cimport invariant
from fastkv._core.state.store.page_checksums cimport PageChecksums
from fastkv._core.state.store.page_format cimport (
    BIG, LEVELS, NODE_HEADER, NO_PAGE, PAGE_HEADER, child_of, node_count, node_flags, node_key_bytes, node_offset,
    node_value, node_value_bytes, order_of,
)


@cython.final
cdef class MappedTree:
    """A tree of `depth` levels in the file at `address`. LMDB must not reuse its pages or unmap it before `close`.

    Pass `releases_gil` on any thread but the event loop, so that a page fault does not stall the loop.
    """

    cdef const uint8_t* file
    cdef PageChecksums checksums
    cdef uint64_t root
    cdef int depth
    cdef bint releases_gil

    def __init__(
        self, uintptr_t address, PageChecksums checksums not None, uint64_t root, int depth, bint releases_gil,
    ):
        invariant(0 <= depth <= LEVELS, "a tree has an invalid depth")
        self.file, self.checksums, self.root, self.depth = <const uint8_t*>address, checksums, root, depth
        self.releases_gil = releases_gil

    def close(self):
        """Make further reads fail."""
        self.file = NULL

    def entries(self, bytes start not None=b"", bytes end not None=b"", bint reverse=False, bint large_values=True):
        """Iterate over (key, value) in [start, end), ascending or descending. An empty `end` means no upper bound.

        Without `large_values`, a value that has pages of its own is not read, and appears empty.
        """
        return Entries(self, start, end, reverse, large_values)

    def get(self, bytes key not None):
        """Return the value of a key, or None."""
        for _, value in Entries(self, key, key + b"\0", False, True):
            return value
        return None

    cdef int read(self, uint64_t page, size_t offset, uint8_t* out, size_t nbytes) except -1:
        """Copy bytes that start at an offset of a page, and verify the pages that they are in."""
        cdef uint64_t corrupt_page
        invariant(self.file != NULL, "a closed tree was read")
        if self.releases_gil:
            with nogil:
                corrupt_page = self.copy(page, offset, out, nbytes)
        else:
            corrupt_page = self.copy(page, offset, out, nbytes)
        return 0 if corrupt_page == NO_PAGE else self.checksums.fail(corrupt_page)

    cdef uint64_t copy(self, uint64_t page, size_t offset, uint8_t* out, size_t nbytes) noexcept nogil:
        cdef size_t part, page_bytes = self.checksums.page_bytes
        while nbytes:
            if self.checksums.find_mismatch(self.file, page, 1) != NO_PAGE:
                return page
            part = min(nbytes, page_bytes - offset)
            memcpy(out, self.file + page * page_bytes + offset, part)
            page, offset, out, nbytes = page + 1, 0, out + part, nbytes - part
        return NO_PAGE


@cython.final
@cython.internal
cdef class Entries:
    """An iterator over a range. It copies the pages on its path, because they may be evicted between two entries."""

    cdef MappedTree tree
    cdef bytes start, end
    cdef bint large_values, has_begun, is_done
    cdef int step                   # 1, or -1 in reverse
    cdef uint8_t* path              # a page for each level
    cdef Py_ssize_t[LEVELS] positions

    def __cinit__(self, MappedTree tree not None, bytes start, bytes end, bint reverse, bint large_values):
        self.tree, self.start, self.end, self.large_values = tree, start, end, large_values
        self.step, self.is_done = -1 if reverse else 1, tree.root == NO_PAGE
        self.path = <uint8_t*>malloc(tree.depth * tree.checksums.page_bytes + 1)
        if self.path == NULL:
            raise MemoryError(f"out of memory allocating {tree.depth} pages")

    def __dealloc__(self):
        free(self.path)

    def __iter__(self):
        return self

    def __next__(self):
        if self.is_done:
            raise StopIteration
        cdef int leaf = self.tree.depth - 1
        if self.has_begun:
            self.positions[leaf] += self.step
        else:
            self.seek(self.start if self.step > 0 else self.end)
        if not self.settle() or self.is_beyond(self.node(leaf)):
            self.is_done = True
            raise StopIteration
        cdef const uint8_t* node = self.node(leaf)
        return PyBytes_FromStringAndSize(<const char*>node + NODE_HEADER, node_key_bytes(node)), self.value_of(node)

    cdef inline uint8_t* page(self, int level) noexcept:
        return self.path + level * self.tree.checksums.page_bytes

    cdef inline const uint8_t* node(self, int level) noexcept:
        return self.page(level) + node_offset(self.page(level), self.positions[level])

    cdef int load(self, int level) except -1:
        """Copy the page that the level above points to."""
        cdef uint64_t number = child_of(self.node(level - 1)) if level else self.tree.root
        return self.tree.read(number, 0, self.page(level), self.tree.checksums.page_bytes)

    cdef int seek(self, bytes bound) except -1:
        """Move to the first key from `bound` on, or in reverse to the last one before it. It may be in another leaf."""
        cdef const uint8_t* at
        cdef Py_ssize_t low, high, middle
        cdef bint is_branch, is_last = self.step < 0 and not bound
        cdef int level, order
        for level in range(self.tree.depth):
            self.load(level)
            at, is_branch = self.page(level), level + 1 < self.tree.depth
            high = node_count(at)
            low = high if is_last else is_branch      # the first key of a branch is ignored
            while low < high:
                middle = (low + high) // 2
                order = order_of(at + node_offset(at, middle), bound, len(bound))
                if order < 0 or (order == 0 and is_branch and self.step > 0):
                    low = middle + 1
                else:
                    high = middle
            self.positions[level] = low - (is_branch or self.step < 0)
        self.has_begun = True
        return 0

    cdef bint settle(self) except -1:
        """Continue in the next leaf if the position has left this one. Return False at the end of the tree."""
        cdef int level = self.tree.depth - 1
        while not 0 <= self.positions[level] < node_count(self.page(level)):
            if not level:
                return False
            level -= 1
            self.positions[level] += self.step
        for level in range(level + 1, self.tree.depth):
            self.load(level)
            self.positions[level] = 0 if self.step > 0 else node_count(self.page(level)) - 1
        return True

    cdef bint is_beyond(self, const uint8_t* node) except -1:
        if self.step < 0:
            return order_of(node, self.start, len(self.start)) < 0
        return len(self.end) > 0 and order_of(node, self.end, len(self.end)) >= 0

    cdef bytes value_of(self, const uint8_t* node):
        cdef Py_ssize_t nbytes = node_value_bytes(node)
        if not node_flags(node) & BIG:
            return PyBytes_FromStringAndSize(<const char*>node_value(node), nbytes)
        if not self.large_values:
            return b""
        cdef bytes value = PyBytes_FromStringAndSize(NULL, nbytes)
        self.tree.read(load_u64(node_value(node)), PAGE_HEADER, <uint8_t*>PyBytes_AS_STRING(value), nbytes)
        return value
