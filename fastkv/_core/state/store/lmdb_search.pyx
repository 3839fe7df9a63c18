"""B+tree search in an LMDB 0.9 file, directly on the memory map of the `lmdb` package.

That package creates a Python object for every key and record, and blocks the thread when a page is not in memory. This
module finds records in place, and lets the event loop check first whether a read would block. If so, another thread
loads the pages into the page cache (`fetch`). A short key is in the `data` tree, and any other key in the trie of the
`extended` tree (see `storage/lmdb/extended.py`).

A result is verified with the page checksums. A leaf that is intact and in use proves that it has a key, or has none
between two of its own, whichever pages led to it. Only other results need intact branches too. So a search reads
unverified pages, and checks their bounds. The caller must hold a read transaction open, so that LMDB does not overwrite
any reachable page.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.math cimport pow
from libc.stdint cimport uint8_t, uint32_t, uint64_t, uintptr_t
from libc.stdlib cimport free, malloc, realloc
from libc.string cimport memcmp, memcpy, memset
from posix.mman cimport MADV_WILLNEED, madvise
from posix.time cimport clock_gettime, timespec

import mmap

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport MAX_KEY_BYTES
from fastkv._core.cursor cimport load_u64, store_u32
from fastkv._core.internal_key cimport ESCAPE, Key, key_bytes, to_short
from fastkv._core.state.memory.prefetch cimport prefetch as prefetch_line
from fastkv._core.state.store.page_checksums cimport DATA_TREE, EXTENDED_TREE, NO_TREE, Owner, PageChecksums
from fastkv._core.state.store.page_format cimport (
    BIG, BRANCH, LEAF, LEVELS, NODE_HEADER, NO_PAGE, PAGE_HEADER, child_of, node_count, node_flags, node_key_bytes,
    node_offset, node_value, node_value_bytes, order_of, overflow_pages, page_kind,
)
from fastkv._core.state.store.store_lookup cimport FOUND, NO_RECORD, ON_DISK, StoreLookup, VERIFIED_BYTES
from fastkv._core.state.store.trie cimport (
    CHUNK_BYTES, ENTRY_KEY_BYTES, LINK_BYTES, NODE_BYTES, ROOT_BYTES, node_id_bytes,
)

from fastkv._core.internal_key import db0_range, internal_key
from fastkv._core.state.store.store_lookup import WouldBlock

cdef extern from "<sys/mman.h>" nogil:
    int mincore(void* at, size_t nbytes, unsigned char* pages)

cdef extern from "<time.h>" nogil:
    int CLOCK_MONOTONIC_COARSE

cdef extern from *:
    """
    #define fastkv_read_byte(at) ((void)*(const volatile unsigned char *)(at))
    """
    void read_byte "fastkv_read_byte"(const uint8_t* at) noexcept nogil

cdef enum:
    CORRUPT = -1                      # a search result in addition to those of `Search`
    LONG_KEY = 3                    # another one: the walk for a chunk has reached a link of the trie
    READ_BEYOND = 2                 # records that a scan reads past its span to detect more results
    MINCORE_PAGES = 512                   # kernel pages per `mincore` call
    PARALLEL_READS = 256            # the keys whose pages are requested from the disk together
    MAX_READ_ROUNDS = 8             # each reads one level of the tree
    SHORT_SPAN_PAGES = 8            # of the tree; only a longer span gains from the pages that a fault reads around
    RESIDENCY_TTL_S = 8                   # how long a resident page is assumed to stay resident
    RESIDENCY_TTL_PAGES = 1024      # nor once this many pages have been read from the disk, which evict others
    ASSUMED_FANOUT = 50             # of a page that a sample does not read
    EPOCHS = 255
    BLOCK_PAGES = 128               # of a store that fits in memory: one `mincore` call covers this many
    WARMED_BLOCKS = 32              # a step of warming ends after this many,
    WARMED_PAGES = 256              # or once it has requested this many pages from the disk

# A store keeps the page size of the machine that created it, so its pages may be larger or smaller than the kernel's.
cdef size_t KERNEL_PAGE_BYTES = mmap.PAGESIZE


cdef struct Tree:
    uint64_t root
    int depth
    Owner owner


cdef struct PageRun:
    uint64_t first
    uint64_t count


cdef enum Purpose:
    READ                            # find a record, and verify the result
    READ_RESIDENT                   # the same, but return ON_DISK instead of reading from disk
    LOAD                            # read each page on the path in full: a search may skip some of its kernel pages
    FIND_MISSING                    # return ON_DISK at the first pages that are not in memory
    VERIFY_PATH                     # verify each page on the path


# One search for a key.
cdef struct Probe:
    Purpose purpose
    Key record                      # the result, if it is FOUND
    PageRun missing                 # the result of FIND_MISSING
    int steps                       # for FIND_MISSING: the pages and values that the search has reached
    int loaded_steps                # how many of them an earlier search has loaded
    uint64_t[LEVELS] path           # the pages that the last search has visited
    uint64_t last_leaf              # for VERIFY_PATH: where the last search in the `data` tree has ended, or 0
    Py_ssize_t leaves               # those that VERIFY_PATH has verified


# A key whose search continues once some pages have been read.
cdef struct Wait:
    Py_ssize_t key
    int steps
    PageRun pages


# The state of a traversal of a Span's pages.
cdef struct Walk:
    const uint8_t* start
    Py_ssize_t start_len
    const uint8_t* end
    Py_ssize_t end_len
    bint reverse
    Py_ssize_t left                 # records remaining
    Py_ssize_t left_bytes
    Py_ssize_t max_record_bytes
    Key* found                      # unless NULL, where to note the next key and its record
    uint8_t now                     # `current_epoch()`, or 0 for a blocking traversal
    bint prefetches                 # whether to only start reading overflow pages
    bint verifies                   # whether the result is used, and not only the pages' residency
    int visited_pages               # counted only by a fetch, which has neither `now` nor `verifies`
    int node_depth                  # the number of links followed to this node of the trie; -1 in the `data` tree
    Key trie_start                  # the span's bounds without the node's prefix; empty if unbounded
    Key trie_end


@cython.final
cdef class LmdbSearch(StoreLookup):
    """Looks up records by internal key as of one transaction. It finds nothing until `set_tree` is called."""

    cdef const uint8_t* map
    cdef PageChecksums checksums
    cdef size_t page_bytes
    cdef uint64_t pages
    cdef Tree data
    cdef Tree extended
    cdef uint8_t* seen              # per page: the epoch in which it was last resident
    cdef uint64_t seen_pages
    cdef uint8_t epoch              # from 1 to EPOCHS
    cdef uint64_t age               # the time and the reads at its start, each in units of its TTL
    cdef uint64_t requested_pages   # from the disk; threads may lose an update
    cdef uint64_t corrupt_page
    cdef public bint fits_in_memory
    cdef uint64_t next_warmed_page

    def __cinit__(self):
        self.map = self.seen = NULL
        self.page_bytes = 0
        self.pages = self.seen_pages = 0
        self.data.root = self.extended.root = NO_PAGE
        self.epoch = 1

    def __dealloc__(self):
        free(self.seen)

    def set_tree(self, uintptr_t address, PageChecksums checksums not None, uint64_t root, int depth):
        """Switch to the `data` tree of `depth` levels at page `root`.

        The file must stay mapped at `address` until `close`.
        """
        cdef uint8_t* seen
        cdef uint64_t pages = checksums.pages
        if pages > self.seen_pages:
            seen = <uint8_t*>realloc(self.seen, 2 * pages)
            if seen == NULL:
                raise MemoryError(f"out of memory allocating {pages} pages")
            memset(seen + self.seen_pages, 0, 2 * pages - self.seen_pages)
            self.seen, self.seen_pages = seen, 2 * pages
        self.map, self.page_bytes, self.pages = <uint8_t*>address, checksums.page_bytes, pages
        self.checksums = checksums
        self.data, self.extended.root = Tree(root, depth, DATA_TREE), NO_PAGE

    def set_extended_tree(self, uint64_t root, int depth):
        """Add the `extended` tree of the same transaction."""
        self.extended = Tree(root, depth, EXTENDED_TREE)

    def close(self):
        """Stop using the map. Later lookups find nothing."""
        self.data.root = self.extended.root = NO_PAGE
        self.pages = 0

    def fetch(self, list wanted not None):
        """Read the branch, leaf and overflow pages of these keys and spans. This blocks, so call it from a thread.

        The tree may change concurrently, so corruption is ignored here and left for lookups to report.
        """
        self.visit_keys([each for each in wanted if isinstance(each, bytes)], LOAD)
        for span in {each for each in wanted if not isinstance(each, bytes)}:
            if 0 < span.max_record_bytes < self.page_bytes:
                # A page fault also reads the pages around it, so the values would evict the headers that are wanted.
                self.walk(span, 0, prefetches=True)
            self.walk(span, 0)

    def warm(self):
        """Request the next few used pages that are not in memory, and map those before them (docs/adr/0191).

        Call this from the thread of `fetch`. It does not wait for the disk.
        """
        cdef uint8_t[BLOCK_PAGES] is_used
        cdef uint64_t first, count, i
        cdef Py_ssize_t left = WARMED_PAGES
        cdef int _
        for _ in range(WARMED_BLOCKS):
            first = self.next_warmed_page if self.next_warmed_page < min(self.pages, self.checksums.pages) else 0
            count = min(<uint64_t>BLOCK_PAGES, min(self.pages, self.checksums.pages) - first)
            for i in range(count):      # with the GIL, because a checkpoint may move the checksums
                is_used[i] = self.checksums.owner(first + i) != NO_TREE
            with nogil:
                left -= self.warm_block(first, count, is_used)
            self.next_warmed_page = first + count
            if left <= 0 or count < BLOCK_PAGES:
                break

    cdef Py_ssize_t warm_block(self, uint64_t first, uint64_t count, const uint8_t* is_used) noexcept nogil:
        """Return the number of pages that were requested."""
        cdef uint8_t[BLOCK_PAGES] resident
        cdef uint64_t i, run = 0, requested = 0
        if not self.check_block(first, count, resident):
            return 0
        for i in range(count + 1):
            if i < count and is_used[i] and not resident[i] & 1:
                run += 1
                continue
            if run:
                madvise(<void*>(self.map + (first + i - run) * self.page_bytes), run * self.page_bytes, MADV_WILLNEED)
                requested, run = requested + run, 0
            if i < count and is_used[i]:
                read_byte(self.map + (first + i) * self.page_bytes)
        return requested

    cdef inline bint check_block(self, uint64_t first, uint64_t count, uint8_t* resident) noexcept nogil:
        """Set the lowest bit for each page that is in memory. Return False if that takes more than one call."""
        return self.page_bytes == KERNEL_PAGE_BYTES and not mincore(
            <void*>(self.map + first * self.page_bytes), count * self.page_bytes, resident)

    def fetch_paths(self, list keys not None):
        """Like `fetch`, but read only what LMDB needs to replace these keys: the first page of a large value."""
        self.visit_keys(keys, FIND_MISSING)

    def verify_paths(self, list keys not None):
        """Verify the pages that lead to these keys, and count the leaves. Only the store's writer may call this."""
        return self.visit_keys(keys, VERIFY_PATH)

    cdef int visit_keys(self, list keys, Purpose purpose) except -1:
        cdef Py_ssize_t i, count = len(keys)
        cdef const uint8_t** at = <const uint8_t**>malloc(count * sizeof(uint8_t*) + 1)
        cdef Py_ssize_t* lengths = <Py_ssize_t*>malloc(count * sizeof(Py_ssize_t) + 1)
        cdef bytes key
        cdef Probe probe
        probe.purpose, probe.leaves, probe.last_leaf = purpose, 0, 0
        memset(probe.path, 0, sizeof(probe.path))
        try:
            if at == NULL or lengths == NULL:
                raise MemoryError(f"out of memory allocating {count} keys")
            for i in range(count):
                key = keys[i]
                at[i], lengths[i] = <const uint8_t*>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key)
            with nogil:
                for i in range(count):
                    if purpose == VERIFY_PATH:
                        if self.locate(at[i], lengths[i], &probe) == CORRUPT:
                            with gil:
                                self.checksums.fail(self.corrupt_page)
                        continue
                    if not i % PARALLEL_READS:
                        self.read_paths(
                            at + i, lengths + i, min(count - i, <Py_ssize_t>PARALLEL_READS), purpose == LOAD)
                    if purpose == LOAD:
                        self.touch(at[i], lengths[i], &probe)
        finally:
            free(at)
            free(lengths)
        return probe.leaves

    cdef void read_paths(
        self, const uint8_t** keys, const Py_ssize_t* lengths, Py_ssize_t count, bint with_values
    ) noexcept nogil:
        """Read the missing pages of these keys in parallel. A page fault would read one at a time, and all around it.
        """
        cdef Wait[PARALLEL_READS] waits
        cdef Probe probe
        cdef Py_ssize_t i, waiting
        cdef Wait wait
        cdef int _
        probe.purpose = FIND_MISSING
        memset(probe.path, 0, sizeof(probe.path))
        for i in range(count):
            waits[i].key, waits[i].steps = i, 0
        for _ in range(MAX_READ_ROUNDS):
            waiting = 0
            for i in range(count):
                wait = waits[i]
                probe.steps, probe.loaded_steps = 0, wait.steps
                if self.locate(keys[wait.key], lengths[wait.key], &probe) == ON_DISK and (
                        with_values or probe.missing.count == 1 or self.lacks_first_page(&probe.missing)):
                    self.prefetch(probe.missing.first, probe.missing.count)
                    waits[waiting] = Wait(wait.key, probe.steps, probe.missing)
                    waiting += 1
            count = waiting
            for i in range(count):
                self.check_pages(waits[i].pages.first, waits[i].pages.count, 0)

    cdef bint lacks_first_page(self, PageRun* run) noexcept nogil:
        """Shorten a run to its first page, and return whether that is not in memory."""
        run.count = 1
        return not is_resident(self.map + run.first * self.page_bytes, self.page_bytes)

    cdef bint note_missing(self, uint64_t page, uint64_t count, Probe* probe, bint is_known=False) noexcept nogil:
        """Return whether any page of a search's next step is not in memory. Only the event loop may use `seen`."""
        probe.missing = PageRun(page, count)
        probe.steps += 1
        if is_known or probe.steps <= probe.loaded_steps:
            return False
        return not is_resident(self.map + page * self.page_bytes, count * self.page_bytes)

    cdef void touch(self, const uint8_t* key, Py_ssize_t key_len, Probe* probe) noexcept nogil:
        """Load every page of a record into memory."""
        cdef PageRun run
        if self.locate(key, key_len, probe) == FOUND and probe.record.nbytes:
            run = self.pages_of(probe.record.at, probe.record.nbytes)
            self.check_pages(run.first, run.count, 0)

    cdef inline PageRun pages_of(self, const uint8_t* at, Py_ssize_t nbytes) noexcept nogil:
        cdef uint64_t first = <size_t>(at - self.map) // self.page_bytes
        return PageRun(first, <size_t>(at + nbytes - 1 - self.map) // self.page_bytes + 1 - first)

    # -- spans -------------------------------------------------------------------------------------------------------

    def is_warm(self, span):
        """Return whether a `Span` can be read without disk I/O."""
        return self.walk(span, self.current_epoch()) != ON_DISK

    def read_short_keys(self, span, bint blocking):
        """Return the start of an ascending `Span` as a chunk (see range_view.pyx), and whether that completes it.

        Returns None if it may have long keys, or keys in both trees. Unless `blocking`, cold pages raise WouldBlock.
        """
        cdef bytes start, end
        cdef Walk walk
        cdef Key* found
        cdef int result
        bounds = db0_range(span.start, span.end)
        if not self.pages or bounds is None and max(len(span.start), len(span.end)) > CHUNK_BYTES:
            return None
        start, end = bounds or (span.start, span.end)
        walk.start, walk.start_len = <const uint8_t*>PyBytes_AS_STRING(start), len(start)
        walk.end, walk.end_len = <const uint8_t*>PyBytes_AS_STRING(end), len(end)
        walk.reverse, walk.prefetches, walk.node_depth = False, False, -1
        walk.now = 0 if blocking else self.current_epoch()
        walk.left, walk.left_bytes, walk.max_record_bytes = max(1, span.limit), span.limit_bytes, span.max_record_bytes
        walk.verifies = True
        walk.found = found = <Key*>malloc(2 * walk.left * sizeof(Key))
        if found == NULL:
            raise MemoryError(f"out of memory allocating {walk.left} keys")
        try:
            if (self.extended.root if bounds is None else self.data.root) == NO_PAGE:
                result = NO_RECORD
            elif bounds is None:
                result = self.visit_trie_node(&walk, Key(<const uint8_t*>b"\0", ROOT_BYTES), borrow(start), borrow(end))
            else:
                result = self.visit(&walk, self.data.root, self.data.depth)
            if result == ON_DISK:
                raise WouldBlock(span)
            if result == CORRUPT:
                self.checksums.fail(self.corrupt_page)
            if bounds is None:
                return None if result == LONG_KEY else (pack_short_keys(found, walk.found, True), walk.left > 0)
            end = span.end if walk.left > 0 else internal_key(0, key_bytes((walk.found - 2)[0])) + b"\0"
            if self.may_have_extended_keys(span.start, end):
                return None
            return pack_short_keys(found, walk.found, False), walk.left > 0
        finally:
            free(found)

    cdef bint may_have_extended_keys(self, bytes start, bytes end) except -1:
        cdef Walk walk
        cdef int result
        if self.extended.root == NO_PAGE:
            return False
        walk.reverse, walk.prefetches, walk.now, walk.node_depth = False, False, self.current_epoch(), -1
        walk.left, walk.left_bytes, walk.max_record_bytes, walk.found, walk.verifies = 1, 1, 0, NULL, True
        walk.visited_pages = 0
        result = self.visit_trie_node(&walk, Key(<const uint8_t*>b"\0", ROOT_BYTES), borrow(start), borrow(end))
        return result == ON_DISK or result == CORRUPT or walk.left <= 0

    cdef int walk(self, span, uint8_t now, bint prefetches=False) except -2:
        """Traverse a span in both trees, and return a result like `visit`."""
        cdef Walk walk
        cdef Key root = Key(<const uint8_t*>b"\0", ROOT_BYTES), start, end
        cdef int found
        walk.reverse, walk.now, walk.node_depth = span.reverse, now, -1
        walk.left, walk.left_bytes = span.limit + READ_BEYOND, span.limit_bytes
        walk.max_record_bytes, walk.found, walk.prefetches = span.max_record_bytes, NULL, prefetches
        walk.verifies, walk.visited_pages = False, 0
        bounds = db0_range(span.start, span.end)
        if bounds is not None and self.walk_data(walk, bounds[0], bounds[1]) == ON_DISK:
            return ON_DISK
        if self.extended.root == NO_PAGE:
            return FOUND
        start, end = borrow(span.start), borrow(span.end)
        if now:
            return self.visit_trie_node(&walk, root, start, end)
        with nogil:
            found = self.visit_trie_node(&walk, root, start, end)
        return found

    cdef int walk_data(self, Walk walk, bytes start, bytes end) except -2:
        walk.start, walk.start_len = <const uint8_t*>PyBytes_AS_STRING(start), len(start)
        walk.end, walk.end_len = <const uint8_t*>PyBytes_AS_STRING(end), len(end)
        if walk.now:    # on the event loop, keep the GIL: reacquiring it could block
            return self.visit(&walk, self.data.root, self.data.depth)
        with nogil:
            return self.visit(&walk, self.data.root, self.data.depth)

    cdef int visit_trie_node(self, Walk* outer, Key node_id, Key start, Key end) noexcept nogil:
        """Traverse the entries of a trie node that `extended.entry_bounds` selects, and the nodes below them."""
        cdef uint8_t[ENTRY_KEY_BYTES] low
        cdef uint8_t[ENTRY_KEY_BYTES] high
        cdef Walk walk = outer[0]
        cdef int found
        walk.node_depth += 1
        if (walk.node_depth - 1) * CHUNK_BYTES > MAX_KEY_BYTES:     # more links than the longest key has
            return CORRUPT
        walk.trie_start, walk.trie_end = start, end
        walk.start, walk.start_len = low, join(low, node_id, start.at, min(start.nbytes, <Py_ssize_t>CHUNK_BYTES))
        walk.end, walk.end_len = high, join(high, node_id, end.at, min(end.nbytes, <Py_ssize_t>CHUNK_BYTES))
        if not end.nbytes:
            memset(high + node_id.nbytes, 0xFF, LINK_BYTES)
            walk.end_len += LINK_BYTES
        elif end.nbytes > CHUNK_BYTES:
            high[walk.end_len] = 1
            walk.end_len += 1
        found = self.visit(&walk, self.extended.root, self.extended.depth)
        outer.left, outer.left_bytes, outer.visited_pages = walk.left, walk.left_bytes, walk.visited_pages
        outer.found = walk.found
        return found

    cdef int follow_link(self, Walk* walk, const uint8_t* chunk, const uint8_t* child_id) noexcept nogil:
        walk.left_bytes -= CHUNK_BYTES
        cdef int found = self.visit_trie_node(
            walk, Key(child_id, NODE_BYTES), after_chunk(walk.trie_start, chunk), after_chunk(walk.trie_end, chunk))
        if found == ON_DISK or found == CORRUPT:
            return found
        return FOUND if walk.left > 0 else NO_RECORD

    cdef int visit(self, Walk* walk, uint64_t page, int levels) noexcept nogil:
        """Traverse a subtree. Return FOUND if the span continues, NO_RECORD at its end, ON_DISK or CORRUPT."""
        cdef bint is_branch = levels > 1, equal = False
        cdef const uint8_t* at
        cdef const uint8_t* node
        cdef const uint8_t* first = NULL
        cdef Py_ssize_t i, count
        if not walk.now and not walk.verifies:
            walk.visited_pages += 1
            if walk.visited_pages <= SHORT_SPAN_PAGES:
                self.prefetch(page, 1)
            else:
                self.requested_pages += 1
        cdef int found = self.check_pages(page, 1, walk.now)
        if found != FOUND:
            return found
        at = self.map + page * self.page_bytes
        if walk.verifies and not self.checksums.matches(page, at):
            return self.report_corrupt(page)
        count = node_count(at)
        if page_kind(at) != (BRANCH if is_branch else LEAF) or PAGE_HEADER + 2 * count > <Py_ssize_t>self.page_bytes:
            return CORRUPT
        if not walk.reverse:
            first = self.search_page(at, walk.start, walk.start_len, is_branch, &equal)
        elif walk.end_len:
            first = self.search_page(at, walk.end, walk.end_len, is_branch, &equal)
        for i in range(count):
            node = self.node_at(at, count - 1 - i if walk.reverse else i)
            if node == NULL:
                return CORRUPT
            if first == NULL or node == first:
                first = NULL
                found = self.visit(walk, child_of(node), levels - 1) if is_branch else self.visit_record(walk, at, node)
                if found != FOUND:
                    return found
        return FOUND

    cdef int visit_record(self, Walk* walk, const uint8_t* leaf, const uint8_t* node) noexcept nogil:
        """Count one record and return a result like `visit`. The first record past the range is also read."""
        cdef Py_ssize_t nbytes = node_value_bytes(node)
        cdef const uint8_t* value = node_value(node)
        cdef bint below = order_of(node, walk.start, walk.start_len) < 0
        cdef bint above = walk.end_len and order_of(node, walk.end, walk.end_len) >= 0
        cdef const uint8_t* key = node + NODE_HEADER
        cdef uint64_t page, count
        cdef int found
        if above if walk.reverse else below:
            return FOUND
        if walk.node_depth >= 0 and not below and not above and node_key_bytes(node) == node_id_bytes(key) + LINK_BYTES:
            if nbytes != NODE_BYTES or value + NODE_BYTES > leaf + self.page_bytes:
                return CORRUPT
            return LONG_KEY if walk.found != NULL else self.follow_link(walk, key + node_id_bytes(key), value)
        nbytes = min(nbytes, walk.max_record_bytes)
        if nbytes and node_flags(node) & BIG:
            if value + 8 > leaf + self.page_bytes:
                return CORRUPT
            page, count = load_u64(value), overflow_pages(nbytes, self.page_bytes)
            found = self.prefetch(page, count) if walk.prefetches else self.check_pages(page, count, walk.now)
            if found != FOUND:
                return found
            if walk.verifies and not (below or above or self.are_intact(page, count)):
                return CORRUPT
            value = self.map + page * self.page_bytes + PAGE_HEADER
        elif value + nbytes > leaf + self.page_bytes:
            return CORRUPT
        if below or above:
            return NO_RECORD
        if walk.found != NULL:
            walk.found[0], walk.found[1] = Key(key, node_key_bytes(node)), Key(value, nbytes)
            walk.found += 2
        walk.left -= 1
        walk.left_bytes -= nbytes
        if walk.left_bytes <= 0:
            walk.left = min(walk.left, <Py_ssize_t>READ_BEYOND)
        return NO_RECORD if walk.left <= 0 else FOUND

    cdef int prefetch(self, uint64_t page, uint64_t count) noexcept nogil:
        """Start reading exactly these pages. Return FOUND or CORRUPT."""
        cdef size_t offset = page * self.page_bytes, before = offset % KERNEL_PAGE_BYTES
        if page >= self.pages or count > self.pages - page:
            return CORRUPT
        self.requested_pages += count
        madvise(<void*>(self.map + offset - before), before + count * self.page_bytes, MADV_WILLNEED)
        return FOUND

    cdef int check_pages(self, uint64_t page, uint64_t count, uint8_t now) noexcept nogil:
        """Return FOUND if the pages are resident, or else ON_DISK or CORRUPT. If `now` is 0, read them instead."""
        cdef size_t offset = page * self.page_bytes
        if page >= self.pages or count > self.pages - page:
            return CORRUPT
        if now:
            return FOUND if self.pages_resident(page, count, now) else ON_DISK
        while offset < (page + count) * self.page_bytes:
            read_byte(self.map + offset)
            offset += min(self.page_bytes, KERNEL_PAGE_BYTES)
        return FOUND

    # -- samples -----------------------------------------------------------------------------------------------------

    def sample(self, bytes start not None, bytes end not None, uint64_t random):
        """Return the result of `Memtable.sample` for each tree, and whether the descent ended at a page on disk.

        It is a guess: nothing is verified or read from disk. A key of more than CHUNK_BYTES may be only the start of
        several.
        """
        cdef list samples = []
        bounds = db0_range(start, end)
        if bounds is not None and (found := self.sample_tree(self.data, bounds[0], bounds[1], random)):
            samples.append((found[0], internal_key(0, found[1]), found[2]))
        if found := self.sample_tree(self.extended, b"\0" + start, b"\0" + end, random):
            samples.append((found[0], found[1][<int>ROOT_BYTES:], found[2]))
        return samples

    cdef tuple sample_tree(self, Tree tree, bytes start, bytes end, uint64_t random):
        cdef uint64_t page = tree.root
        cdef const uint8_t* at
        cdef const uint8_t* node
        cdef Key key = borrow(start)
        cdef double estimate = 1
        cdef Py_ssize_t first, count, chosen
        cdef int below
        if page == NO_PAGE:
            return None
        for below in range(tree.depth - 1, -1, -1):
            if self.check_pages(page, 1, self.current_epoch()) != FOUND:
                return estimate * pow(ASSUMED_FANOUT, below + 1), key_bytes(key), True
            at = self.map + page * self.page_bytes
            if PAGE_HEADER + 2 * node_count(at) > <Py_ssize_t>self.page_bytes:
                return None
            first = self.position_of(at, start, below > 0) if start else 0
            count = (self.position_of(at, end, below > 0) + 1 if end else node_count(at)) - first
            if first < 0 or count < 1 or (node := self.node_at(at, first + (chosen := random % count))) == NULL:
                return None
            start, end = start if chosen == 0 else b"", end if chosen == count - 1 else b""
            if node_key_bytes(node):        # the first one of a branch is empty
                key = Key(node + NODE_HEADER, node_key_bytes(node))
            page, estimate, random = child_of(node), estimate * count, random // count
        return estimate, key_bytes(key), False

    cdef Py_ssize_t position_of(self, const uint8_t* at, bytes key, bint is_branch) noexcept:
        """Return the position of the result of `search_page`, or -1."""
        cdef bint equal = False
        cdef const uint8_t* node = self.search_page(at, key, len(key), is_branch, &equal)
        cdef Py_ssize_t position = -1 if node == NULL else node_count(at) - 1
        while position > 0 and at + node_offset(at, position) != node:
            position -= 1
        return position

    # -- keys --------------------------------------------------------------------------------------------------------

    cdef int find(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes, bint wait,
    ) except -1 nogil:
        cdef Probe probe
        probe.purpose = READ if wait else READ_RESIDENT
        cdef int found = self.locate(key, key_len, &probe)
        if found == CORRUPT:
            with gil:
                self.checksums.fail(self.corrupt_page)
        if found == FOUND:
            record[0], nbytes[0] = probe.record.at, probe.record.nbytes
        return found

    cdef int verify(self, const uint8_t* at, Py_ssize_t nbytes) except -1:
        if not nbytes or <uintptr_t>at - <uintptr_t>self.map >= self.pages * self.page_bytes:
            return 0
        cdef PageRun run = self.pages_of(at, nbytes)
        return 0 if self.are_intact(run.first, run.count) else self.checksums.fail(self.corrupt_page)

    cdef int locate(self, const uint8_t* key, Py_ssize_t key_len, Probe* probe) noexcept nogil:
        """Search like `find`, but on corruption set `corrupt_page` and return CORRUPT."""
        cdef Key short = to_short(key, key_len), node_id = Key(<const uint8_t*>b"\0", ROOT_BYTES)
        cdef uint8_t[ENTRY_KEY_BYTES] entry_key
        cdef Py_ssize_t length
        cdef int found
        if short.at != NULL:
            return self.search_tree(self.data, short.at, short.nbytes, probe)
        while key_len > CHUNK_BYTES:
            length = join(entry_key, node_id, key, CHUNK_BYTES)
            entry_key[length] = 0
            found = self.search_tree(self.extended, entry_key, length + 1, probe)
            if found != FOUND:
                return found
            node_id = probe.record
            if node_id.nbytes != NODE_BYTES:
                return self.report_corrupt(self.pages_of(node_id.at, 1).first)
            key += CHUNK_BYTES
            key_len -= CHUNK_BYTES
        length = join(entry_key, node_id, key, key_len)
        return self.search_tree(self.extended, entry_key, length, probe)

    cdef int search_tree(self, Tree tree, const uint8_t* key, Py_ssize_t key_len, Probe* probe) noexcept nogil:
        """Search one tree for an entry, like `locate`."""
        cdef uint64_t page = tree.root
        cdef const uint8_t* at = NULL
        cdef const uint8_t* node = NULL
        cdef bint equal = False, is_branch, verifies, is_read = probe.purpose in (READ, READ_RESIDENT)
        cdef int level, first_level = 0
        cdef uint8_t now = self.current_epoch() if probe.purpose == READ_RESIDENT else 0
        if page == NO_PAGE:
            return NO_RECORD
        if probe.purpose == VERIFY_PATH and tree.owner == DATA_TREE and probe.last_leaf and covers(
                self.map + probe.last_leaf * self.page_bytes, key, key_len):
            page, first_level = probe.last_leaf, tree.depth - 1
        for level in range(first_level, tree.depth):
            is_branch = level + 1 < tree.depth
            if page >= self.pages:
                return self.report_corrupt(page)
            if now and self.seen[page] != now and not self.pages_resident(page, 1, now):
                return ON_DISK
            if probe.purpose == FIND_MISSING and self.note_missing(page, 1, probe, probe.path[level] == page):
                return ON_DISK
            if probe.purpose == LOAD:
                self.check_pages(page, 1, 0)
            at = self.map + page * self.page_bytes
            # This comes before the search: reading a cold page in order is faster than jumping around in it.
            verifies = not is_branch if is_read else probe.purpose == VERIFY_PATH and probe.path[level] != page
            if verifies and not self.checksums.matches(page, at):
                return self.report_corrupt(page)
            probe.path[level] = page
            if verifies and not (is_read or is_branch):
                probe.leaves += 1
            if load_u64(at) != page or page_kind(at) != (BRANCH if is_branch else LEAF):
                return self.report_corrupt(page)
            node = self.search_page(at, key, key_len, is_branch, &equal)
            if node == NULL:
                return self.report_corrupt(page)
            if is_branch:
                page = child_of(node)
        if tree.owner == DATA_TREE:
            probe.last_leaf = page
        if is_read and (self.checksums.owner(page) != tree.owner or not (equal or surrounds(at, node, key, key_len))):
            for level in range(tree.depth - 1):
                if not self.are_intact(probe.path[level], 1):
                    return CORRUPT
        return self.read_value(page, node, now, probe) if equal else NO_RECORD

    cdef int read_value(self, uint64_t leaf, const uint8_t* node, uint8_t now, Probe* probe) noexcept nogil:
        """Set the probe's record to the value of a leaf's node, and return a result like `locate`."""
        cdef const uint8_t* end = self.map + (leaf + 1) * self.page_bytes
        cdef Py_ssize_t nbytes = node_value_bytes(node)
        probe.record = Key(node_value(node), nbytes)
        if not node_flags(node) & BIG:
            return FOUND if probe.record.at + nbytes <= end else self.report_corrupt(leaf)
        if probe.record.at + 8 > end:
            return self.report_corrupt(leaf)
        cdef uint64_t page = load_u64(probe.record.at), count = overflow_pages(nbytes, self.page_bytes)
        if page >= self.pages or count > self.pages - page:
            return self.report_corrupt(leaf)
        if now and not self.pages_resident(page, count, now):
            return ON_DISK
        if probe.purpose == FIND_MISSING and self.note_missing(page, count, probe):
            return ON_DISK
        count = overflow_pages(min(nbytes, <Py_ssize_t>VERIFIED_BYTES), self.page_bytes)
        if probe.purpose not in (LOAD, FIND_MISSING) and not self.are_intact(page, count):
            return CORRUPT
        probe.record.at = self.map + page * self.page_bytes + PAGE_HEADER
        return FOUND

    cdef bint are_intact(self, uint64_t first, uint64_t count) noexcept nogil:
        """Return whether these pages match their checksums. If not, set `corrupt_page`."""
        cdef uint64_t page = self.checksums.find_mismatch(self.map, first, count)
        if page != NO_PAGE:
            self.report_corrupt(page)
        return page == NO_PAGE

    cdef int report_corrupt(self, uint64_t page) noexcept nogil:
        self.corrupt_page = page
        return CORRUPT

    cdef uint8_t current_epoch(self) noexcept nogil:
        """Return the value in `seen` of the pages that are assumed to be resident."""
        cdef timespec now
        cdef uint64_t first
        clock_gettime(CLOCK_MONOTONIC_COARSE, &now)
        cdef uint64_t age = now.tv_sec // RESIDENCY_TTL_S + self.requested_pages // RESIDENCY_TTL_PAGES
        if age != self.age and self.seen != NULL:
            # Each epoch clears its own share of the pages, so none keeps a value until that is used again.
            first = self.seen_pages * (self.epoch - 1) // EPOCHS
            memset(self.seen + first, 0, self.seen_pages * self.epoch // EPOCHS - first)
            self.age, self.epoch = age, self.epoch % EPOCHS + 1
        return self.epoch

    cdef bint pages_resident(self, uint64_t page, uint64_t count, uint8_t now) noexcept nogil:
        """Return whether `count` pages from `page` are in memory, so that reading them will not block."""
        cdef uint64_t chunk
        if self.fits_in_memory and self.seen[page] != now:
            self.note_block(page - page % BLOCK_PAGES, now)
        while count:
            chunk = min(count, <uint64_t>MINCORE_PAGES)
            if self.seen[page] != now or self.seen[page + chunk - 1] != now:
                if not is_resident(self.map + page * self.page_bytes, chunk * self.page_bytes):
                    return False
                memset(self.seen + page, now, chunk)
            page += chunk
            count -= chunk
        return True

    cdef void note_block(self, uint64_t first, uint8_t now) noexcept nogil:
        """Mark the resident pages of a block. Otherwise most lookups in a large store would need a system call."""
        cdef uint8_t[BLOCK_PAGES] resident
        cdef uint64_t i, count = min(<uint64_t>BLOCK_PAGES, self.pages - first)
        if self.check_block(first, count, resident):
            for i in range(count):
                self.seen[first + i] = now if resident[i] & 1 else 0

    cdef const uint8_t* search_page(
        self, const uint8_t* at, const uint8_t* key, Py_ssize_t key_len, bint is_branch, bint* equal,
    ) noexcept nogil:
        """Return the last node whose key is <= `key`, or the first node if there is none, and set `equal`.

        The first key of a branch page is ignored and sorts below all keys. Returns NULL if the page is corrupt.
        """
        cdef Py_ssize_t low = is_branch, high = node_count(at), middle
        cdef const uint8_t* node
        cdef int order
        equal[0] = False
        if high < 1 or PAGE_HEADER + 2 * high > <Py_ssize_t>self.page_bytes:
            return NULL
        while low < high:
            middle = (low + high) // 2
            if is_branch:       # both nodes that the next step may compare; a leaf has just been read in full
                prefetch_line(at + node_offset(at, (low + middle) // 2))
                prefetch_line(at + node_offset(at, (middle + high) // 2))
            node = self.node_at(at, middle)
            if node == NULL:
                return NULL
            order = order_of(node, key, key_len)
            if order == 0:
                equal[0] = True
                return node
            if order < 0:
                low = middle + 1
            else:
                high = middle
        return self.node_at(at, max(low - 1, 0))

    cdef inline const uint8_t* node_at(self, const uint8_t* at, Py_ssize_t position) noexcept nogil:
        """Return a node of a page, or NULL if its key extends outside the page."""
        cdef size_t offset = node_offset(at, position)
        if offset + NODE_HEADER > self.page_bytes or node_value(at + offset) > at + self.page_bytes:
            return NULL
        return at + offset


cdef bytes pack_short_keys(const Key* found, const Key* end, bint in_trie):
    """Return the chunk for the alternating keys and records of the `data` tree, or of the trie's root."""
    cdef WriteBuffer out = WriteBuffer()
    cdef Py_ssize_t escape_bytes
    cdef uint8_t* at
    cdef Key key
    while found < end:
        key = Key(found[0].at + ROOT_BYTES, found[0].nbytes - ROOT_BYTES) if in_trie else found[0]
        escape_bytes = 2 if not in_trie and key.nbytes and key.at[0] == ESCAPE else 0
        at = out.extend(8 + escape_bytes + key.nbytes + found[1].nbytes)
        store_u32(at, <uint32_t>(escape_bytes + key.nbytes))
        store_u32(at + 4, <uint32_t>found[1].nbytes)
        if escape_bytes:
            at[8], at[9] = ESCAPE, 0
        memcpy(at + 8 + escape_bytes, key.at, key.nbytes)
        memcpy(at + 8 + escape_bytes + key.nbytes, found[1].at, found[1].nbytes)
        found += 2
    return out.take()


cdef bint is_resident(const uint8_t* start, size_t nbytes) noexcept nogil:
    """Return whether every kernel page that overlaps these bytes is in memory."""
    cdef unsigned char[MINCORE_PAGES] resident
    cdef uintptr_t at = <uintptr_t>start - <uintptr_t>start % KERNEL_PAGE_BYTES, end = <uintptr_t>start + nbytes
    cdef size_t count, i
    while at < end:
        count = min(<size_t>((end - at - 1) // KERNEL_PAGE_BYTES + 1), <size_t>MINCORE_PAGES)
        if mincore(<void*>at, count * KERNEL_PAGE_BYTES, resident):
            return True         # unknown: the caller reads, and may block
        for i in range(count):
            if not resident[i] & 1:
                return False
        at += count * KERNEL_PAGE_BYTES
    return True


cdef inline Key borrow(bytes key):
    return Key(<const uint8_t*>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))


cdef inline Py_ssize_t join(uint8_t* out, Key node_id, const uint8_t* chunk, Py_ssize_t nbytes) noexcept nogil:
    """Write the key of a trie entry, and return its length."""
    memcpy(out, node_id.at, node_id.nbytes)
    memcpy(out + node_id.nbytes, chunk, nbytes)
    return node_id.nbytes + nbytes


cdef inline Key after_chunk(Key bound, const uint8_t* chunk) noexcept nogil:
    """Return the rest of a bound that starts with this chunk. Any other bound does not limit the child node."""
    if bound.nbytes > CHUNK_BYTES and not memcmp(bound.at, chunk, CHUNK_BYTES):
        return Key(bound.at + CHUNK_BYTES, bound.nbytes - CHUNK_BYTES)
    return Key(bound.at, 0)


cdef inline bint covers(const uint8_t* leaf, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
    """Return whether a key lies between the first and the last key of a verified leaf."""
    return order_of(leaf + node_offset(leaf, node_count(leaf) - 1), key, key_len) >= 0 and (
        order_of(leaf + node_offset(leaf, 0), key, key_len) <= 0)


cdef inline bint surrounds(
    const uint8_t* leaf, const uint8_t* found, const uint8_t* key, Py_ssize_t key_len,
) noexcept nogil:
    """Return whether a leaf has keys on both sides of a missing one. `found` is the result of `search_page`."""
    if found == leaf + node_offset(leaf, node_count(leaf) - 1):
        return False
    return found != leaf + node_offset(leaf, 0) or order_of(found, key, key_len) < 0
