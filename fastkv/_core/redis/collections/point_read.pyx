"""Reads of one item, such as HGET, which search the pages where they are stored.

A `Tree` copies and parses each page on its path, so that it can edit them. That would take half the time of such a
read. This search gives up on everything unusual: long records and invalid pages.
"""

from libc.stdint cimport uint64_t, uint8_t
from libc.string cimport memcmp

from fastkv._core.cursor cimport load_u16
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.collections.tree_node cimport (
    INNER, IS_LONG, ITEM_HEADER_BYTES, LEAF, LINK_BYTES, MAX_DEPTH, PAGED_ROOT, load_number,
)
from fastkv._core.redis.staging.workspace cimport Workspace
from fastkv._core.state.pages cimport PAGE_KEY_BYTES, store_page_key


cdef inline int compare(const uint8_t* left, Py_ssize_t left_len, Key right) noexcept nogil:
    cdef int order
    if left_len and left[0] != right.at[0]:     # decides most comparisons of hashed keys
        return left[0] - right.at[0]
    order = memcmp(left, right.at, min(left_len, right.nbytes))
    return order or (left_len > right.nbytes) - (left_len < right.nbytes)


cdef bint search_node(Key node, Key key, Key* value) noexcept nogil:
    """Find a key's value in a leaf, or the link to its child in an inner node. Return False to give up."""
    cdef bint is_leaf = node.at[0] & 0xF0 == LEAF
    cdef Py_ssize_t at = 1, key_len, value_len
    cdef int order
    value[0] = Key(NULL, 0)
    while at + ITEM_HEADER_BYTES <= node.nbytes:
        key_len, value_len = load_u16(node.at + at), load_u16(node.at + at + 2)
        at += ITEM_HEADER_BYTES
        if (key_len | value_len) & IS_LONG or at + key_len + value_len > node.nbytes:
            return False
        order = compare(node.at + at, key_len, key)
        if order > 0 and (is_leaf or value.at != NULL):
            return True
        if not is_leaf or order == 0:
            value[0] = Key(node.at + at + key_len, value_len)
            if is_leaf:
                return True
        at += key_len + value_len
    return at == node.nbytes


cdef bint read_page(Workspace workspace, uint64_t collection, uint64_t number, Key* page) except -1:
    cdef uint8_t[PAGE_KEY_BYTES] key
    store_page_key(key, collection, number)
    workspace.lookup(Key(&key[0], PAGE_KEY_BYTES), page)
    return page.nbytes > 0


cdef bint read_root(Workspace workspace, uint64_t collection, Key root, Key* node) except -1:
    node[0] = root
    if root.nbytes and root.at[0] == PAGED_ROOT:
        return root.nbytes == 1 + LINK_BYTES and read_page(workspace, collection, load_number(root.at + 1), node)
    return root.nbytes > 0


cdef bint find_in_place(Workspace workspace, uint64_t collection, Key root, Key key, Key* value) except -1:
    cdef Key node
    cdef int _
    if not read_root(workspace, collection, root, &node):
        return False
    for _ in range(MAX_DEPTH):
        if node.at[0] & 0xF0 == LEAF:
            return search_node(node, key, value)
        if node.at[0] & 0xF0 != INNER or not search_node(node, key, value):
            return False
        if value.nbytes != LINK_BYTES or not read_page(workspace, collection, load_number(value.at), &node):
            return False
    return False


cdef int likely_children(Key root, Key key, uint64_t* numbers, int limit) noexcept:
    cdef Py_ssize_t at = 1
    cdef int count = 0
    cdef Key link
    if root.nbytes == 1 + LINK_BYTES and root.at[0] == PAGED_ROOT:
        numbers[0] = load_number(root.at + 1)
        return 1
    if not root.nbytes or root.at[0] & 0xF0 != INNER:
        return 0
    if key.nbytes and search_node(root, key, &link) and link.nbytes == LINK_BYTES:
        numbers[0] = load_number(link.at)
        return 1
    while at + ITEM_HEADER_BYTES <= root.nbytes:
        at += ITEM_HEADER_BYTES + load_u16(root.at + at) + LINK_BYTES
        if at <= root.nbytes:
            count = min(count + 1, limit)
            numbers[count - 1] = load_number(root.at + at - LINK_BYTES)
    return count
