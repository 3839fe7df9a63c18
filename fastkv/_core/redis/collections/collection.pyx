"""A collection is up to four trees and a few bytes of its type's own state. Its *head* is the value of its key:

    u8 HEAD_FORMAT | u64 ID | u64 last page number | u16 length | meta | for each tree: u16 length | root

A root is empty for an empty tree, a whole node (`tree_node.pyx`) if that is small, and otherwise
`u8 0 | u48 page number | u48 count`. Empty trees at the end may be left out. Numbers are little-endian.
"""

cimport cython
from libc.stdint cimport uint16_t, uint32_t, uint64_t, uint8_t
from libc.string cimport memcpy

from fastkv._core.codes cimport KeyType
from fastkv._core.cursor cimport load_partial, load_u16, load_u64, store_u16, store_u64
from fastkv._core.internal_key cimport Key, hash_key, key_bytes
from fastkv._core.redis.collections.point_read cimport find_in_place, likely_children, read_root
from fastkv._core.redis.collections.tree cimport Tree, copy_pages, open_root
from fastkv._core.redis.collections.tree_node cimport MAX_INLINE_KEY_BYTES, PageStore, corrupt, new_store
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.encoding.slices cimport borrow, nothing
from fastkv._core.redis.staging.workspace cimport Pages, Value, id_of
from fastkv._core.state.changes.key_events cimport EVENT_DEL
from fastkv._core.state.pages cimport (
    HEAD_BYTES, HEAD_FORMAT, PAGE_KEY_BYTES, collection_id, last_page, load_big_endian, store_big_endian,
    store_page_key,
)

cdef enum:
    INLINE_BYTES = 640              # of all the roots in a head, which each command that changes the collection copies
    MAX_HEAD_BYTES = 1024           # these, the meta, the fixed fields, and the links to paged roots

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
        cdef Tree tree = opened_tree(self, number)
        return add_tree(self, number, nothing()) if tree is None else tree

    cdef int save(self) except -1:
        cdef uint8_t[MAX_HEAD_BYTES] buffer
        cdef Context c = self.context
        cdef Key head = encode_head(self, buffer)
        if not self.items.count and self.key_type != KeyType.TYPE_STREAM:
            return delete_emptied(self, head)
        if not self.is_stored:
            c.put(self.key, self.key_type, head, self.lease)
        elif self.store.changed:    # even an equal head gets a new revision, for WATCH
            c.update(self.key, self.key_type, head, self.lease)
        self.is_stored, self.store.changed = True, False
        return 0


cdef int delete_emptied(Collection collection, Key head) except -1:
    cdef Context c = collection.context
    cdef int number
    for number in range(collection.tree_count):     # usually all are empty, and have freed their pages
        if collection.tree(number).count and collection.store.collection:
            c.workspace.drop_pages(head)
            break
    if collection.is_stored:
        c.detach(collection.key)
        c.notify(collection.key, EVENT_DEL)
    elif c.delete(collection.key):
        c.notify(collection.key, EVENT_DEL)
    return load(collection, nothing(), c.workspace)


# -- heads -------------------------------------------------------------------------------------------------------------

cdef inline int split_head(Key head, Head* parts) except -1:
    if not try_split_head(head, parts):
        raise corrupt(0)
    return 0


cdef bint try_split_head(Key head, Head* parts) noexcept:
    """Find the meta and the roots in a head. Return False if it is invalid."""
    cdef const uint8_t* data = head.at
    cdef Py_ssize_t at = HEAD_BYTES
    cdef Key* part = &parts.meta
    parts.tree_count = -1
    while at + 2 <= head.nbytes and parts.tree_count < MAX_TREES:
        part[0] = Key(data + at + 2, load_u16(data + at))
        at += 2 + part.nbytes
        parts.tree_count += 1
        part = &parts.roots[0] + parts.tree_count
    return at == head.nbytes and parts.tree_count > 0 and data[0] == HEAD_FORMAT and parts.meta.nbytes <= MAX_META_BYTES


cdef inline Key root_of(const Head* parts, uint8_t number) noexcept:
    return parts.roots[number] if number < parts.tree_count else Key(NULL, 0)


cdef int likely_pages(uint8_t key_type, Key head, Key argument, uint32_t* hashes) noexcept:
    cdef uint64_t[MAX_LIKELY_PAGES] numbers
    cdef uint8_t[PAGE_KEY_BYTES] key
    cdef uint64_t prefix, collection = id_of(key_type, head)
    cdef Key sought = nothing()
    cdef int i, count = 0, limit = MAX_LIKELY_PAGES // 2 if key_type == KeyType.TYPE_SORTED_SET else 2
    cdef Head parts
    if not collection or not try_split_head(head, &parts):
        return 0
    if key_type in (KeyType.TYPE_HASH, KeyType.TYPE_SET) and 0 < argument.nbytes <= MAX_INLINE_KEY_BYTES:
        prefix = hash_name(argument)
        sought = Key(<const uint8_t*>&prefix, HASH_BYTES)
    for i in range(min(parts.tree_count, 2)):
        count += likely_children(parts.roots[i], sought, numbers + count, limit)
    for i in range(count):
        store_page_key(key, collection, numbers[i])
        hashes[i] = hash_key(key, PAGE_KEY_BYTES)
    return count


cdef inline PageStore store_of(Key head, Pages pages):
    """Return the pages of a head that `split_head` has accepted."""
    return new_store(pages, collection_id(head.at, head.nbytes), last_page(head.at))


cdef inline Tree opened_tree(Collection collection, int number):
    """Return a tree, or None if it is empty and has not been used."""
    if number < 2:
        return collection.second if number else collection.items
    return collection.third if number == 2 else collection.fourth


cdef Tree add_tree(Collection collection, int number, Key root):
    """Open one of the collection's trees."""
    cdef Tree tree = open_root(collection.store, <uint8_t>number, root)
    if tree.number == 0:
        collection.items = tree
    elif tree.number == 1:
        collection.second = tree
    elif tree.number == 2:
        collection.third = tree
    else:
        collection.fourth = tree
    collection.tree_count = max(collection.tree_count, number + 1)
    return tree


cdef int load(Collection collection, Key head, Pages pages) except -1:
    """Set the contents of a collection from a head, or empty it if that has no address."""
    cdef Head parts
    cdef int number
    collection.is_stored, collection.tree_count = head.at != NULL, 0
    if head.at == NULL:
        collection.store, collection.meta_len = new_store(pages, 0, 0), 0
        collection.second = collection.third = collection.fourth = None
        add_tree(collection, 0, nothing())
        return 0
    split_head(head, &parts)
    collection.store, collection.meta_len = store_of(head, pages), parts.meta.nbytes
    memcpy(collection.meta, parts.meta.at, parts.meta.nbytes)
    for number in range(parts.tree_count):
        if parts.roots[number].nbytes or not number:
            add_tree(collection, number, parts.roots[number])
    return 0


cdef Key encode_head(Collection collection, uint8_t* head) except *:
    """Store the roots of the trees, and encode the head in a buffer of MAX_HEAD_BYTES."""
    cdef Py_ssize_t root_len, room = INLINE_BYTES, nbytes = HEAD_BYTES + 2 + collection.meta_len, end = 0
    cdef int number
    cdef Tree tree
    store_u16(head + HEAD_BYTES, <uint16_t>collection.meta_len)
    memcpy(head + HEAD_BYTES + 2, collection.meta, collection.meta_len)
    for number in range(collection.tree_count):
        tree = opened_tree(collection, number)
        root_len = 0 if tree is None else tree.write_root(head + nbytes + 2, room)
        store_u16(head + nbytes, <uint16_t>root_len)
        room -= root_len
        nbytes += 2 + root_len
        if root_len or not number:
            end = nbytes
    head[0] = HEAD_FORMAT
    store_u64(head + 1, collection.store.collection)
    store_u64(head + 9, collection.store.last_page)
    return Key(head, end)


# -- opening -----------------------------------------------------------------------------------------------------------

cdef Collection new_collection(Context c, Key key, uint8_t key_type, Key head, uint64_t lease):
    cdef Collection collection = Collection.__new__(Collection)
    collection.context, collection.key, collection.key_type, collection.lease = c, key, key_type, lease
    load(collection, head, c.workspace)
    return collection


cdef Collection open_collection(Context c, Key key, uint8_t key_type):
    cdef Value value = c.inspect_typed(key, key_type)
    return None if value is None else new_collection(c, key, key_type, value.stored, value.lease)


cdef Collection open_or_create(Context c, Key key, uint8_t key_type):
    cdef Collection collection = open_collection(c, key, key_type)
    return create_collection(c, key, key_type) if collection is None else collection


cdef Collection create_collection(Context c, Key key, uint8_t key_type):
    return new_collection(c, key, key_type, nothing(), 0)


cdef Collection copy_collection(Context c, Collection source, Key key):
    cdef uint8_t[MAX_HEAD_BYTES] buffer
    cdef Collection copy = new_collection(c, key, source.key_type, encode_head(source, buffer), source.lease)
    cdef int number
    copy.is_stored = False
    if source.store.collection:
        copy.store.collection = c.workspace.new_collection_id()
        for number in range(source.tree_count):
            copy_pages(source.tree(number), copy.store)
    return copy


cdef Key read_hashed(Context c, Key key, Value value, uint8_t number, Key name) except *:
    cdef Head parts
    cdef Key found
    if value is None:
        return nothing()
    name = with_hash(c, name)
    split_head(value.stored, &parts)
    if find_in_place(c.workspace, id_of(value.key_type, value.stored), root_of(&parts, number), name, &found):
        return found
    c.workspace.borrowed = open_collection(c, key, value.key_type).tree(number).get(key_bytes(name))
    return nothing() if c.workspace.borrowed is None else borrow(c.workspace.borrowed)


cdef Key read_sole_root(Context c, Value value) except *:
    cdef Head parts
    cdef Key node = nothing()
    split_head(value.stored, &parts)
    if parts.tree_count == 1 and not read_root(c.workspace, id_of(value.key_type, value.stored), parts.roots[0], &node):
        raise corrupt(0)
    return node


# -- keys of items -----------------------------------------------------------------------------------------------------

cdef inline uint64_t mix(uint64_t state) noexcept:
    state *= 0x9E3779B97F4A7C15ULL
    return state ^ state >> 32


cdef uint64_t hash_name(Key name) noexcept:
    """Hash a field or a member. The hash is stored, so it must never change. Collisions are harmless."""
    cdef uint64_t state = mix(name.nbytes + 1)
    cdef Py_ssize_t at = 0
    while at + 8 <= name.nbytes:
        state = mix(state ^ load_u64(name.at + at))
        at += 8
    return mix(mix(state ^ load_partial(name.at + at, name.nbytes - at)))


cpdef bytes hashed(bytes name):
    """Return a name prefixed with its hash."""
    cdef uint64_t prefix = hash_name(borrow(name))
    return (<const char*>&prefix)[:HASH_BYTES] + name


cdef Key with_hash(Context c, Key name) except *:
    cdef uint64_t prefix = hash_name(name)
    return c.join(Key(<const uint8_t*>&prefix, HASH_BYTES), name)


cdef Py_ssize_t cursor_position(Tree tree, uint64_t cursor) except -1:
    """Return the position of the first key whose hash, as a big-endian number, is not less than a cursor."""
    cdef uint8_t[8] encoded
    if cursor >= HASH_END:
        return tree.count
    store_big_endian(encoded, cursor)
    return tree.lower_bound((<const char*>encoded)[8 - HASH_BYTES:8])


cdef list scan_hashed(Tree tree, uint64_t* cursor, Py_ssize_t count, bint long_values):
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
    return tree.items(start, stop, long_values, HASH_BYTES)


cpdef bytes encode_score(double score):
    """Encode a score so that the bytes sort as the numbers do."""
    cdef uint8_t[SCORE_BYTES] encoded
    return key_bytes(store_score(encoded, score))


cdef Key store_score(uint8_t* out, double score) noexcept:
    cdef uint64_t bits = 0
    if score != 0:
        memcpy(&bits, &score, SCORE_BYTES)
    store_big_endian(out, ~bits if bits & SIGN_BIT else bits | SIGN_BIT)
    return Key(out, SCORE_BYTES)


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

    cdef int store(self, Key key, Key head, Key tail, bint is_new) except -1:
        if head.at == NULL:
            del self.records[key_bytes(key)]
        else:
            self.records[key_bytes(key)] = key_bytes(head) + key_bytes(tail)
        return 0

    cdef uint64_t new_collection_id(self) except 0:
        self.last_id += 1
        return self.last_id


cdef Tree tree_in(bytes head, Pages pages, uint8_t number):
    cdef Head parts
    split_head(borrow(head), &parts)
    return open_root(store_of(borrow(head), pages), number, root_of(&parts, number))


def read_tree(bytes head not None, Pages pages not None, uint8_t number=0, Py_ssize_t start=0, stop=None):
    """Return the (key, value) items of a tree in [start, stop), which may extend beyond its end.

    Raises CorruptCollection, or Abort if the items exceed 256 MiB.
    """
    cdef Tree tree = tree_in(head, pages, number)
    cdef list flat = tree.items(start, tree.count if stop is None else min(stop, tree.count))
    return list(zip(flat[::2], flat[1::2]))


def open_head(bytes head not None, Pages pages not None):
    """Open a collection for reading only. It has no key and no context."""
    cdef Collection collection = Collection.__new__(Collection)
    load(collection, borrow(head), pages)
    return collection


def tree_count(bytes head not None, uint8_t number=0):
    """Return the number of items in a tree. It needs no pages."""
    return tree_in(head, None, number).count


def score_of(bytes encoded not None):
    """Decode the score at the start of a key or value of a sorted set."""
    if len(encoded) < SCORE_BYTES:
        raise ValueError(f"an encoded score has {SCORE_BYTES} bytes, got {len(encoded)}")
    return decode_score(encoded)
