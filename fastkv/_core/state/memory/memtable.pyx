"""The ordered memtable: an insert-only B+tree in an arena. See `memtable.pxd` for the design."""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memmove, memset

from fastkv._core.codes cimport RECORD_HEADER_BYTES
from fastkv._core.cursor cimport store_u64
from fastkv._core.internal_key cimport hash_key
from fastkv._core.state.memory.arena cimport Arena
from fastkv._core.state.memory.btree_node cimport child_for, count_not_above, insert_into_leaf, prefix_of, set_bounds
from fastkv._core.state.memory.prefetch cimport prefetch, prefetch_all

cdef Py_ssize_t MANY_KEYS = 1 << 15     # more than fit in the CPU caches
cdef Py_ssize_t MANY_BYTES = 2 << 20    # likewise, for the larger records of collections
cdef Py_ssize_t FEW_KEYS = 1 << 10
cdef Py_ssize_t LEAF_BYTES = sizeof(Node) - FANOUT * sizeof(Node*)        # `children` is the last member
cdef uint64_t NO_REVISION_LIMIT = <uint64_t>-1
cdef size_t FIRST_CELLS = 8

cdef enum:
    RECORD_LINES = 4                # cache lines covered by a slot and a small record
    SEARCHED_LINES = 5              # cache lines of a node that a search reads
    SLOTS_PER_LINE = 8
    SAMPLED_LEAVES = 256


cdef void step_forward(TreePosition* position) noexcept nogil:
    position.at += 1
    if position.at >= position.leaf.count:
        position.leaf = position.leaf.next
        position.at = 0


cdef void step_back(TreePosition* position) noexcept nogil:
    position.at -= 1
    if position.at < 0:
        position.leaf = position.leaf.previous
        if position.leaf != NULL:
            position.at = position.leaf.count - 1


cdef Record* visible(Slot* slot, uint64_t revision) noexcept nogil:
    """Return the key's newest record at or before `revision`, or NULL."""
    cdef Record* record = slot.newest
    while record != NULL and record_revision(record) > revision:
        record = record.older
    return record


cdef void insert_cell(Part* part, Cell cell) noexcept nogil:
    """Store a cell in the first free position for its hash."""
    cdef size_t at = cell.hash & part.mask
    while part.cells[at].slot != NULL:
        at = (at + 1) & part.mask
    part.cells[at] = cell


cdef inline Cell* next_candidate(Part* part, uint32_t hashed, size_t at) noexcept nogil:
    """Return the first cell from `at` that has this hash or is free."""
    while part.cells[at & part.mask].slot != NULL and part.cells[at & part.mask].hash != hashed:
        at += 1
    return &part.cells[at & part.mask]


cdef Node* leaf_at(Node* node, double position) noexcept nogil:
    """Return the leaf at about this fraction of a tree, from 0 up to but excluding 1."""
    cdef int at
    while not node.leaf:
        position *= node.count
        at = <int>position
        node, position = node.children[at], position - at
    return node


cdef bint has_only_tombstones(Node* leaf) noexcept nogil:
    cdef int i
    for i in range(leaf.count):
        if leaf.slots[i].newest != NULL and not leaf.slots[i].newest.deleted:
            return False
    return True


cdef class Memtable(Arena):
    """Sorted keys with their newest records."""

    def __cinit__(self):
        self.count = 0
        self.root = self.new_node(True)

    cdef Node* new_node(self, bint leaf) except NULL:
        cdef Node* node = <Node*>self.allocate(LEAF_BYTES if leaf else sizeof(Node))
        node.count = 0
        node.leaf = leaf
        node.shared = 0
        node.low = node.high = NULL
        node.next = node.previous = NULL
        return node

    # -- the tree ----------------------------------------------------------------------------------------------------

    cdef Slot* find_slot(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
        cdef uint32_t hashed = hash_key(key, key_len)
        cdef Part* part = &self.parts[hashed >> PART_SHIFT]
        cdef Cell* cell
        if not part.count:
            return NULL
        cell = next_candidate(part, hashed, hashed)
        while cell.slot != NULL and (cell.slot.key_len != key_len or memcmp(slot_key(cell.slot), key, key_len)):
            cell = next_candidate(part, hashed, cell - part.cells + 1)
        return cell.slot

    cdef void prefetch_keys(self, const uint32_t* hashes, int count) noexcept nogil:
        cdef Slot* slots[PREFETCH_BATCH]
        cdef Record* records[PREFETCH_BATCH]
        cdef Part* part
        cdef int i, found = 0
        if not self.count:
            return
        for i in range(count):
            part = &self.parts[hashes[i] >> PART_SHIFT]
            prefetch(&part.cells[hashes[i] & part.mask])
        for i in range(count):
            part = &self.parts[hashes[i] >> PART_SHIFT]
            slots[found] = next_candidate(part, hashes[i], hashes[i]).slot if part.count else NULL
            found += slots[found] != NULL
        prefetch_all(slots, found, 1)
        for i in range(found):
            records[i] = slots[i].newest
        prefetch_all(records, found, RECORD_LINES)

    cdef int index_slot(self, Slot* slot) except -1:
        """Add a new slot to the hash index."""
        cdef Part* part = &self.parts[slot.hash >> PART_SHIFT]
        part.count += 1
        if part.count * 2 > part.mask:
            self.grow(part)
        insert_cell(part, Cell(slot, slot.hash))
        return 0

    cdef int grow(self, Part* part) except -1:
        cdef Cell* before = part.cells
        cdef size_t cells = part.mask + 1 if before != NULL else 0
        cdef size_t grown = cells * 2 if cells else FIRST_CELLS
        cdef size_t i
        part.cells = <Cell*>memset(self.allocate(grown * sizeof(Cell)), 0, grown * sizeof(Cell))
        part.mask = grown - 1
        for i in range(cells):
            if before[i].slot != NULL:
                insert_cell(part, before[i])
        return 0

    cdef Slot* add_slot(self, const uint8_t* key, Py_ssize_t key_len) except NULL:
        cdef Slot* slot = <Slot*>self.allocate(sizeof(Slot) + key_len)
        slot.newest = NULL
        slot.hash = hash_key(key, key_len)
        slot.key_len = <uint16_t>key_len
        memcpy(slot_key(slot), key, key_len)
        if self.unordered_count == PREFETCH_BATCH:
            self.insert_pending()
        self.unordered[self.unordered_count] = slot
        self.unordered_count += 1
        self.index_slot(slot)
        self.count += 1
        self.is_large = self.count >= MANY_KEYS or self.count > FEW_KEYS and self.nbytes >= MANY_BYTES
        return slot

    cdef int insert_pending(self) except -1:
        """Insert the pending slots into the tree. They descend level by level together, to overlap cache misses."""
        cdef Node* nodes[PREFETCH_BATCH]
        cdef Node* siblings[PREFETCH_BATCH]
        cdef int[PREFETCH_BATCH] positions
        cdef int i, line, count = self.unordered_count
        self.unordered_count = 0
        for i in range(count):
            nodes[i] = self.root
        while count and not nodes[0].leaf:
            for i in range(count):
                positions[i] = child_for(nodes[i], self.unordered[i])
                prefetch(&nodes[i].children[positions[i]])
            for i in range(count):
                nodes[i] = nodes[i].children[positions[i]]
            prefetch_all(nodes, count, SEARCHED_LINES)
        for i in range(count):
            siblings[i] = nodes[i].next
            for line in range(nodes[i].count // SLOTS_PER_LINE + 1):
                prefetch(nodes[i].slots + line * SLOTS_PER_LINE)
        for i in range(count):
            if nodes[i].count < FANOUT and nodes[i].next == siblings[i]:  # not full, and not split since the descent
                insert_into_leaf(nodes[i], self.unordered[i])
            else:
                self.insert(self.unordered[i])
        return 0

    cdef int insert(self, Slot* slot) except -1:
        """Insert a slot into the tree, splitting full nodes on the way down."""
        cdef Node* node
        cdef Node* grown
        cdef int at
        if self.root.count == FANOUT:
            grown = self.new_node(False)
            grown.children[0] = self.root
            grown.slots[0] = self.root.slots[0]
            grown.prefixes[0] = self.root.prefixes[0]
            grown.count = 1
            self.root = grown
            self.split_child(grown, 0)
        node = self.root
        while not node.leaf:
            at = child_for(node, slot)
            if node.children[at].count == FANOUT:
                self.split_child(node, at)
                at = child_for(node, slot)
            node = node.children[at]
        insert_into_leaf(node, slot)
        return 0

    cdef int split_child(self, Node* parent, int at) except -1:
        """Move the upper half of a full child into a new sibling. The parent must not be full."""
        cdef Node* left = parent.children[at]
        cdef Node* right = self.new_node(left.leaf)
        cdef int half = FANOUT // 2
        # Sequential keys arrive at the right edge, so leave the left node nearly full there.
        if left.leaf and left.next == NULL:
            half = FANOUT - 2
        right.count = <uint16_t>(FANOUT - half)
        memcpy(right.slots, &left.slots[half], right.count * sizeof(Slot*))
        memcpy(right.prefixes, &left.prefixes[half], right.count * sizeof(uint64_t))
        if left.leaf:
            right.next = left.next
            right.previous = left
            if left.next != NULL:
                left.next.previous = right
            left.next = right
        else:
            memcpy(right.children, &left.children[half], right.count * sizeof(Node*))
        left.count = <uint16_t>half
        right.shared = left.shared
        set_bounds(right, right.slots[0], left.high)
        set_bounds(left, left.low, right.slots[0])
        memmove(&parent.slots[at + 2], &parent.slots[at + 1], (parent.count - at - 1) * sizeof(Slot*))
        memmove(&parent.prefixes[at + 2], &parent.prefixes[at + 1], (parent.count - at - 1) * sizeof(uint64_t))
        memmove(&parent.children[at + 2], &parent.children[at + 1], (parent.count - at - 1) * sizeof(Node*))
        parent.slots[at + 1] = right.slots[0]
        parent.prefixes[at + 1] = prefix_of(slot_key(right.slots[0]), right.slots[0].key_len, parent.shared)
        parent.children[at + 1] = right
        parent.count += 1
        return 0

    # -- records -----------------------------------------------------------------------------------------------------

    cdef Record* find(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
        cdef Slot* slot = self.find_slot(key, key_len)
        return NULL if slot == NULL else slot.newest

    cdef Record* put(self, Slot* slot, Py_ssize_t nbytes, bint deleted, uint64_t newest_view) except NULL:
        cdef Record* newest = slot.newest
        cdef Record* record
        cdef bint needed = newest != NULL and record_revision(newest) <= newest_view
        if newest != NULL and not needed and newest.capacity >= <uint32_t>nbytes:
            newest.nbytes = <uint32_t>nbytes
            newest.deleted = deleted
            return newest
        record = <Record*>self.allocate(sizeof(Record) + nbytes)
        record.nbytes = <uint32_t>nbytes
        record.capacity = (<uint32_t>nbytes + 7) & ~<uint32_t>7
        record.deleted = deleted
        record.older = newest if newest == NULL or needed else newest.older
        slot.newest = record
        return record

    # -- ordered access ------------------------------------------------------------------------------------------------

    cdef TreePosition first(self) except *:
        self.insert_pending()
        cdef Node* node = self.root
        while not node.leaf:
            node = node.children[0]
        if not node.count:
            node = NULL
        return TreePosition(node, 0)

    cdef TreePosition last(self) except *:
        self.insert_pending()
        cdef Node* node = self.root
        while not node.leaf:
            node = node.children[node.count - 1]
        if not node.count:
            return TreePosition(NULL, 0)
        return TreePosition(node, node.count - 1)

    cdef TreePosition seek_before(self, const uint8_t* key, Py_ssize_t key_len) except *:
        cdef TreePosition position = self.seek(key, key_len)
        if position.leaf == NULL:
            return self.last()
        step_back(&position)
        return position

    cdef TreePosition seek(self, const uint8_t* key, Py_ssize_t key_len) except *:
        self.insert_pending()
        cdef Node* node = self.root
        cdef Slot* slot
        cdef TreePosition position
        cdef int at
        while not node.leaf:
            at = count_not_above(node, key, key_len)
            node = node.children[at - 1 if at else 0]
        at = count_not_above(node, key, key_len)
        if at:
            slot = node.slots[at - 1]
            if slot.key_len == key_len and memcmp(slot_key(slot), key, key_len) == 0:
                return TreePosition(node, at - 1)
        position = TreePosition(node, at)
        if at >= node.count:
            position = TreePosition(node.next, 0)
        return position

    # -- Python interface, for checkpoints and tests -------------------------------------------------------------------

    def __len__(self):
        return self.count

    def write(self, const uint8_t[::1] key not None, record, uint64_t revision, uint64_t newest_view=0):
        """Set a key's record (at least 32 bytes, starting with `revision`). None deletes the key at `revision`."""
        cdef const uint8_t[::1] content = bytes(RECORD_HEADER_BYTES) if record is None else record
        cdef Slot* slot
        cdef Record* made
        if not key.shape[0] or content.shape[0] < RECORD_HEADER_BYTES:
            raise ValueError("the key must not be empty, and the record must include its header")
        slot = self.find_slot(&key[0], key.shape[0])
        if slot == NULL:
            slot = self.add_slot(&key[0], key.shape[0])
        made = self.put(slot, content.shape[0], record is None, newest_view)
        made.digest = 0
        memcpy(record_bytes(made), &content[0], content.shape[0])
        store_u64(record_bytes(made), revision)

    def read(self, const uint8_t[::1] key not None, uint64_t revision=NO_REVISION_LIMIT):
        """Return (True, record or None if deleted) as of `revision`, or (False, None) if the table has no version."""
        cdef Slot* slot = self.find_slot(&key[0], key.shape[0]) if key.shape[0] else NULL
        cdef Record* record = NULL if slot == NULL else visible(slot, revision)
        if record == NULL:
            return False, None
        return True, record_object(record)

    def estimate_deleted_runs(self):
        """Estimate how many keys are in long runs of tombstones, from a sample of the leaves."""
        cdef int i, found = 0
        self.insert_pending()
        for i in range(SAMPLED_LEAVES):
            found += has_only_tombstones(leaf_at(self.root, (i + 0.5) / <int>SAMPLED_LEAVES))
        return self.count * found // <int>SAMPLED_LEAVES

    def sample(self, bytes start not None, bytes end not None, uint64_t random):
        """Descend at random towards [start, end). Return (estimated keys there, a key that may be outside), or None."""
        self.insert_pending()
        cdef Node* node = self.root
        cdef bint has_start = True, has_end = True      # a search needs a key within the node's bounds
        cdef double estimate = 1
        cdef int first, last, chosen
        while node.count:
            first = max(count_not_above(node, start, len(start)) - 1, 0) if has_start else 0
            last = max(count_not_above(node, end, len(end)) - 1, first) if has_end else node.count - 1
            chosen, estimate = first + random % (last - first + 1), estimate * (last - first + 1)
            if node.leaf:
                return estimate, (<const char*>slot_key(node.slots[chosen]))[:node.slots[chosen].key_len]
            has_start, has_end = has_start and chosen == first, has_end and chosen == last
            node, random = node.children[chosen], random // (last - first + 1)
        return None

    def items(self):
        """Iterate in key order over (key, newest record or None if deleted). The table must not change meanwhile."""
        return MemtableItems(self)


cdef object record_object(Record* record):
    if record.deleted:
        return None
    return PyBytes_FromStringAndSize(<const char*>record_bytes(record), record.nbytes)


cdef class MemtableItems:
    """An iterator over a frozen memtable, usable from any thread."""

    cdef Memtable table
    cdef TreePosition position
    cdef Py_ssize_t left

    def __init__(self, Memtable table not None):
        self.table = table
        self.position = table.first()
        self.left = table.count

    def __length_hint__(self):
        return self.left

    def __iter__(self):
        return self

    def __next__(self):
        cdef Slot* slot
        while self.position.leaf != NULL and self.position.leaf.slots[self.position.at].newest == NULL:
            step_forward(&self.position)
            self.left -= 1
        if self.position.leaf == NULL:
            raise StopIteration
        if not self.position.at and self.position.leaf.next != NULL:      # a key's first record follows its slot
            prefetch_all(self.position.leaf.next.slots, self.position.leaf.next.count, RECORD_LINES)
        slot = self.position.leaf.slots[self.position.at]
        step_forward(&self.position)
        self.left -= 1
        return PyBytes_FromStringAndSize(<const char*>slot_key(slot), slot.key_len), record_object(slot.newest)
