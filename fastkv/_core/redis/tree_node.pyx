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
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint16_t, uint64_t
from libc.string cimport memcpy

from fastkv._core.cursor cimport load_u16, store_u16
from fastkv._core.redis.workspace cimport Pages
from fastkv._core.state.pages cimport page_key

from fastkv._core.codes import Status
from fastkv._core.redis.errors import Abort


cdef enum:
    CACHED_NODES = 512

# The commands of a batch mostly pass through the same inner nodes, so parsed nodes are kept for one `Pages.epoch`.
cdef struct CachedNode:
    uint64_t epoch
    uint64_t collection
    uint64_t number
    Py_ssize_t size
    Py_ssize_t total
    uint16_t[MAX_ITEMS + 2] offsets

cdef CachedNode[CACHED_NODES] cache
cdef list cached_pages = [None] * CACHED_NODES
cdef list cached_keys = [None] * CACHED_NODES      # reusing a key saves hashing and comparing it in each dict


class CorruptCollection(Abort):
    """A head or a page is missing or invalid."""


cdef object corrupt(uint64_t number):
    cdef bytes part = b"page %d" % number if number else b"the root"
    return CorruptCollection(
        b"ERR %b of the collection is missing or corrupt; run `fastkv check`, or delete the key" % part,
        Status.INVALID_REQUEST)


cdef inline CachedNode* cached_at(PageStore store, uint64_t number) noexcept:
    return &cache[(store.collection * 613 + number) % CACHED_NODES]


cdef inline bint is_cached(PageStore store, uint64_t number) noexcept:
    cdef CachedNode* cached = cached_at(store, number)
    return 0 < cached.epoch == store.pages.epoch and cached.number == number and cached.collection == store.collection


cdef inline uint8_t* address(bytes data) noexcept:
    return <uint8_t*>PyBytes_AS_STRING(data)


@cython.final
@cython.freelist(8)
@cython.no_gc
cdef class PageStore:
    """The pages of one collection, which its trees share. A lower `max_items` gives deeper trees, for tests."""

    def __init__(self, Pages pages not None, Py_ssize_t max_items=MAX_ITEMS):
        self.pages, self.max_items = pages, max_items

    cdef bytes read(self, uint64_t number):
        cdef bytes data = self.pages.read(page_key(self.collection, number))
        if not data:
            raise corrupt(number)
        return data

    cdef int write(self, uint64_t number, bytes data) except -1:
        cached_at(self, number).epoch = 0
        return self.pages.write(page_key(self.collection, number), data)

    cdef uint64_t allocate(self) except 0:
        if not self.collection:
            self.collection = self.pages.new_collection_id()
        self.last_page += 1
        return self.last_page

    cdef bytes read_long(self, uint64_t number):
        cdef bytes data = self.read(number)
        if address(data)[0] != LONG_RECORD:
            raise corrupt(number)
        return data[1:]

    cdef uint64_t write_long(self, bytes data) except 0:
        cdef uint64_t number = self.allocate()
        self.write(number, b"\x30" + data)
        return number


cdef PageStore new_store(Pages pages, uint64_t collection, uint64_t last_page):
    cdef PageStore store = PageStore.__new__(PageStore)
    store.pages, store.collection, store.last_page, store.max_items = pages, collection, last_page, MAX_ITEMS
    return store


cdef inline bint are_valid(bint is_leaf, int key_field, int value_field) noexcept:
    """Return whether the lengths of an item are those that its flags and its node require."""
    if not is_leaf:
        return value_field == LINK_BYTES and (key_field <= PREFIX_BYTES or key_field == IS_LONG + PREFIX_BYTES)
    return (
        (key_field <= MAX_INLINE_KEY_BYTES or key_field == IS_LONG + PREFIX_BYTES + NUMBER_BYTES)
        and (value_field <= MAX_INLINE_VALUE_BYTES or value_field == IS_LONG + NUMBER_BYTES))


cdef inline bint is_one_item(bytes items) noexcept:
    return len(items) >= ITEM_HEADER_BYTES and len(items) == (
        ITEM_HEADER_BYTES + (load_u16(address(items)) & LENGTH_MASK) + (load_u16(address(items) + 2) & LENGTH_MASK))


@cython.final
@cython.freelist(16)
@cython.no_gc
cdef class Node:
    """A leaf or an inner node. Between an edit and its split, it may have one item too many."""

    cdef int parse(self, bytes data) except -1:
        cdef const uint8_t* base = address(data)
        cdef Py_ssize_t at = 1, end = len(data), size = 0, total = 0
        cdef bint is_leaf = base[0] & 0xF0 == LEAF
        cdef int key_field, value_field
        if end > 2 * PAGE_BYTES or not (is_leaf or base[0] & 0xF0 == INNER):
            raise corrupt(self.number)
        while at + ITEM_HEADER_BYTES <= end and size <= MAX_ITEMS:
            key_field, value_field = load_u16(base + at), load_u16(base + at + 2)
            self.offsets[size] = <uint16_t>at
            size += 1
            at += ITEM_HEADER_BYTES + (key_field & LENGTH_MASK) + (value_field & LENGTH_MASK)
            if at > end or not are_valid(is_leaf, key_field, value_field):
                raise corrupt(self.number)
            total += 1 if is_leaf else <Py_ssize_t>load_number(base + at - NUMBER_BYTES)
        if at != end:
            raise corrupt(self.number)
        self.offsets[size] = <uint16_t>end
        self.data, self.base, self.is_leaf, self.size, self.total = data, base, is_leaf, size, total
        return 0

    cdef int splice(self, Py_ssize_t start, Py_ssize_t stop, bytes items) except -1:
        cdef Py_ssize_t i, before = self.offsets[start], after = len(self.data) - self.offsets[stop]
        cdef bytes data = PyBytes_FromStringAndSize(NULL, before + len(items) + after)
        memcpy(address(data), self.base, before)
        memcpy(address(data) + before, address(items), len(items))
        memcpy(address(data) + before + len(items), self.item(stop), after)
        if not self.is_leaf or not is_one_item(items) or start != stop or self.size > MAX_ITEMS:
            return self.parse(data)
        for i in range(self.size, start - 1, -1):       # an insertion only moves the later offsets
            self.offsets[i + 1] = <uint16_t>(self.offsets[i] + len(items))
        self.data, self.base, self.size, self.total = data, address(data), self.size + 1, self.total + 1
        return 0

    cdef int add_to_count(self, Py_ssize_t change) except -1:
        cdef bytes data = PyBytes_FromStringAndSize(<const char*>self.base, len(self.data))
        store_number(address(data) + self.offsets[self.index + 1] - NUMBER_BYTES, self.weight(self.index) + change)
        self.data, self.base = data, address(data)
        self.total += change
        return 0

    cdef bytes slice(self, Py_ssize_t start, Py_ssize_t stop):
        return (<const char*>self.base)[self.offsets[start]:self.offsets[stop]]


cdef Node new_node(bytes data):
    cdef Node node = Node.__new__(Node)
    node.parse(data)
    return node


cdef int remember(PageStore store, uint64_t number, bytes key, Node node) except -1:
    cdef CachedNode* cached = cached_at(store, number)
    cached.epoch, cached.collection, cached.number = store.pages.epoch, store.collection, number
    cached.size, cached.total = node.size, node.total
    memcpy(cached.offsets, node.offsets, (node.size + 1) * sizeof(uint16_t))
    cached_pages[cached - &cache[0]], cached_keys[cached - &cache[0]] = node.data, key
    return 0


cdef Node read_node(PageStore store, uint64_t number):
    cdef CachedNode* cached = cached_at(store, number)
    cdef Node node = Node.__new__(Node)
    cdef bytes key, data
    node.number = number
    if is_cached(store, number):
        node.data, node.size, node.total = cached_pages[cached - &cache[0]], cached.size, cached.total
        node.base = address(node.data)
        node.is_leaf = node.base[0] & 0xF0 == LEAF
        memcpy(node.offsets, cached.offsets, (node.size + 1) * sizeof(uint16_t))
        store.pages.spend(1)
    else:
        key = page_key(store.collection, number)
        data = store.pages.read(key)
        if not data:
            raise corrupt(number)
        node.parse(data)
        remember(store, number, key, node)
    return node


cdef int write_node(PageStore store, uint64_t number, Node node) except -1:
    cdef CachedNode* cached = cached_at(store, number)
    cdef bytes key = cached_keys[cached - &cache[0]] if is_cached(store, number) else page_key(store.collection, number)
    cached.epoch = 0
    store.pages.write(key, node.data)
    return remember(store, number, key, node)


cdef bytes encode_item(int key_field, const uint8_t* key, int value_field, const uint8_t* value):
    cdef Py_ssize_t key_len = key_field & LENGTH_MASK, value_len = value_field & LENGTH_MASK
    cdef bytes item = PyBytes_FromStringAndSize(NULL, ITEM_HEADER_BYTES + key_len + value_len)
    store_u16(address(item), <uint16_t>key_field)
    store_u16(address(item) + 2, <uint16_t>value_field)
    memcpy(address(item) + ITEM_HEADER_BYTES, key, key_len)
    memcpy(address(item) + ITEM_HEADER_BYTES + key_len, value, value_len)
    return item
