"""A counted B+tree. `tree_node.pyx` has their format, and docs/adr/0065 the reasons.

An operation descends once, which gives a leaf that is linked to its ancestors. It edits the leaf, and `write_path` then
splits, merges or recounts the nodes up to the root. The root is written last, and may go into the head.
"""

cimport cython
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcmp, memcpy

from fastkv._core.cursor cimport load_u16
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.limits cimport Limit
from fastkv._core.redis.collections.tree_node cimport (
    INNER, IS_LONG, ITEM_HEADER_BYTES, LEAF, LENGTH_MASK, LINK_BYTES, MAX_DEPTH, MAX_INLINE_KEY_BYTES,
    MAX_INLINE_VALUE_BYTES, MAX_ITEM_BYTES, NUMBER_BYTES, Node, PAGED_ROOT, PAGE_BYTES, PREFIX_BYTES, PageStore,
    corrupt, encode_item, load_number, new_node, store_number,
)
from fastkv._core.redis.encoding.slices cimport are_equal, borrow, empty, nothing, skip

cdef enum:
    MAX_INLINE_INNER_BYTES = 256    # a head is logged for each command, and a page once per entry
    ITEMS_PER_WORK = 2              # of a cursor
    OBJECT_BYTES = 40               # counted for each key and value of a result

cdef enum Edge:                     # where in the tree an item was added
    MIDDLE
    FRONT
    BACK


@cython.final
@cython.freelist(8)
@cython.no_gc
cdef class Tree:
    """A sequence of items. See tree.pxd for the methods."""

    cdef Node seek(self, Key key):
        return seek_key(self, key, True)

    cdef Node seek_at(self, Py_ssize_t position):
        check_range(self, position, position + 1)
        return seek_position(self, position, nothing(), True)

    cdef Key key(self, Node path) except *:
        return key_of(self, path.item(path.index))

    cdef Key value(self, Node path) except *:
        return value_of(self, path.item(path.index))

    cdef Py_ssize_t value_length(self, Node path) except -1:
        cdef uint64_t page = value_page(path.item(path.index))
        return self.store.length_of_long(page) if page else self.value(path).nbytes

    cdef bint set(self, Node path, Key key, Key value) except -1:
        if not path.found:
            insert(self, path, key, value)
        elif are_equal(self.value(path), value):
            self.store.changed = True       # as in Redis, this still counts as a write
        else:
            replace(self, path, value)
        return not path.found

    cdef int delete(self, Node path) except -1:
        return remove(self, path, 1)

    cdef bint discard(self, Key key) except -1:
        cdef Node path = self.seek(key)
        return path.found and remove(self, path, 1) > 0

    cdef int insert(self, Py_ssize_t position, Key key, Key value) except -1:
        check_range(self, position, position)
        return insert(self, seek_position(self, position, key, True), key, value)

    cdef int append(self, Key key, Key value) except -1:
        return self.insert(self.count, key, value)

    cdef Py_ssize_t write_root(self, uint8_t* out, Py_ssize_t room) except -1:
        self.store.flush()
        if self.root_changed or (self.count and not self.root_page):
            # A root returns to the head only with room to spare, so that it does not move with every command.
            room = room if self.root.is_leaf else min(room, <Py_ssize_t>MAX_INLINE_INNER_BYTES)
            if not self.count or self.root.nbytes <= (room // 2 if self.root_page else room):
                if self.root_page:
                    self.store.delete(self.root_page)
                self.root_page = 0
            else:
                self.root_page = self.root_page or self.store.allocate()
                write_page(self.store, self.root_page, self.root)
            self.root_changed = False
        if self.root_page:
            out[0] = PAGED_ROOT
            store_number(out + 1, self.root_page)
            store_number(out + 1 + NUMBER_BYTES, self.count)
            return 1 + LINK_BYTES
        if not self.count:
            return 0
        memcpy(out, self.root.base, self.root.nbytes)
        return self.root.nbytes

    # -- with copies ---------------------------------------------------------------------------------------------------

    cpdef Py_ssize_t lower_bound(self, bytes key) except -1:
        return position_of(self.seek(borrow(key)))

    cpdef Py_ssize_t find(self, bytes key) except -2:
        cdef Node path = self.seek(borrow(key))
        return position_of(path) if path.found else -1

    cpdef bytes get(self, bytes key):
        return found_value(self, self.seek(borrow(key)))

    cpdef bytes put(self, bytes key, bytes value):
        cdef Node path = self.seek(borrow(key))
        cdef bytes previous = found_value(self, path)
        self.set(path, borrow(key), borrow(value))
        return previous

    cpdef bytes pop(self, bytes key):
        cdef Node path = self.seek(borrow(key))
        cdef bytes value = found_value(self, path)
        if path.found:
            self.delete(path)
        return value

    cpdef bytes key_at(self, Py_ssize_t position):
        cdef Node path = self.seek_at(position)
        return key_bytes(self.key(path))

    cpdef bytes value_at(self, Py_ssize_t position):
        cdef Node path = self.seek_at(position)
        return key_bytes(self.value(path))

    cpdef list items(self, Py_ssize_t start, Py_ssize_t stop, bint long_values=True, Py_ssize_t skipped_bytes=0):
        cdef TreeCursor cursor = visit_range(self, start, stop)
        cdef Py_ssize_t nbytes = 0
        cdef list result = []
        cdef bytes key, value
        cdef Key whole
        while cursor.advance():
            whole = cursor.key()
            key = key_bytes(skip(whole, min(skipped_bytes, whole.nbytes)))
            value = key_bytes(cursor.value()) if long_values or not value_page(cursor.leaf.item(cursor.index)) else b""
            nbytes += len(key) + len(value) + 2 * OBJECT_BYTES
            self.store.pages.check(Limit.INTERMEDIATE_MEMORY, nbytes)
            result.append(key)
            result.append(value)
        return result

    cpdef int insert_at(self, Py_ssize_t position, bytes key, bytes value) except -1:
        return self.insert(position, borrow(key), borrow(value))

    cpdef int replace_at(self, Py_ssize_t position, bytes value) except -1:
        return replace(self, self.seek_at(position), borrow(value))

    cpdef int delete_range(self, Py_ssize_t start, Py_ssize_t stop) except -1:
        cdef Node node
        if start < stop:
            check_range(self, start, stop)
        while start < stop:
            node = seek_position(self, start, nothing(), True)
            while node.parent is not None and node.index == 0 and node.total <= stop - start:
                node = node.parent          # whole subtrees are removed from their parent, in one edit
            stop -= remove(self, node, stop - start)
        return 0

    def flush(self, Py_ssize_t room):
        """Return the result of `write_root`."""
        cdef uint8_t[2 * PAGE_BYTES] root
        return (<const char*>root)[:self.write_root(root, room)]


cdef inline bytes found_value(Tree tree, Node path):
    return key_bytes(tree.value(path)) if path.found else None


cdef Tree open_root(PageStore store, uint8_t number, Key root):
    cdef Tree tree = Tree.__new__(Tree)
    tree.store, tree.number = store, number
    if not root.nbytes:
        return tree
    if root.at[0] == LEAF + number or root.at[0] == INNER + number:
        tree.root = new_node(0, root)
        tree.count = tree.root.total
        if not tree.count and not tree.root.is_leaf:
            raise corrupt(0)
    elif root.at[0] == PAGED_ROOT and root.nbytes == 1 + LINK_BYTES and load_number(root.at + 1):
        tree.root_page, tree.count = load_number(root.at + 1), load_number(root.at + 1 + NUMBER_BYTES)
    else:
        raise corrupt(0)
    return tree


def open_tree(PageStore store not None, uint8_t number, bytes root not None):
    """Open a tree from the result of `Tree.flush`, which is empty for an empty tree."""
    return open_root(store, number, Key(root, len(root)))


cdef int check_range(Tree tree, Py_ssize_t start, Py_ssize_t stop) except -1:
    if start < 0 or stop > tree.count:
        raise IndexError(f"positions {start} to {stop} are not within a tree of {tree.count} items")
    return 0


# -- nodes and items ---------------------------------------------------------------------------------------------------

cdef inline int make_empty(Tree tree, Node node, uint8_t kind) except -1:
    kind += tree.number
    return node.load(Key(&kind, 1))


cdef inline int write_page(PageStore store, uint64_t number, Node node) except -1:
    return store.write(number, node.base[0], node.slice(0, node.size))


cdef inline int check_node(Tree tree, Node node, Py_ssize_t total) except -1:
    """Check that a node has the count that refers to it. Positions are then safe to follow."""
    if node.total != total or not total or node.base[0] & 0x0F != tree.number:
        raise corrupt(node.number)
    return 0


cdef Node root_of(Tree tree):
    cdef uint8_t kind = LEAF + tree.number
    cdef Node root
    if tree.root is None and tree.root_page:
        root = new_node(tree.root_page, tree.store.read(tree.root_page))
        check_node(tree, root, tree.count)
        tree.root = root
    elif tree.root is None:
        tree.root = new_node(0, Key(&kind, 1))
    tree.store.pages.spend(2)
    return tree.root


cdef inline Node child_of(Tree tree, Node parent, Py_ssize_t i, bint is_reused):
    cdef Node child = tree.store.read_node(parent.child_page(i), is_reused)
    check_node(tree, child, parent.weight(i))
    if parent.depth == MAX_DEPTH:
        raise corrupt(child.number)
    child.parent, child.depth = parent, parent.depth + 1
    return child


cdef inline uint64_t key_page(const uint8_t* item) noexcept:
    """Return the page number of the long key of an item in a leaf, or 0."""
    return load_number(item + ITEM_HEADER_BYTES + PREFIX_BYTES) if load_u16(item) & IS_LONG else 0


cdef inline uint64_t value_page(const uint8_t* item) noexcept:
    return load_number(value_address(item)) if load_u16(item + 2) & IS_LONG else 0


cdef inline Key key_of(Tree tree, const uint8_t* item) except *:
    if load_u16(item) & IS_LONG:
        return tree.store.read_long(key_page(item))
    return Key(item + ITEM_HEADER_BYTES, load_u16(item))


cdef inline Key value_of(Tree tree, const uint8_t* item) except *:
    if load_u16(item + 2) & IS_LONG:
        return tree.store.read_long(value_page(item))
    return Key(value_address(item), load_u16(item + 2))


# -- searching ---------------------------------------------------------------------------------------------------------

cdef inline int compare_bytes(const uint8_t* left, Py_ssize_t left_len, Key right) noexcept:
    cdef int order = memcmp(left, right.at, min(left_len, right.nbytes))
    if order:
        return 1 if order > 0 else -1
    return (left_len > right.nbytes) - (left_len < right.nbytes)


cdef int compare(Tree tree, Node node, Py_ssize_t i, Key key) except -2:
    """Return -1, 0 or 1 as the key or separator of an item is less than, equal to or greater than `key`."""
    cdef const uint8_t* item = node.item(i)
    cdef Key whole
    if not load_u16(item) & IS_LONG:
        return compare_bytes(item + ITEM_HEADER_BYTES, load_u16(item), key)
    if key.nbytes < PREFIX_BYTES or memcmp(item + ITEM_HEADER_BYTES, key.at, PREFIX_BYTES):
        return compare_bytes(item + ITEM_HEADER_BYTES, PREFIX_BYTES, key)
    while not node.is_leaf:
        node, i = child_of(tree, node, i, True), 0
    whole = key_of(tree, node.item(i))
    return compare_bytes(whole.at, whole.nbytes, key)


cdef Node seek_key(Tree tree, Key key, bint is_reused):
    """Return the path to a key, or to the place for it."""
    cdef Node node = root_of(tree)
    cdef uint64_t found, sought = first_bytes(key.at, key.nbytes)       # they decide for hashes and scores
    cdef Py_ssize_t low, high, middle
    cdef int order
    while True:
        low, high, order = 0 if node.is_leaf else 1, node.size, 1
        while low < high and order:
            middle = (low + high) >> 1
            found = first_bytes(node.item(middle) + ITEM_HEADER_BYTES, load_u16(node.item(middle)))
            order = 1 if found > sought else -1 if found < sought else compare(tree, node, middle, key)
            if order > 0:
                high = middle
            else:
                low = middle + 1
        if node.is_leaf:            # `low` is the first item that is greater
            node.found = order == 0
            node.index = low - node.found
            return node
        node.index = low - 1
        node = child_of(tree, node, node.index, is_reused)


cdef Node seek_position(Tree tree, Py_ssize_t position, Key new_key, bint is_reused):
    """Return the path to a position. Between two children, the separator decides where a `new_key` belongs."""
    cdef Node node = root_of(tree)
    cdef Py_ssize_t i
    while not node.is_leaf:
        if position == node.total:
            i = node.size - 1
            position = node.weight(i)
        else:
            i = 0
            while position >= node.weight(i):
                position -= node.weight(i)
                i += 1
            if i and not position and new_key.at != NULL and compare(tree, node, i, new_key) > 0:
                i -= 1
                position = node.weight(i)
        node.index = i
        node = child_of(tree, node, i, is_reused)
    node.index = position
    return node


cdef Py_ssize_t position_of(Node leaf) except -1:
    cdef Py_ssize_t i, position = leaf.index
    cdef Node node = leaf.parent
    while node is not None:
        for i in range(node.index):
            position += node.weight(i)
        node = node.parent
    return position


# -- cursors -----------------------------------------------------------------------------------------------------------

@cython.freelist(8)
@cython.no_gc
cdef class TreeCursor:
    """A cursor over the items of a tree. See tree.pxd."""

    cdef bint next_leaf(self) except -1:
        if self.start >= self.stop:
            return False
        cdef bint ascends = self.step > 0
        cdef Node leaf = seek_position(self.tree, self.start if ascends else self.stop - 1, nothing(), False)
        cdef Py_ssize_t count = min(self.stop - self.start, leaf.size - leaf.index if ascends else leaf.index + 1)
        self.leaf, self.index, self.last = leaf, leaf.index, leaf.index + self.step * (count - 1)
        if ascends:
            self.start += count
        else:
            self.stop -= count
        self.tree.store.pages.spend(1 + count // ITEMS_PER_WORK)
        return True

    cdef bint skip_to(self, Key key) except -1:
        """Walk within a leaf, and descend only to leave it. That merges trees of similar size, and probes larger ones.
        """
        cdef uint64_t sought = first_bytes(key.at, key.nbytes)
        cdef int order
        self.tree.store.pages.spend(1)
        while self.leaf is not None and self.index < self.leaf.size:
            if self.key_prefix() > sought:
                return False
            if self.key_prefix() == sought and (order := self.compare(key)) >= 0:
                return order == 0
            self.index += 1
        self.leaf = seek_key(self.tree, key, False)
        self.index = self.leaf.index
        return self.leaf.found

    cdef int compare(self, Key key) except -2:
        return compare(self.tree, self.leaf, self.index, key)

    cdef Key read_long_key(self) except *:
        return key_of(self.tree, self.leaf.item(self.index))

    cdef Key read_long_value(self) except *:
        return value_of(self.tree, self.leaf.item(self.index))


cdef TreeCursor visit_range(Tree tree, Py_ssize_t start, Py_ssize_t stop, bint reverse=False):
    cdef TreeCursor cursor = TreeCursor.__new__(TreeCursor)
    if start < stop:
        check_range(tree, start, stop)
    cursor.tree, cursor.start, cursor.stop, cursor.step = tree, start, stop, -1 if reverse else 1
    return cursor


cdef TreeCursor visit_all(Tree tree):
    return visit_range(tree, 0, tree.count)


# -- editing a leaf ----------------------------------------------------------------------------------------------------

cdef Key leaf_item(Tree tree, uint8_t* out, int key_field, const uint8_t* key, Key value) except *:
    """Encode an item. A long value is written to a record of its own."""
    cdef uint8_t[NUMBER_BYTES] number
    if value.nbytes <= MAX_INLINE_VALUE_BYTES:
        return encode_item(out, key_field, key, <int>value.nbytes, value.at)
    store_number(number, tree.store.write_long(value))
    return encode_item(out, key_field, key, IS_LONG + NUMBER_BYTES, number)


cdef int insert(Tree tree, Node leaf, Key key, Key value) except -1:
    cdef uint8_t[PREFIX_BYTES + NUMBER_BYTES] reference
    cdef uint8_t[MAX_ITEM_BYTES] buffer
    cdef Edge edge = edge_of(leaf)
    cdef Key item
    if key.nbytes <= MAX_INLINE_KEY_BYTES:
        item = leaf_item(tree, buffer, <int>key.nbytes, key.at, value)
    else:
        memcpy(reference, key.at, PREFIX_BYTES)
        store_number(reference + PREFIX_BYTES, tree.store.write_long(key))
        item = leaf_item(tree, buffer, IS_LONG + PREFIX_BYTES + NUMBER_BYTES, reference, value)
    leaf.splice(leaf.index, leaf.index, item)
    return write_path(tree, leaf, edge, False)


cdef Edge edge_of(Node leaf) noexcept:
    cdef bint first = leaf.index == 0, last = leaf.index == leaf.size
    cdef Node node = leaf.parent
    while node is not None and (first or last):
        first, last = first and node.index == 0, last and node.index == node.size - 1
        node = node.parent
    return BACK if last else FRONT if first else MIDDLE


cdef int replace(Tree tree, Node leaf, Key value) except -1:
    cdef const uint8_t* item = leaf.item(leaf.index)
    cdef uint8_t[MAX_ITEM_BYTES] buffer
    cdef Py_ssize_t before = leaf.nbytes
    if value_page(item):
        tree.store.delete(value_page(item))
    leaf.splice(leaf.index, leaf.index + 1, leaf_item(tree, buffer, load_u16(item), item + ITEM_HEADER_BYTES, value))
    return write_path(tree, leaf, MIDDLE, leaf.nbytes < before)


cdef Py_ssize_t remove(Tree tree, Node node, Py_ssize_t limit) except -1:
    """Remove items or subtrees of a node from its `index`, up to `limit` items of the tree, and return how many."""
    cdef Py_ssize_t stop = node.index, removed = 0
    while stop < node.size and removed + node.weight(stop) <= limit:
        removed += node.weight(stop)
        stop += 1
    transfer(tree, node, node.index, stop, None)
    node.splice(node.index, stop, empty())
    write_path(tree, node, MIDDLE, True)
    return removed


cdef int transfer(Tree tree, Node node, Py_ssize_t start, Py_ssize_t stop, PageStore target) except -1:
    """Copy all pages below some items of a node to `target`, or delete them if that is None."""
    cdef Py_ssize_t i
    cdef Node child
    for i in range(start, stop):
        if node.is_leaf:
            if key_page(node.item(i)):
                transfer_long(tree, key_page(node.item(i)), target)
            if value_page(node.item(i)):
                transfer_long(tree, value_page(node.item(i)), target)
        else:
            child = child_of(tree, node, i, False)
            transfer(tree, child, 0, child.size, target)
            if target is None:
                tree.store.delete(child.number)
            else:
                write_page(target, child.number, child)
    return 0


cdef int transfer_long(Tree tree, uint64_t number, PageStore target) except -1:
    if target is None:
        return tree.store.delete(number)
    cdef Key page = tree.store.read(number)
    return target.write(number, page.at[0], skip(page, 1))


cdef int copy_pages(Tree tree, PageStore target) except -1:
    cdef Node root = root_of(tree)
    if tree.root_page:
        write_page(target, tree.root_page, root)
    return transfer(tree, root, 0, root.size, target)


# -- keeping the tree balanced -----------------------------------------------------------------------------------------

cdef inline bint fits(Tree tree, Node node, Py_ssize_t size, Py_ssize_t nbytes, int quarters) noexcept:
    """Return whether `size` items of `nbytes` fill at most some quarters of a page like `node`."""
    return 4 * nbytes <= quarters * PAGE_BYTES and (4 if node.is_leaf else 8) * size <= quarters * tree.store.max_items


cdef int write_path(Tree tree, Node node, Edge edge, bint shrunk) except -1:
    """Write an edited node, and update its ancestors."""
    cdef uint8_t[MAX_ITEM_BYTES] links
    cdef Node parent = node.parent
    tree.store.changed = True
    while parent is not None:
        if not node.size:
            tree.store.delete(node.number)
            parent.splice(parent.index, parent.index + 1, empty())
        elif not fits(tree, node, node.size, node.nbytes, 4):
            parent.splice(parent.index, parent.index + 1, split(tree, node, parent.item(parent.index), edge, links))
        elif not (shrunk and fits(tree, node, node.size, node.nbytes, 1) and merge_with_sibling(tree, node)):
            tree.store.write_node(node)
            if node.total == parent.weight(parent.index):
                return 0
            parent.add_to_count(node.total - parent.weight(parent.index))
        node, parent = parent, parent.parent
    return set_root(tree, node, edge)


cdef int set_root(Tree tree, Node root, Edge edge) except -1:
    cdef uint8_t[ITEM_HEADER_BYTES] no_separator = [0, 0, 0, 0]
    cdef uint8_t[MAX_ITEM_BYTES] buffer
    cdef Node child
    cdef Key links
    root.number = 0                 # the halves of a split both get new pages
    if not root.size:
        make_empty(tree, root, LEAF)
    elif not fits(tree, root, root.size, root.nbytes, 4):
        links = split(tree, root, no_separator, edge, buffer)
        make_empty(tree, root, INNER)
        root.splice(0, 0, links)
    while not root.is_leaf and root.size == 1:
        child = child_of(tree, root, 0, True)
        tree.store.delete(child.number)
        root.load(Key(child.base, child.nbytes))
    tree.count, tree.root_changed = root.total, True
    return 0


cdef Key link_to(uint8_t* out, int separator_field, const uint8_t* item, uint64_t page, Py_ssize_t total) noexcept:
    """Encode an item of an inner node, whose separator is the start of another item's key."""
    cdef uint8_t[LINK_BYTES] link
    store_number(link, page)
    store_number(link + NUMBER_BYTES, total)
    return encode_item(out, separator_field, item + ITEM_HEADER_BYTES, LINK_BYTES, link)


cdef Key split(Tree tree, Node node, const uint8_t* old_link, Edge edge, uint8_t* out) except *:
    """Write an overfull node as two pages, and return the items that replace `old_link` in its parent."""
    cdef Py_ssize_t i, cut = split_point(tree, node, edge), left_total = 0
    cdef uint64_t left = node.number or tree.store.allocate(), right = tree.store.allocate()
    cdef int separator_field = load_u16(node.item(cut))
    if node.is_leaf:
        separator_field = shortest_separator(node.item(cut - 1), node.item(cut))
    if 2 * node.offsets[cut] < node.nbytes:      # the larger half keeps the page, because it is logged as a patch
        left, right = right, left
    for i in range(cut):
        left_total += node.weight(i)
    tree.store.write(left, node.base[0], node.slice(0, cut))
    tree.store.write(right, node.base[0], node.slice(cut, node.size))
    cdef Key links = link_to(out, load_u16(old_link), old_link, left, left_total)
    links.nbytes += link_to(out + links.nbytes, separator_field, node.item(cut), right, node.total - left_total).nbytes
    return links


cdef Py_ssize_t split_point(Tree tree, Node node, Edge edge) noexcept:
    """Return the first item of the right half. At an edge of the tree, the other half stays full."""
    cdef Py_ssize_t cut = 1, nbytes = node.nbytes
    if edge == BACK:
        return node.size - 1
    while cut < node.size - 1 and (
            not fits(tree, node, node.size - cut, 1 + nbytes - node.offsets[cut], 4)
            or (edge == MIDDLE and 2 * node.offsets[cut + 1] <= nbytes + 1)):
        cut += 1
    return cut


cdef int shortest_separator(const uint8_t* left, const uint8_t* right) noexcept:
    """Return the length field for the shortest prefix of the key of `right` that is greater than that of `left`."""
    cdef int right_len = load_u16(right) & LENGTH_MASK, common = 0
    cdef int limit = min(load_u16(left) & LENGTH_MASK, right_len, <int>PREFIX_BYTES)
    while common < limit and left[ITEM_HEADER_BYTES + common] == right[ITEM_HEADER_BYTES + common]:
        common += 1
    return IS_LONG + PREFIX_BYTES if common == PREFIX_BYTES else min(common + 1, right_len)


cdef bint merge_with_sibling(Tree tree, Node node) except -1:
    """Merge an underfull node with a sibling, if one has room, and update the parent."""
    cdef Node parent = node.parent
    cdef Py_ssize_t i = parent.index
    if i > 0 and merge(tree, child_of(tree, parent, i - 1, True), node, i - 1):
        return True
    return i + 1 < parent.size and merge(tree, node, child_of(tree, parent, i + 1, True), i)


cdef bint merge(Tree tree, Node left, Node right, Py_ssize_t i) except -1:
    """Merge children `i` and `i + 1` of a node, unless the result would soon split again."""
    cdef Node parent = left.parent
    cdef const uint8_t* link = parent.item(i + 1)
    cdef uint8_t[MAX_ITEM_BYTES] buffer
    cdef uint64_t kept = left.number, freed = right.number
    if not fits(tree, left, left.size + right.size, left.nbytes + right.nbytes, 3):
        return False
    if not right.is_leaf:           # its first separator starts to matter
        right.splice(0, 1, link_to(buffer, load_u16(link), link, right.child_page(0), right.weight(0)))
    if left.nbytes < right.nbytes:
        kept, freed = freed, kept
    left.splice(left.size, left.size, right.slice(0, right.size))
    write_page(tree.store, kept, left)
    tree.store.delete(freed)
    link = parent.item(i)
    parent.splice(i, i + 2, link_to(buffer, load_u16(link), link, kept, left.total))
    return True
