"""Page-by-page verification of the B+trees in an untrusted LMDB 0.9 file.

This LMDB format has no checksums, and LMDB trusts its pages: a corrupt pointer crashes the process. Before LMDB opens a
file from disk, this module therefore reads every page of its trees (see `page_reader`). It checks the page number and
type, the node offsets, the key order, the bounds set by the parent, and that no page is used twice.
`storage.lmdb.verify` checks the rest of the file. `tests/reference/lmdb_pages.py` is the reference implementation.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.errno cimport ENOMEM
from libc.stdint cimport uint8_t, uint16_t, uint64_t
from libc.stdlib cimport calloc, free, malloc, realloc
from libc.string cimport memcmp, memcpy, memset

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport RECORD_HEADER_BYTES
from fastkv._core.cursor cimport load_u16, load_u32, load_u64
from fastkv._core.internal_key cimport db_of, is_escaped
from fastkv._core.invariant cimport invariant
from fastkv._core.state.capacity.usage cimport Usage
from fastkv._core.state.digest cimport OF_EXTENDED_KEY, OF_KEY, OF_LEASE, digest_bytes, digest_numbers
from fastkv._core.state.pages cimport HEAD_BYTES, load_big_endian
from fastkv._core.state.store.page_checksums cimport OTHER_TREE, Owner, PageChecksums
from fastkv._core.state.store.page_format cimport (
    BIG, BRANCH, LEAF, LEVELS, NODE_HEADER, OVERFLOW, PAGE_HEADER, child_of, node_count, node_flags, node_key_bytes,
    node_offset, node_value_bytes, overflow_pages, page_kind,
)
from fastkv._core.state.store.page_reader cimport BRANCHES, END_OF_FILE, Kind, LEAVES, PageReader, VALUES
from fastkv._core.state.store.trie cimport CHUNK_BYTES, LINK_BYTES, NODE_BYTES, ROOT_BYTES, node_id_bytes

cdef enum:
    MAX_REPORTED = 64
    VALUE_LIMIT = 1 << 30           # larger than any record or free-page list
    LEASE_AT = 24                   # offset of the lease field in a record
    SUMMARY_BYTES = <int>RECORD_HEADER_BYTES + <int>HEAD_BYTES      # what `leased` and `usage` need of a record
    LEASED_HEADER = 10              # header of a key in `leased`: `u64 lease field | u16 key bytes`

cdef enum Problem:
    BEYOND_END
    UNREADABLE
    WRONG_NUMBER
    WRONG_KIND
    BAD_BOUNDS
    BAD_NODE
    BAD_ORDER
    OUT_OF_BOUNDS
    USED_TWICE
    BAD_VALUE
    WRONG_DEPTH
    BAD_TRIE_ENTRY
    BAD_LINKS
    WRONG_CHECKSUM

PROBLEM_MESSAGES = {
    BEYOND_END: "is beyond the end of the file",
    UNREADABLE: "cannot be read: error {}",
    WRONG_NUMBER: "has the wrong page number {} in its header",
    WRONG_KIND: "has the wrong page type (flags {:#x})",
    BAD_BOUNDS: "has invalid node bounds",
    BAD_NODE: "has an invalid or oversized node {}",
    BAD_ORDER: "has keys out of order at node {}",
    OUT_OF_BOUNDS: "has a key outside its parent's range at node {}",
    USED_TWICE: "is used twice",
    BAD_VALUE: "has an invalid value length {}",
    WRONG_DEPTH: "is the root of a tree with an invalid depth",
    BAD_TRIE_ENTRY: "has an invalid entry of the key trie",
    BAD_LINKS: "is the root of a key trie whose links do not match its nodes",
    WRONG_CHECKSUM: "does not match its checksum",
}


cdef struct Corruption:
    uint64_t page
    Problem problem
    uint64_t detail


cdef struct Key:
    const uint8_t* at
    size_t nbytes


cdef class PageWalk:
    """Verifies the pages of one file. Each walk marks the pages that it visits, and no page may be visited twice.

    `pages` is the number of pages in the file. Pass `window_bytes` if they are stored in traversal order. An unreadable
    page is reported as corruption, not raised as OSError.

    The checksum of each page that is read is stored in `recorded`, and must match `expected`, if these are given.
    """

    cdef PageReader reader
    cdef PageChecksums recorded, expected
    cdef size_t page_bytes
    cdef uint64_t pages
    cdef uint8_t* used
    cdef uint8_t* levels[LEVELS]
    cdef uint8_t* value
    cdef size_t value_capacity
    cdef Corruption[MAX_REPORTED] kept
    cdef readonly uint64_t corruption_count
    cdef readonly uint64_t used_count
    # State of the current walk.
    cdef int depth
    cdef Owner owner
    cdef bint numbers, content, trie, system, is_out_of_memory
    cdef object items
    cdef WriteBuffer leased
    cdef Usage usage
    cdef Key last
    cdef uint64_t branches, leaves, overflows, entries, digest
    cdef readonly uint64_t links        # the entries of a trie that are not records
    cdef uint64_t link_balance          # the digests of the IDs that links lead to, less those of the nodes seen
    cdef uint8_t[NODE_BYTES] node_id    # of the last entry

    def __cinit__(self):
        self.used = self.value = NULL
        self.value_capacity = 0
        self.pages = self.corruption_count = self.used_count = 0
        memset(self.levels, 0, sizeof(self.levels))

    def __init__(
        self, int fd, size_t page_bytes, uint64_t pages, *, size_t window_bytes=0, PageChecksums recorded=None,
        PageChecksums expected=None,
    ):
        invariant(self.used == NULL, "a verifier was initialised twice")
        for checksums in recorded, expected:
            invariant(checksums is None or checksums.pages >= pages, "a page has no checksum")
        self.recorded, self.expected = recorded, expected
        self.reader = PageReader(fd, page_bytes, window_bytes)
        self.page_bytes = page_bytes
        self.used = <uint8_t*>calloc(pages // 8 + 1, 1)
        if self.used == NULL:
            raise MemoryError(f"out of memory allocating a bitmap of {pages} pages")
        self.pages = pages

    def __dealloc__(self):
        cdef int level
        for level in range(LEVELS):
            free(self.levels[level])
        free(self.used)
        free(self.value)

    # -- Python interface ----------------------------------------------------------------------------------------------

    def walk(
        self, uint64_t root, int depth, *, bint numbers=False, bint content=False, bint trie=False, list items=None,
        WriteBuffer leased=None, Usage usage=None, bint system=False, Owner owner=OTHER_TREE,
    ):
        """Verify a tree of `depth` levels. Return (branch pages, leaf pages, overflow pages, entries, digest sum).

        With `numbers`, keys are native 64-bit integers. With `content`, every value is read and digested (see
        `digest.pxd`). `items` collects (key, node flags, value) for each entry. `leased` collects the keys that have a
        lease field, in the format that `each_leased` decodes. `usage` counts the records.

        With `trie`, the tree is verified as the `extended` tree, and those two omit the keys below a link. With
        `system`, the leases are digested instead of collected: there may be millions.

        Raises MemoryError, which says nothing about the file.
        """
        cdef Key none = Key(NULL, 0)
        cdef uint64_t known_corruptions = self.corruption_count
        self.depth, self.numbers, self.content, self.items, self.leased = depth, numbers, content, items, leased
        self.branches = self.leaves = self.overflows = self.entries = self.digest = 0
        self.trie, self.links, self.link_balance, self.usage = trie, 0, 0, usage
        self.system, self.owner = system, owner
        memset(self.node_id, 0, NODE_BYTES)
        if not 0 < depth <= LEVELS:
            self.report(root, WRONG_DEPTH, 0)
            return 0, 0, 0, 0, 0
        with nogil:
            self.visit(root, 0, none, none)
        if self.is_out_of_memory:
            raise MemoryError("out of memory reading a page or a value of the store")
        if self.link_balance and self.corruption_count == known_corruptions:
            self.report(root, BAD_LINKS, 0)
        self.items = self.leased = self.usage = None
        return self.branches, self.leaves, self.overflows, self.entries, self.digest

    def mark(self, uint64_t page):
        """Mark a page as used. Return False if it is already used or is outside the file."""
        return page < self.pages and self.mark_used(page, 1)

    def is_used(self, uint64_t page):
        """Return whether a walk or `mark` has marked the page as used."""
        return page < self.pages and bool(self.used[page >> 3] & (1 << (page & 7)))

    def corruptions(self):
        """Return (page, message) for the first 64 corruptions found, in traversal order."""
        cdef Corruption corruption
        cdef int i
        cdef list found = []
        for i in range(min(self.corruption_count, <uint64_t>MAX_REPORTED)):
            corruption = self.kept[i]
            found.append((corruption.page, PROBLEM_MESSAGES[corruption.problem].format(corruption.detail)))
        return found

    # -- pages ---------------------------------------------------------------------------------------------------------

    cdef int report(self, uint64_t page, Problem problem, uint64_t detail) noexcept nogil:
        self.is_out_of_memory |= problem == UNREADABLE and detail == ENOMEM
        if self.corruption_count < MAX_REPORTED:
            self.kept[self.corruption_count] = Corruption(page, problem, detail)
        self.corruption_count += 1
        return 0

    cdef bint mark_used(self, uint64_t page, uint64_t count) noexcept nogil:
        """Mark pages as used. If any is already used, mark none and return False."""
        cdef uint64_t i
        for i in range(page, page + count):
            if self.used[i >> 3] & (1 << (i & 7)):
                return False
        for i in range(page, page + count):
            self.used[i >> 3] |= 1 << (i & 7)
        self.used_count += count
        return True

    cdef bint read(self, Kind kind, uint64_t page, uint8_t* into, uint64_t count) noexcept nogil:
        """Read `count` pages. On failure, report it and return False."""
        cdef uint64_t i
        cdef int error = self.reader.read(kind, page, into, count * self.page_bytes)
        if error == END_OF_FILE:
            self.report(page, BEYOND_END, 0)
        elif error:
            self.report(page, UNREADABLE, error)
        if error:
            return False
        for i in range(count):
            if self.recorded is not None:
                self.recorded.record(page + i, into + i * self.page_bytes, self.owner)
            if self.expected is not None and not self.expected.matches(page + i, into + i * self.page_bytes):
                return self.report(page + i, WRONG_CHECKSUM, 0)
        return True

    cdef bint is_page(self, uint64_t page, const uint8_t* at, uint16_t kind) noexcept nogil:
        if load_u64(at) != page:
            self.report(page, WRONG_NUMBER, load_u64(at))
        elif page_kind(at) != kind:
            self.report(page, WRONG_KIND, page_kind(at))
        else:
            return True
        return False

    cdef int visit(self, uint64_t page, int level, Key low, Key high) noexcept nogil:
        """Verify a subtree whose keys must be in [low, high). A NULL key means unbounded."""
        cdef bint is_leaf = level + 1 == self.depth
        cdef uint8_t* at
        if page >= self.pages:
            return self.report(page, BEYOND_END, 0)
        if not self.mark_used(page, 1):
            return self.report(page, USED_TWICE, 0)
        if self.levels[level] == NULL:
            self.levels[level] = <uint8_t*>malloc(self.page_bytes)
            if self.levels[level] == NULL:
                return self.report(page, UNREADABLE, ENOMEM)
        at = self.levels[level]
        if not self.read(LEAVES if is_leaf else BRANCHES, page, at, 1):
            return 0
        if not self.is_page(page, at, LEAF if is_leaf else BRANCH):
            return 0
        if self.check_nodes(page, at, is_leaf, low, high):
            if is_leaf:
                self.leaves += 1
                self.visit_leaf(page, at)
            else:
                self.branches += 1
                self.descend(at, level, low, high)
        return 0

    cdef const uint8_t* node_of(self, const uint8_t* at, size_t i) noexcept nogil:
        return at + node_offset(at, i)

    cdef Key key_of(self, const uint8_t* node) noexcept nogil:
        return Key(node + NODE_HEADER, node_key_bytes(node))

    cdef int compare(self, Key a, Key b) noexcept nogil:
        cdef int order
        cdef uint64_t left, right
        if self.numbers:
            left, right = load_u64(a.at), load_u64(b.at)
            return (left > right) - (left < right)
        order = memcmp(a.at, b.at, min(a.nbytes, b.nbytes))
        return order if order else (a.nbytes > b.nbytes) - (a.nbytes < b.nbytes)

    cdef bint check_nodes(self, uint64_t page, const uint8_t* at, bint is_leaf, Key low, Key high) noexcept nogil:
        """Check that the nodes are inside the page, fill the declared space exactly, and are in key order."""
        cdef size_t lower = load_u16(at + 12)
        cdef size_t upper = load_u16(at + 14)
        cdef size_t offset, nbytes, i
        cdef size_t taken = 0
        cdef const uint8_t* node
        cdef Key key
        cdef Key before = low
        cdef bint bounded
        if upper == 0 and self.page_bytes == 1 << 16:
            upper = self.page_bytes
        if lower < PAGE_HEADER + 2 or lower & 1 or lower > upper or upper > self.page_bytes:
            self.report(page, BAD_BOUNDS, 0)
            return False
        for i in range(<size_t>node_count(at)):
            offset = node_offset(at, i)
            if offset < upper or offset & 1 or offset + NODE_HEADER > self.page_bytes:
                self.report(page, BAD_NODE, i)
                return False
            node = at + offset
            key = self.key_of(node)
            nbytes = NODE_HEADER + key.nbytes
            if is_leaf:
                nbytes += 8 if node_flags(node) & BIG else <size_t>node_value_bytes(node)
            taken += (nbytes + 1) & ~<size_t>1
            if offset + nbytes > self.page_bytes or (self.numbers and key.nbytes != 8 and (is_leaf or i)):
                self.report(page, BAD_NODE, i)
                return False
            if i == 0 and not is_leaf:
                continue                    # the first key of a branch page is ignored
            # The first key may equal the lower bound. Every other key must be greater than its predecessor.
            bounded = before.at != NULL
            if bounded and (self.compare(key, before) < (0 if i == 0 or (i == 1 and not is_leaf) else 1)):
                self.report(page, OUT_OF_BOUNDS if before.at == low.at else BAD_ORDER, i)
                return False
            if high.at != NULL and self.compare(key, high) >= 0:
                self.report(page, OUT_OF_BOUNDS, i)
                return False
            before = key
        if taken != self.page_bytes - upper:
            self.report(page, BAD_BOUNDS, 0)
            return False
        return True

    cdef int descend(self, const uint8_t* at, int level, Key low, Key high) noexcept nogil:
        cdef size_t i
        cdef size_t count = node_count(at)
        cdef const uint8_t* node
        cdef uint64_t child
        for i in range(count):
            node = self.node_of(at, i)
            child = child_of(node)
            self.visit(
                child, level + 1,
                self.key_of(node) if i else low,
                self.key_of(self.node_of(at, i + 1)) if i + 1 < count else high)
        return 0

    # -- entries -----------------------------------------------------------------------------------------------------

    cdef int visit_leaf(self, uint64_t page, const uint8_t* at) noexcept nogil:
        cdef size_t i
        for i in range(<size_t>node_count(at)):
            self.visit_entry(page, self.node_of(at, i))
        return 0

    cdef int visit_entry(self, uint64_t page, const uint8_t* node) noexcept nogil:
        cdef Key key = self.key_of(node)
        cdef size_t nbytes = node_value_bytes(node)
        cdef const uint8_t* value = key.at + key.nbytes
        cdef size_t wanted_bytes = nbytes, prefix_bytes
        cdef uint64_t seed = OF_KEY
        cdef bint is_whole_key = True
        self.entries += 1
        if self.trie:
            if not self.visit_trie_entry(page, node):
                return 0
            seed, is_whole_key = prefix_digest(key.at), not key.at[0]
            key = Key(key.at + node_id_bytes(key.at), key.nbytes - node_id_bytes(key.at))
        if node_flags(node) & BIG:
            if not self.content and self.items is None:
                wanted_bytes = 0 if self.leased is None and self.usage is None else min(nbytes, <size_t>SUMMARY_BYTES)
            if not self.visit_overflow(load_u64(value), nbytes, wanted_bytes):
                return 0
            value = self.value + PAGE_HEADER
        if self.content:
            self.digest += digest_bytes(value, nbytes, digest_bytes(key.at, key.nbytes, seed))
        if self.leased is not None and is_whole_key and nbytes >= LEASE_AT + 8 and load_u64(value + LEASE_AT):
            with gil:
                self.leased.put_u64(load_u64(value + LEASE_AT))
                self.leased.put_u16(<uint16_t>key.nbytes)
                self.leased.put(key.at, key.nbytes)
        if self.usage is not None and is_whole_key:
            prefix_bytes = 2 if self.trie and is_escaped(key.at, key.nbytes) else 0
            self.is_out_of_memory |= not self.usage.count_record(
                db_of(key.at, key.nbytes) if self.trie else 0, key.at + prefix_bytes, key.nbytes - prefix_bytes,
                value, nbytes, 1)
        if self.system and is_lease(key, nbytes):
            self.digest += digest_lease(key, value, nbytes)
        elif self.items is not None:
            with gil:
                self.items.append((
                    PyBytes_FromStringAndSize(<const char*>key.at, key.nbytes),
                    node_flags(node),
                    PyBytes_FromStringAndSize(<const char*>value, nbytes)))
        return 0

    cdef bint visit_trie_entry(self, uint64_t page, const uint8_t* node) noexcept nogil:
        """Verify the key of an entry of the trie, and all of a link. Return whether the entry is a valid record."""
        cdef Key key = self.key_of(node)
        cdef const uint8_t* child = key.at + key.nbytes
        cdef size_t id_bytes = node_id_bytes(key.at) if key.nbytes else ROOT_BYTES
        if not id_bytes < key.nbytes <= id_bytes + LINK_BYTES:
            return self.report(page, BAD_TRIE_ENTRY, 0)
        if id_bytes == NODE_BYTES and memcmp(self.node_id, key.at, NODE_BYTES):
            memcpy(self.node_id, key.at, NODE_BYTES)
            self.link_balance -= digest_bytes(key.at, NODE_BYTES, OF_EXTENDED_KEY)
        if key.nbytes < id_bytes + LINK_BYTES:
            return True
        if key.at[key.nbytes - 1] or node_flags(node) or node_value_bytes(node) != NODE_BYTES:
            return self.report(page, BAD_TRIE_ENTRY, 0)
        # A child has a higher number than its parent, so there is no cycle.
        if memcmp(child, key.at, min(id_bytes, <size_t>8)) <= 0 or (
                load_u64(child + 8) != digest_bytes(key.at + id_bytes, CHUNK_BYTES, prefix_digest(key.at))):
            return self.report(page, BAD_TRIE_ENTRY, 0)
        self.links += 1
        self.link_balance += digest_bytes(child, NODE_BYTES, OF_EXTENDED_KEY)
        return False

    cdef bint visit_overflow(self, uint64_t page, size_t nbytes, size_t wanted_bytes) noexcept nogil:
        """Verify a value's overflow pages. Read its first `wanted_bytes` into `self.value`, after the page header."""
        cdef uint64_t count, wanted = overflow_pages(wanted_bytes, self.page_bytes)
        if page >= self.pages:
            return self.report(page, BEYOND_END, 0)
        if not self.reserve(page, 1) or not self.read(VALUES, page, self.value, 1):
            return False
        if not self.is_page(page, self.value, OVERFLOW):
            return False
        count = load_u32(self.value + 12)
        if nbytes > VALUE_LIMIT or count < overflow_pages(nbytes, self.page_bytes):
            return self.report(page, BAD_VALUE, nbytes)
        if count > self.pages - page:
            return self.report(page, BEYOND_END, 0)
        if not self.mark_used(page, count):
            return self.report(page, USED_TWICE, 0)
        self.overflows += count
        return self.reserve(page, wanted) and self.read(VALUES, page + 1, self.value + self.page_bytes, wanted - 1)

    cdef bint reserve(self, uint64_t page, uint64_t count) noexcept nogil:
        """Make room for `count` pages in `self.value`. On failure, report it and return False."""
        cdef uint8_t* grown
        if count * self.page_bytes > self.value_capacity:
            grown = <uint8_t*>realloc(self.value, count * self.page_bytes)
            if grown == NULL:
                return self.report(page, UNREADABLE, ENOMEM)
            self.value, self.value_capacity = grown, count * self.page_bytes
        return True


cdef inline bint is_lease(Key key, size_t nbytes) noexcept nogil:
    """Return whether a system record is a valid lease. `leases.pyx` describes it."""
    return key.nbytes == 9 and key.at[0] == ord("L") and (nbytes == 16 or nbytes == 24)


cdef inline uint64_t digest_lease(Key key, const uint8_t* record, size_t nbytes) noexcept nogil:
    cdef uint64_t owner = load_u64(record + 16) if nbytes > 16 else 0
    return digest_numbers(load_big_endian(key.at + 1), load_u64(record), load_u64(record + 8), owner, OF_LEASE)


cdef inline uint64_t prefix_digest(const uint8_t* node_id) noexcept nogil:
    """Return the digest of the chunks that lead to a trie node."""
    return load_u64(node_id + 8) if node_id[0] else <uint64_t>OF_EXTENDED_KEY


def child_digest(bytes node_id not None, bytes chunk not None):
    """Return the digest for the ID of the trie node that `chunk` leads to from `node_id`."""
    if not node_id or len(node_id) != node_id_bytes(<const uint8_t*><char*>node_id):
        raise ValueError(f"invalid ID of a trie node: {node_id!r}")
    return digest_bytes(<const uint8_t*><char*>chunk, len(chunk), prefix_digest(<const uint8_t*><char*>node_id))


def each_leased(bytes packed not None):
    """Yield (key, lease field) from the `leased` buffer of a walk."""
    cdef const uint8_t* at = <const uint8_t*>PyBytes_AS_STRING(packed)
    cdef const uint8_t* end = at + PyBytes_GET_SIZE(packed)
    while at < end:
        yield PyBytes_FromStringAndSize(<const char*>at + LEASED_HEADER, load_u16(at + 8)), load_u64(at)
        at += LEASED_HEADER + load_u16(at + 8)
