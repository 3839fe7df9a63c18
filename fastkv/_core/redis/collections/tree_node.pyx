"""The format of a collection's pages. Numbers are little-endian, and page numbers and counts are u48.

| First byte | Page | The rest |
|---|---|---|
| 0x10 + tree number | leaf | items |
| 0x20 + tree number | inner node | items: separator → `child's page number, count of the items below it` |
| 0x30 | long record | one key or value |

An item is `u16 key length | u16 value length | key | value`. A node has no offset array, so an edit changes it in one
place and its patch in the log is small. The low 15 bits of a length are always the number of bytes in the node. The
top bit means:

* for a value: it is the page number of a long record;
* for a key in a leaf: it is the first 58 bytes, and the page number of a long record with the whole key;
* for a separator: it is truncated to 58 bytes. A key with that prefix is compared with the child's first key instead.

A separator is greater than the keys of the previous child, and not greater than those of its own. That of a node's
first child is meaningless.

Parsing an inner node takes longer than the rest of a descent, and the next command probably needs the same node. So a
freed inner node leaves its memory in a small cache. A page takes it only if their bytes are equal, so the cache needs
no invalidation.

A command on many elements would read and write the same pages again for each. So once it has read a few nodes, its
`PageStore` keeps them in a *pool*, and writes the edited ones when they are evicted or the collection is saved.
"""

cimport cython
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memmove

from fastkv._core.cursor cimport load_u16, load_u32, store_u16
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.staging.blocks cimport Blocks, block_bytes, release_block, take_block
from fastkv._core.redis.encoding.slices cimport empty, nothing, skip
from fastkv._core.redis.staging.workspace cimport Pages
from fastkv._core.state.pages cimport PAGE_KEY_BYTES, store_page_key

from fastkv._core.codes import Status
from fastkv._core.redis.errors import Abort

cdef enum:
    SPARE_BYTES = 192               # so that most insertions need no larger block
    CACHED_NODES = 127
    NODE_BYTES = 2500               # the memory of a full node
    UNPOOLED_LOADS = 12             # a command on one element rarely reads more nodes
    FIRST_POOL_NODES = 64
    MAX_POOL_NODES = 1 << 16        # they are freed without a pause
    POOL_SHARE = 8                  # a pool takes at most this fraction of a request's memory

# The fields of a freed inner node. A free slot has no `base`, and 0 bytes.
cdef struct CachedNode:
    uint8_t* base
    Py_ssize_t nbytes
    Py_ssize_t capacity
    Py_ssize_t size
    Py_ssize_t total
    uint16_t[MAX_ITEMS + 2] offsets

cdef Blocks blocks
cdef CachedNode[CACHED_NODES] cached_nodes


class CorruptCollection(Abort):
    """A head or a page is missing or invalid."""


cdef object corrupt(uint64_t number):
    cdef bytes part = b"page %d" % number if number else b"the root"
    return CorruptCollection(
        b"ERR %b of the collection is missing or corrupt; run `fastkv check`, or delete the key" % part,
        Status.INVALID_REQUEST)


@cython.final
@cython.freelist(8)
@cython.no_gc
cdef class PageStore:
    """The pages of one collection, which its trees share. A lower `max_items` gives deeper trees, for tests."""

    def __init__(self, Pages pages not None, Py_ssize_t max_items=MAX_ITEMS):
        self.pages, self.max_items = pages, max_items

    cdef Node read_node(self, uint64_t number, bint is_reused):
        cdef Node node = None if self.pool is None else <Node>self.pool[slot_of(self.pool, number)]
        if node is not None and node.number == number:
            return node
        node = new_node(number, self.read(number))
        if is_reused or not node.is_leaf:
            self.loads += 1
            if self.loads > (UNPOOLED_LOADS if self.pool is None else len(self.pool)):
                grow_pool(self)
            if self.pool is not None:
                add_to_pool(self, node)
        return node

    cdef int write_node(self, Node node) except -1:
        if self.pool is None:
            return self.write(node.number, node.base[0], node.slice(0, node.size))
        if not node.is_dirty:
            add_to_pool(self, node)
            node.is_dirty = True
        return 0

    cdef int flush(self) except -1:
        cdef Py_ssize_t slot
        for slot in range(0 if self.pool is None else len(self.pool)):
            evict(self, slot)
        self.pool, self.loads = None, 0
        return 0

    cdef Key read(self, uint64_t number) except *:
        cdef uint8_t[PAGE_KEY_BYTES] key
        cdef Key page
        self.pages.lookup(key_of(self, number, key), &page)
        if not page.nbytes:
            raise corrupt(number)
        return page

    cdef int write(self, uint64_t number, uint8_t kind, Key rest) except -1:
        cdef uint8_t[PAGE_KEY_BYTES] key
        discard(self, number)
        return self.pages.store(key_of(self, number, key), Key(&kind, 1), rest, number > self.last_old_page)

    cdef int delete(self, uint64_t number) except -1:
        cdef uint8_t[PAGE_KEY_BYTES] key
        discard(self, number)
        return self.pages.store(key_of(self, number, key), nothing(), empty(), False)

    cdef uint64_t allocate(self) except 0:
        if not self.collection:
            self.collection = self.pages.new_collection_id()
        self.last_page += 1
        return self.last_page

    cdef Key read_long(self, uint64_t number) except *:
        cdef Key page = self.read(number)
        if page.at[0] != LONG_RECORD:
            raise corrupt(number)
        return skip(page, 1)

    cdef Py_ssize_t length_of_long(self, uint64_t number) except -1:
        cdef uint8_t[PAGE_KEY_BYTES] key
        cdef Py_ssize_t nbytes = self.pages.length_of(key_of(self, number, key))
        if not nbytes:
            raise corrupt(number)
        return nbytes - 1

    cdef uint64_t write_long(self, Key data) except 0:
        cdef uint64_t number = self.allocate()
        self.write(number, LONG_RECORD, data)
        return number


cdef inline Key key_of(PageStore store, uint64_t number, uint8_t* buffer) noexcept:
    store_page_key(buffer, store.collection, number)
    return Key(buffer, PAGE_KEY_BYTES)


cdef PageStore new_store(Pages pages, uint64_t collection, uint64_t last_page):
    cdef PageStore store = PageStore.__new__(PageStore)
    store.pages, store.collection, store.max_items = pages, collection, MAX_ITEMS
    store.last_page = store.last_old_page = last_page
    return store


# -- the pool ----------------------------------------------------------------------------------------------------------

cdef inline Py_ssize_t slot_of(list pool, uint64_t number) noexcept:
    return number & (len(pool) - 1)


cdef int grow_pool(PageStore store) except -1:
    cdef Py_ssize_t length = FIRST_POOL_NODES if store.pool is None else 4 * len(store.pool)
    cdef Node node
    if length > MAX_POOL_NODES or length * NODE_BYTES * POOL_SHARE > store.pages.limits.memory_bytes:
        return 0
    cdef list pool = [None] * length
    for node in store.pool or ():       # they cannot collide, because the new length is a multiple of the old
        if node is not None:
            pool[slot_of(pool, node.number)] = node
    store.pool = pool
    return 0


cdef inline int add_to_pool(PageStore store, Node node) except -1:
    cdef Py_ssize_t slot = slot_of(store.pool, node.number)
    if store.pool[slot] is not node:
        evict(store, slot)
        store.pool[slot] = node
    return 0


cdef inline int evict(PageStore store, Py_ssize_t slot) except -1:
    cdef Node node = <Node>store.pool[slot]
    if node is not None and node.is_dirty:
        return store.write(node.number, node.base[0], node.slice(0, node.size))
    store.pool[slot] = None
    return 0


cdef inline int discard(PageStore store, uint64_t number) except -1:
    """Remove a node from the pool, because its page is about to be written or deleted."""
    cdef Node node = None if store.pool is None else <Node>store.pool[slot_of(store.pool, number)]
    if node is not None and node.number == number:
        node.is_dirty, store.pool[slot_of(store.pool, number)] = False, None
    return 0


# -- nodes -------------------------------------------------------------------------------------------------------------

cdef inline bint are_valid(bint is_leaf, int key_field, int value_field) noexcept:
    """Return whether the lengths of an item are those that its flags and its node require."""
    if not is_leaf:
        return value_field == LINK_BYTES and (key_field <= PREFIX_BYTES or key_field == IS_LONG + PREFIX_BYTES)
    return (
        (key_field <= MAX_INLINE_KEY_BYTES or key_field == IS_LONG + PREFIX_BYTES + NUMBER_BYTES)
        and (value_field <= MAX_INLINE_VALUE_BYTES or value_field == IS_LONG + NUMBER_BYTES))


@cython.final
@cython.freelist(16)
@cython.no_gc
cdef class Node:
    """A leaf or an inner node. Between an edit and its split, it may have one item too many."""

    def __dealloc__(self):
        if self.base == NULL:
            return
        if self.is_leaf or not self.size or self.offsets[self.size] != self.nbytes:     # or an edit has failed
            release_block(&blocks, self.base, self.capacity)
        else:
            move_to_cache(self)

    cdef int load(self, Key page) except -1:
        self.is_leaf = page.at[0] & 0xF0 == LEAF
        if not self.is_leaf and page.at[0] & 0xF0 != INNER:
            raise corrupt(self.number)
        if not self.is_leaf and self.base == NULL and take_from_cache(self, page):
            return 0
        self.nbytes = self.size = self.total = 0
        resize(self, page.nbytes)
        memmove(self.base, page.at, page.nbytes)        # GCC would turn memcpy into a slow string instruction
        return parse(self, 1, page.nbytes)

    cdef int splice(self, Py_ssize_t start, Py_ssize_t stop, Key items) except -1:
        cdef Py_ssize_t i, at = self.offsets[start], end = self.offsets[stop], later = self.size - stop
        cdef Py_ssize_t shift = at + items.nbytes - end, later_bytes = self.nbytes - end
        cdef uint16_t[MAX_ITEMS + 2 + LANES] offsets
        cdef uint16_t* moved
        cdef int lane
        resize(self, self.nbytes + shift)       # first: if it fails, the node must be fit for the cache
        for i in range(start, stop):
            self.total -= self.weight(i)
        memcpy(offsets, &self.offsets[stop], (later + 1) * sizeof(uint16_t))
        memmove(self.base + end + shift, self.base + end, later_bytes)
        memcpy(self.base + at, items.at, items.nbytes)
        self.size = start
        parse(self, at, at + items.nbytes)
        if self.size + later > MAX_ITEMS + 1:
            raise corrupt(self.number)
        moved = &self.offsets[self.size]
        for i in range(later // LANES + 1):
            for lane in range(LANES):
                moved[i * LANES + lane] = <uint16_t>(offsets[i * LANES + lane] + shift)
        self.size += later
        return 0


cdef inline CachedNode* cache_slot(Key page) noexcept:
    """Choose a slot by the last child's page number, which few edits change. A root has no number of its own."""
    return &cached_nodes[load_u32(page.at + page.nbytes - LINK_BYTES) % CACHED_NODES]


cdef inline void move_to_cache(Node node) noexcept:
    cdef CachedNode* cached = cache_slot(Key(node.base, node.nbytes))
    if cached.base != NULL:
        release_block(&blocks, cached.base, cached.capacity)
    cached.base, cached.nbytes, cached.capacity = node.base, node.nbytes, node.capacity
    cached.size, cached.total = node.size, node.total
    memmove(cached.offsets, node.offsets, (node.size + 1) * sizeof(uint16_t))


cdef inline bint take_from_cache(Node node, Key page) noexcept:
    """Fill a new node from the cache, and return whether that has the page."""
    if page.nbytes < LINK_BYTES:
        return False
    cdef CachedNode* cached = cache_slot(page)
    if cached.nbytes != page.nbytes or memcmp(cached.base, page.at, page.nbytes):
        return False
    node.base, node.nbytes, node.capacity = cached.base, cached.nbytes, cached.capacity
    node.size, node.total = cached.size, cached.total
    memmove(node.offsets, cached.offsets, (cached.size + 1) * sizeof(uint16_t))
    cached.base, cached.nbytes = NULL, 0
    return True


cdef inline int resize(Node node, Py_ssize_t nbytes) except -1:
    cdef uint8_t* grown
    if nbytes > 2 * PAGE_BYTES:
        raise corrupt(node.number)
    if nbytes > node.capacity:
        grown = <uint8_t*>take_block(&blocks, nbytes + SPARE_BYTES)
        if node.base != NULL:
            memcpy(grown, node.base, node.nbytes)
            release_block(&blocks, node.base, node.capacity)
        node.base, node.capacity = grown, block_bytes(nbytes + SPARE_BYTES)
    node.nbytes = nbytes
    return 0


cdef int parse(Node node, Py_ssize_t at, Py_ssize_t end) except -1:
    """Append the items between two offsets to those that a node counts."""
    cdef const uint8_t* base = node.base
    cdef Py_ssize_t i, step, last, size = node.size
    cdef int key_field, value_field
    cdef uint32_t header
    while at + ITEM_HEADER_BYTES <= end and size <= MAX_ITEMS:
        header, key_field, value_field = load_u32(base + at), load_u16(base + at), load_u16(base + at + 2)
        step = ITEM_HEADER_BYTES + (key_field & LENGTH_MASK) + (value_field & LENGTH_MASK)
        if at + step > end or not are_valid(node.is_leaf, key_field, value_field):
            raise corrupt(node.number)
        # Neighbours often have equal lengths. The CPU then need not wait for one header to find the next.
        last = min(end - step, at + (MAX_ITEMS - size) * step)
        while at <= last and load_u32(base + at) == header:
            node.offsets[size] = <uint16_t>at
            size += 1
            at += step
    if at != end:
        raise corrupt(node.number)
    node.offsets[size] = <uint16_t>end
    cdef Py_ssize_t added = size - node.size if node.is_leaf else 0
    for i in range(node.size, 0 if node.is_leaf else size):
        added += node.weight(i)
    node.size, node.total = size, node.total + added
    return 0


cdef Node new_node(uint64_t number, Key page):
    cdef Node node = Node.__new__(Node)
    node.number = number
    node.load(page)
    return node


cdef Key encode_item(uint8_t* out, int key_field, const uint8_t* key, int value_field, const uint8_t* value) noexcept:
    cdef Py_ssize_t key_len = key_field & LENGTH_MASK, value_len = value_field & LENGTH_MASK
    store_u16(out, <uint16_t>key_field)
    store_u16(out + 2, <uint16_t>value_field)
    memcpy(out + ITEM_HEADER_BYTES, key, key_len)
    memcpy(out + ITEM_HEADER_BYTES + key_len, value, value_len)
    return Key(out, ITEM_HEADER_BYTES + key_len + value_len)
