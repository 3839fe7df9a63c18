"""Merges any number of trees with a binary heap. All sets share one order, so their union needs no table of members."""

cimport cython

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.collections.tree cimport Tree, TreeCursor, first_bytes, visit_all


@cython.final
cdef class TreeMerge:
    """See tree_merge.pxd."""

    cdef bint advance(self) except -1:
        cdef Head* heap = <Head*>self.heap.data
        if self.source >= 0 and self.heap.length:
            if self.cursor.advance():
                heap[0].prefix = self.cursor.key_prefix()
            else:
                self.heap.length -= sizeof(Head)
                heap[0] = heap[count_heads(self)]
            sift_down(self, 0)
        if not self.heap.length:
            return False
        self.cursor = self.cursors[heap[0].source]
        self.is_repeated = (
            self.source >= 0 and heap[0].prefix == first_bytes(self.key.at, self.key.nbytes)
            and not self.cursor.compare(self.key))
        self.source = heap[0].source
        if not self.is_repeated:
            self.key = copy_key(self.cursor, self.key_copy)
        return True


cdef inline Py_ssize_t count_heads(TreeMerge merge) noexcept:
    return <size_t>merge.heap.length // sizeof(Head)


cdef inline Key copy_key(TreeCursor cursor, WriteBuffer buffer) except *:
    cdef Key key = cursor.key()
    buffer.length = 0
    buffer.put(key.at, key.nbytes)
    return Key(buffer.data, key.nbytes)


cdef inline bint precedes(TreeMerge merge, Head left, Head right) except -1:
    if left.prefix != right.prefix:
        return left.prefix < right.prefix
    cdef Key key = copy_key(merge.cursors[right.source], merge.compared)
    cdef int order = (<TreeCursor>merge.cursors[left.source]).compare(key)
    return order < 0 if order else left.source < right.source


cdef int sift_down(TreeMerge merge, Py_ssize_t at) except -1:
    cdef Head* heap = <Head*>merge.heap.data
    cdef Py_ssize_t child = 2 * at + 1, count = count_heads(merge)
    while child < count:
        child += child + 1 < count and precedes(merge, heap[child + 1], heap[child])
        if not precedes(merge, heap[child], heap[at]):
            break
        heap[at], heap[child] = heap[child], heap[at]
        at, child = child, 2 * child + 1
    return 0


cdef TreeMerge merge_trees(list trees):
    cdef TreeMerge merge = TreeMerge.__new__(TreeMerge)
    cdef TreeCursor cursor
    cdef Py_ssize_t at
    cdef Tree tree
    merge.heap, merge.key_copy, merge.compared = WriteBuffer(), WriteBuffer(), WriteBuffer()
    merge.cursors, merge.source = [], -1
    for tree in trees:
        cursor = None if tree is None else visit_all(tree)
        if cursor is not None and cursor.advance():
            (<Head*>merge.heap.extend(sizeof(Head)))[0] = Head(cursor.key_prefix(), len(merge.cursors))
        merge.cursors.append(cursor)
    for at in range(count_heads(merge) // 2 - 1, -1, -1):
        sift_down(merge, at)
    return merge
