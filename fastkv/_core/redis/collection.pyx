"""A collection is up to four trees and a few bytes of its type's own state. Its *head* is the value of its key:

    u8 HEAD_FORMAT | u64 ID | u64 last page number | u16 length | meta | for each tree: u16 length | root

A root is empty for an empty tree, a whole node (`tree_node.pyx`) if that is small, and otherwise
`u8 0 | u48 page number | u48 count`. Empty trees at the end may be left out. Numbers are little-endian.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint16_t, uint64_t
from libc.string cimport memcpy

from fastkv._core.codes cimport KeyType
from fastkv._core.cursor cimport load_u16, load_u64, store_u16, store_u64
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.events cimport EVENT_DEL
from fastkv._core.redis.point_read cimport find_in_place
from fastkv._core.redis.tree cimport Tree, copy_pages, open_root
from fastkv._core.redis.tree_node cimport LINK_BYTES, PAGED_ROOT, PageStore, corrupt, load_number, new_store
from fastkv._core.redis.workspace cimport Pages, Value
from fastkv._core.state.pages cimport (
    HEAD_BYTES, HEAD_FORMAT, collection_id, last_page, load_big_endian, store_big_endian, store_page_key,
)

cdef enum:
    INLINE_BYTES = 640              # of all the roots in a head, which each command that changes the collection copies
    MAX_META_BYTES = 1024
    MAX_HEAD_BYTES = 2048           # these two, the fixed fields, and the links to paged roots

cdef struct Head:
    Key meta
    Key[MAX_TREES] roots
    int tree_count

cdef uint64_t SIGN_BIT = 1ULL << 63
cdef uint64_t HASH_END = 1ULL << 8 * HASH_BYTES


@cython.final
@cython.freelist(8)
@cython.no_gc
cdef class Collection:
    """An open collection. See collection.pxd."""

    cdef Tree tree(self, int number):
        while self.tree_count <= number:
            add_tree(self, Key(NULL, 0))
        if number < 2:
            return self.second if number else self.items
        return self.third if number == 2 else self.fourth

    cdef int save(self) except -1:
        cdef bytes head
        if not self.items.count and self.key_type != KeyType.TYPE_STREAM:
            return delete_emptied(self)
        head = encode_head(self)
        if self.store.changed or head != self.head:     # even an equal head gets a new revision, for WATCH
            self.context.put(self.key, self.key_type, head, self.lease, self.head is not None)
            self.head, self.store.changed = head, False
        return 0


cdef int delete_emptied(Collection collection) except -1:
    cdef Context c = collection.context
    cdef bytes head = encode_head(collection)
    cdef int number
    for number in range(collection.tree_count):     # usually all are empty, and have freed their pages
        if collection.tree(number).count and collection.store.collection:
            c.workspace.drop_pages(head)
            break
    if collection.head is not None:
        c.detach(collection.key)
        c.notify(collection.key, EVENT_DEL)
    elif c.delete(collection.key):
        c.notify(collection.key, EVENT_DEL)
    return load(collection, None)


# -- heads -------------------------------------------------------------------------------------------------------------

cdef int split_head(bytes head, Head* parts) except -1:
    """Find the meta and the roots in a head."""
    cdef const uint8_t* data = head
    cdef Py_ssize_t at = HEAD_BYTES
    cdef Key* part = &parts.meta
    parts.tree_count = -1
    while at + 2 <= len(head) and parts.tree_count < MAX_TREES:
        part[0] = Key(data + at + 2, load_u16(data + at))
        at += 2 + part.nbytes
        parts.tree_count += 1
        part = &parts.roots[0] + parts.tree_count
    if at != len(head) or parts.tree_count < 1 or data[0] != HEAD_FORMAT:
        raise corrupt(0)
    return 0


cdef inline Key root_of(const Head* parts, uint8_t number) noexcept:
    return parts.roots[number] if number < parts.tree_count else Key(NULL, 0)


cdef bint root_page_key(const uint8_t* head, Py_ssize_t nbytes, uint8_t* key) noexcept:
    # An inline root may happen to end like a link. A wrong guess is harmless.
    cdef Py_ssize_t at = nbytes - LINK_BYTES - 1
    if at < HEAD_BYTES or head[at] != PAGED_ROOT or load_u16(head + at - 2) != 1 + LINK_BYTES:
        return False
    store_page_key(key, collection_id(head, nbytes), load_number(head + at + 1))
    return True


cdef inline PageStore store_of(bytes head, Pages pages):
    """Return the pages of a head that `split_head` has accepted."""
    return new_store(pages, collection_id(head, len(head)), last_page(head))


cdef int add_tree(Collection collection, Key root) except -1:
    """Open the collection's next tree."""
    cdef Tree tree = open_root(collection.store, <uint8_t>collection.tree_count, root)
    if tree.number == 0:
        collection.items = tree
    elif tree.number == 1:
        collection.second = tree
    elif tree.number == 2:
        collection.third = tree
    else:
        collection.fourth = tree
    collection.tree_count += 1
    return 0


cdef int load(Collection collection, bytes head) except -1:
    """Set the contents of a collection from a head, or empty it for None."""
    cdef Pages pages = collection.context.workspace
    cdef Head parts
    cdef int number
    collection.head, collection.tree_count = head, 0
    if head is None:
        collection.store, collection.meta = new_store(pages, 0, 0), b""
        return add_tree(collection, Key(NULL, 0))
    split_head(head, &parts)
    collection.store, collection.meta = store_of(head, pages), key_bytes(parts.meta)
    for number in range(parts.tree_count):
        add_tree(collection, parts.roots[number])
    return 0


cdef inline void append_part(uint8_t* head, Py_ssize_t* nbytes, bytes part) noexcept:
    store_u16(head + nbytes[0], <uint16_t>len(part))
    memcpy(head + nbytes[0] + 2, <const char*>part, len(part))
    nbytes[0] += 2 + len(part)


cdef bytes encode_head(Collection collection):
    """Flush the trees, and return the head."""
    cdef uint8_t[MAX_HEAD_BYTES] head
    cdef Py_ssize_t room = INLINE_BYTES, nbytes = HEAD_BYTES, end = 0
    cdef bytes root
    cdef int number
    if len(collection.meta) > MAX_META_BYTES:
        raise ValueError(f"a collection's meta is limited to {MAX_META_BYTES} bytes, got {len(collection.meta)}")
    append_part(head, &nbytes, collection.meta)
    for number in range(collection.tree_count):
        root = collection.tree(number).flush(room)
        room -= len(root)
        append_part(head, &nbytes, root)
        if len(root) or not number:
            end = nbytes
    head[0] = HEAD_FORMAT
    store_u64(head + 1, collection.store.collection)
    store_u64(head + 9, collection.store.last_page)
    return (<const char*>head)[:end]


# -- opening -----------------------------------------------------------------------------------------------------------

cdef Collection new_collection(Context c, bytes key, uint8_t key_type, bytes head, uint64_t lease):
    cdef Collection collection = Collection.__new__(Collection)
    collection.context, collection.key, collection.key_type, collection.lease = c, key, key_type, lease
    load(collection, head)
    return collection


cdef Collection open_collection(Context c, bytes key, uint8_t key_type):
    cdef Value value = c.get_typed(key, key_type)
    return None if value is None else new_collection(c, key, key_type, value.data, value.lease)


cdef Collection open_or_create(Context c, bytes key, uint8_t key_type):
    cdef Collection collection = open_collection(c, key, key_type)
    return create_collection(c, key, key_type) if collection is None else collection


cdef Collection create_collection(Context c, bytes key, uint8_t key_type):
    return new_collection(c, key, key_type, None, 0)


cdef Collection copy_collection(Context c, Collection source, bytes key):
    cdef Collection copy = new_collection(c, key, source.key_type, encode_head(source), source.lease)
    cdef int number
    copy.head = None
    if source.store.collection:
        copy.store.collection = c.workspace.new_collection_id()
        for number in range(source.tree_count):
            copy_pages(source.tree(number), copy.store)
    return copy


cdef bytes read_hashed(Context c, bytes key, uint8_t key_type, uint8_t number, bytes name):
    cdef Value value = c.get_typed(key, key_type)
    cdef Head parts
    cdef Key found
    if value is None:
        return None
    name = hashed(name)
    split_head(value.data, &parts)
    if find_in_place(c.workspace, collection_id(value.data, len(value.data)), root_of(&parts, number), name, &found):
        return None if found.at == NULL else key_bytes(found)
    return tree_in(value.data, c.workspace, number).get(name)


# -- keys of items -----------------------------------------------------------------------------------------------------

cdef inline uint64_t mix(uint64_t state) noexcept:
    state *= 0x9E3779B97F4A7C15ULL
    return state ^ state >> 32


cpdef bytes hashed(bytes name):
    """Return a name prefixed with its hash. The hash is stored, so it must never change. Collisions are harmless."""
    cdef const uint8_t* data = name
    cdef Py_ssize_t at = 0, length = len(name)
    cdef uint64_t state = mix(length + 1), rest = 0
    cdef bytes key = PyBytes_FromStringAndSize(NULL, HASH_BYTES + length)
    while at + 8 <= length:
        state = mix(state ^ load_u64(data + at))
        at += 8
    memcpy(&rest, data + at, length - at)
    state = mix(mix(state ^ rest))
    memcpy(PyBytes_AS_STRING(key), &state, HASH_BYTES)
    memcpy(PyBytes_AS_STRING(key) + HASH_BYTES, data, length)
    return key


cdef Py_ssize_t cursor_position(Tree tree, uint64_t cursor) except -1:
    """Return the position of the first key whose hash, as a big-endian number, is not less than a cursor."""
    cdef uint8_t[8] encoded
    if cursor >= HASH_END:
        return tree.count
    store_big_endian(encoded, cursor)
    return tree.lower_bound((<const char*>encoded)[8 - HASH_BYTES:8])


cdef list scan_hashed(Tree tree, uint64_t* cursor, Py_ssize_t count):
    cdef Py_ssize_t start = cursor_position(tree, cursor[0]), stop = tree.count
    cdef bytes last
    if count < stop - start:
        last = b"\0\0" + tree.key_at(start + max(count, 1) - 1)[:HASH_BYTES]
        if len(last) != 8:
            raise corrupt(0)
        cursor[0] = load_big_endian(last) + 1
        stop = cursor_position(tree, cursor[0])     # keys with the same hash are returned together
    if stop == tree.count:
        cursor[0] = 0
    return tree.items(start, stop)


cpdef bytes encode_score(double score):
    """Encode a score so that the bytes sort as the numbers do."""
    cdef uint8_t[SCORE_BYTES] encoded
    cdef uint64_t bits = 0
    if score != 0:
        memcpy(&bits, &score, SCORE_BYTES)
    store_big_endian(encoded, ~bits if bits & SIGN_BIT else bits | SIGN_BIT)
    return (<const char*>encoded)[:SCORE_BYTES]


cdef double decode_score(const uint8_t* encoded) noexcept:
    cdef uint64_t bits = load_big_endian(encoded)
    cdef double score = 0
    bits = bits ^ SIGN_BIT if bits & SIGN_BIT else ~bits
    memcpy(&score, &bits, SCORE_BYTES)
    return score


# -- reading from Python -----------------------------------------------------------------------------------------------

cdef class MemoryPages(Pages):
    """Pages in a dict, by internal key."""

    cdef readonly dict records
    cdef uint64_t last_id

    def __init__(self, dict records not None):
        self.records = records

    cpdef bytes read(self, bytes key):
        """Return the value of a private record, or None."""
        return self.records.get(key)

    cdef int write(self, bytes key, bytes data) except -1:
        if data is None:
            del self.records[key]
        else:
            self.records[key] = data
        return 0

    cdef uint64_t new_collection_id(self) except 0:
        self.last_id += 1
        return self.last_id


cdef Tree tree_in(bytes head, Pages pages, uint8_t number):
    cdef Head parts
    split_head(head, &parts)
    return open_root(store_of(head, pages), number, root_of(&parts, number))


def read_tree(bytes head not None, Pages pages not None, uint8_t number=0, Py_ssize_t start=0, stop=None):
    """Return the (key, value) items of a tree in [start, stop), which may extend beyond its end.

    Raises CorruptCollection, or Abort if the items exceed 256 MiB.
    """
    cdef Tree tree = tree_in(head, pages, number)
    cdef list flat = tree.items(start, tree.count if stop is None else min(stop, tree.count))
    return list(zip(flat[::2], flat[1::2]))


def tree_count(bytes head not None, uint8_t number=0):
    """Return the number of items in a tree. It needs no pages."""
    return tree_in(head, None, number).count


def head_meta(bytes head not None):
    """Return the state that a collection's type keeps in the head."""
    cdef Head parts
    split_head(head, &parts)
    return key_bytes(parts.meta)


def score_of(bytes encoded not None):
    """Decode the score at the start of a key or value of a sorted set."""
    if len(encoded) < SCORE_BYTES:
        raise ValueError(f"an encoded score has {SCORE_BYTES} bytes, got {len(encoded)}")
    return decode_score(encoded)
