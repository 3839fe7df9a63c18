"""The index of a sorted set: its second tree, from each member to its score.

A sorted set that is one leaf without long records has no index, and is searched linearly, like a listpack in Redis. It
gets one when it outgrows that leaf, and keeps it. A small one from an old store may have one too.
"""

from libc.stdint cimport uint8_t
from libc.string cimport memcpy

from fastkv._core.codes cimport KeyType
from fastkv._core.cursor cimport load_u32
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.collections.collection cimport (
    Collection, SCORE_BYTES, decode_score, read_hashed, read_sole_root, store_score, with_hash,
)
from fastkv._core.redis.collections.tree cimport Tree, TreeCursor, open_root, root_of, visit_all
from fastkv._core.redis.collections.tree_node cimport (
    ITEM_HEADER_BYTES, LEAF, MAX_INLINE_KEY_BYTES, Node, corrupt, new_store,
)
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.encoding.slices cimport are_equal, empty, nothing, skip
from fastkv._core.redis.staging.workspace cimport Value

from fastkv._core.redis.collections.collection import MemoryPages


cdef bint search_leaf(Key leaf, Key member, double* score) except -1:
    """Search the root of a sorted set without an index. Its values are empty, so an item's header is a key's length."""
    cdef Py_ssize_t at = 1, last = member.nbytes - 1
    cdef Key entry, name
    while at + ITEM_HEADER_BYTES <= leaf.nbytes:
        entry = Key(leaf.at + at + ITEM_HEADER_BYTES, load_u32(leaf.at + at))
        at += ITEM_HEADER_BYTES + entry.nbytes
        if at > leaf.nbytes or entry.nbytes < SCORE_BYTES:
            raise corrupt(0)
        name = skip(entry, SCORE_BYTES)
        # Members often share a prefix, so the last byte decides most comparisons.
        if name.nbytes == member.nbytes and (last < 0 or name.at[last] == member.at[last] and are_equal(name, member)):
            score[0] = decode_score(entry.at)
            return True
    if at != leaf.nbytes or leaf.at[0] != LEAF:
        raise corrupt(0)
    return False


cdef Node seek_member(Collection zset, Key member, double* score):
    cdef Node path
    if has_index(zset):
        path = zset.second.seek(with_hash(zset.context, member))
        if path.found:
            score[0] = decode_score(zset.second.value(path).at)
    else:
        path = root_of(zset.items)
        path.found = search_leaf(Key(path.base, path.nbytes), member, score)
    return path


cdef inline Key entry_of(Collection zset, Key member, double score) except *:
    """Return a key of tree 0, as a result of `Context.join`."""
    cdef uint8_t[SCORE_BYTES] encoded
    return zset.context.join(store_score(encoded, score), member)


cdef int put_member(Collection zset, Node path, Key member, double old_score, double score) except -1:
    cdef uint8_t[SCORE_BYTES] encoded
    if path.found:
        zset.items.discard(entry_of(zset, member, old_score))
    cdef Key entry = entry_of(zset, member, score)
    zset.items.set(zset.items.seek(entry), entry, empty())
    if has_index(zset):
        zset.second.set(path, with_hash(zset.context, member), store_score(encoded, score))
    elif not (zset.items.root.is_leaf and entry.nbytes <= MAX_INLINE_KEY_BYTES):
        fill_index(zset, zset.tree(INDEX))
    return 0


cdef bint add_member(Collection zset, Key member, double score) except -1:
    cdef double old_score = 0
    cdef Node path = seek_member(zset, member, &old_score)
    if path.found:
        return False
    put_member(zset, path, member, old_score, score)
    return True


cdef bint remove_member(Collection zset, Key member) except -1:
    cdef double score = 0
    cdef Node path = seek_member(zset, member, &score)
    if not path.found:
        return False
    if has_index(zset):
        zset.second.delete(path)
    return zset.items.discard(entry_of(zset, member, score))


cdef int unindex(Collection zset, Key member) except -1:
    if has_index(zset):
        zset.second.discard(with_hash(zset.context, member))
    return 0


cdef Tree fill_index(Collection zset, Tree index):
    """Add all members to an empty tree, and return it."""
    cdef TreeCursor entries = visit_all(zset.items)
    cdef uint8_t[SCORE_BYTES] score
    cdef Key entry, name
    while entries.advance():
        entry = entries.key()
        if entry.nbytes < SCORE_BYTES:
            raise corrupt(0)
        memcpy(score, entry.at, SCORE_BYTES)
        name = with_hash(zset.context, skip(entry, SCORE_BYTES))
        index.set(index.seek(name), name, Key(&score[0], SCORE_BYTES))
    return index


cdef bint read_score(Context c, Key key, Key member, double* score) except -1:
    cdef Value value = c.inspect_typed(key, KeyType.TYPE_SORTED_SET)
    if value is None:
        return False
    cdef Key leaf = read_sole_root(c, value)
    if leaf.at != NULL:
        return search_leaf(leaf, member, score)
    cdef Key encoded = read_hashed(c, key, value, INDEX, member)
    if encoded.at != NULL:
        score[0] = decode_score(encoded.at)
    return encoded.at != NULL


cdef Tree read_index(Collection zset):
    if has_index(zset):
        return zset.second
    return fill_index(zset, open_root(new_store(MemoryPages({}), 0, 0), INDEX, nothing()))
