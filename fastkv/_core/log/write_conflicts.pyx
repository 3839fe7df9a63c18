"""Finds two writes of a transaction that can change the same key, in O(n log r) for n writes with r ranges.

Two writes may overlap if they are in opposite branches, because only one of them executes. The *rank* of a write is the
position that it would have if every transaction listed its second branch first. Two writes are in opposite branches
exactly if their ranks reverse their order. So a write conflicts if an earlier write that overlaps it has a lower rank,
and it is enough to keep the lowest rank for each key.
"""

from libc.stdint cimport UINT32_MAX, uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc, qsort, realloc
from libc.string cimport memset

from fastkv._core.codes cimport Status
from fastkv._core.internal_key cimport compare_keys, hash_key

cdef enum:
    FIRST_CAPACITY = 16
    KEPT_WRITES = 2048              # the memory for more is freed after each transaction
    STACK_SLOTS = 256


# A key, or the start or the end of a range.
cdef struct Point:
    uint64_t head                   # eight bytes after the common prefix, which decide most comparisons
    const uint8_t* key
    uint16_t key_len
    uint16_t db


# The sorted bounds of all ranges, or the keys that no range may contain if those are fewer.
cdef struct Points:
    Point* items
    uint32_t count
    uint16_t prefix_len             # of the prefix that all keys and bounds have
    bint are_keys


# A node of a segment tree, whose leaves are the intervals between the points.
cdef struct Node:
    uint32_t range_rank             # the lowest of the ranges that cover all its leaves
    uint32_t key_rank               # the lowest of the keys in any of its leaves


cdef Write* append_write(WriteList* writes, bint is_range) noexcept nogil:
    cdef uint32_t capacity = max(2 * writes.capacity, <uint32_t>FIRST_CAPACITY)
    cdef Write* write
    if writes.count == writes.capacity:
        write = <Write*>realloc(writes.items, capacity * sizeof(Write))
        if write == NULL:
            return NULL
        writes.items = write
        writes.capacity = capacity
    write = &writes.items[writes.count]
    write.is_range = is_range
    write.rank = writes.count
    writes.count += 1
    writes.ranges += is_range
    return write


cdef void separate_branches(WriteList* writes, uint32_t first, uint32_t middle) noexcept nogil:
    cdef uint32_t i
    if first == middle or middle == writes.count:
        return
    for i in range(first, middle):
        writes.items[i].rank += writes.count - middle
    for i in range(middle, writes.count):
        writes.items[i].rank -= middle - first


cdef void clear_writes(WriteList* writes) noexcept nogil:
    if writes.capacity > KEPT_WRITES:
        free(writes.items)
        writes.items = NULL
        writes.capacity = 0
    writes.count = 0
    writes.ranges = 0


cdef int find_conflict(WriteList* writes) noexcept nogil:
    cdef int status = Status.OK
    if writes.count - writes.ranges > 1:
        status = check_keys(writes)
    if status == Status.OK and writes.ranges and writes.count > 1:
        status = check_ranges(writes)
    return status


# -- single keys against each other ------------------------------------------------------------------------------------


cdef int check_keys(WriteList* writes) noexcept nogil:
    cdef uint32_t[STACK_SLOTS] stack_slots
    cdef uint32_t* slots = stack_slots      # a hash table: for each key, the index + 1 of its latest write
    cdef uint32_t* slot
    cdef uint32_t i
    cdef uint32_t slot_count = 4
    cdef int status = Status.OK
    while slot_count < 2 * writes.count:
        slot_count *= 2
    if slot_count > STACK_SLOTS:
        slots = <uint32_t*>malloc(slot_count * sizeof(uint32_t))
        if slots == NULL:
            return Status.OVERLOADED
    memset(slots, 0, slot_count * sizeof(uint32_t))
    for i in range(writes.count):
        if writes.items[i].is_range:
            continue
        slot = find_slot(writes, slots, slot_count - 1, &writes.items[i])
        if follow_write(&writes.items[i], &writes.items[slot[0] - 1] if slot[0] else NULL):
            status = Status.WRITTEN_TWICE
            break
        slot[0] = i + 1
    if slot_count > STACK_SLOTS:
        free(slots)
    return status


cdef inline uint32_t* find_slot(
    const WriteList* writes, uint32_t* slots, uint32_t mask, const Write* write,
) noexcept nogil:
    """Return the slot of a write's key, or an empty one."""
    cdef uint32_t at = (hash_key(write.key, write.key_len) + 0x9E37_79B1U * write.db) & mask
    cdef const Write* other
    while slots[at]:
        other = &writes.items[slots[at] - 1]
        if other.db == write.db and not compare_keys(other.key, other.key_len, write.key, write.key_len):
            break
        at = (at + 1) & mask
    return &slots[at]


cdef inline bint follow_write(Write* write, const Write* earlier) noexcept nogil:
    """Take over the ranks from the previous write of the same key, if any. Return whether there is a conflict."""
    write.lowest_rank = write.rank
    write.lowest_strict_rank = UINT32_MAX if write.may_repeat else write.rank
    if earlier == NULL:
        return False
    write.lowest_rank = min(write.lowest_rank, earlier.lowest_rank)
    write.lowest_strict_rank = min(write.lowest_strict_rank, earlier.lowest_strict_rank)
    return (write.lowest_strict_rank if write.may_repeat else write.lowest_rank) < write.rank


# -- ranges against all writes -----------------------------------------------------------------------------------------


cdef int check_ranges(WriteList* writes) noexcept nogil:
    cdef Points points
    cdef Node* tree
    cdef size_t tree_bytes
    cdef uint32_t i, keys = 0
    cdef int status = Status.OVERLOADED
    for i in range(writes.count):
        keys += not writes.items[i].may_repeat
    if not keys:
        return Status.OK
    points.are_keys = keys < 2 * writes.ranges
    points.count = keys if points.are_keys else 2 * writes.ranges
    points.prefix_len = common_prefix_len(writes)
    points.items = <Point*>malloc(points.count * sizeof(Point))
    tree_bytes = 2 * (<size_t>points.count + 1) * sizeof(Node)
    tree = <Node*>malloc(tree_bytes)
    if points.items != NULL and tree != NULL:
        sort_points(writes, &points)
        memset(tree, 0xFF, tree_bytes)
        status = Status.WRITTEN_TWICE if has_overlap(writes, &points, tree) else Status.OK
    free(points.items)
    free(tree)
    return status


cdef uint16_t common_prefix_len(const WriteList* writes) noexcept nogil:
    cdef const uint8_t* prefix = writes.items[0].key
    cdef uint16_t nbytes = writes.items[0].key_len
    cdef uint32_t i
    for i in range(writes.count):
        nbytes = shared_len(prefix, writes.items[i].key, min(nbytes, writes.items[i].key_len))
        if writes.items[i].end_len:
            nbytes = shared_len(prefix, writes.items[i].end, min(nbytes, writes.items[i].end_len))
    return nbytes


cdef inline uint16_t shared_len(const uint8_t* one, const uint8_t* other, uint16_t limit) noexcept nogil:
    cdef uint16_t nbytes = 0
    while nbytes < limit and one[nbytes] == other[nbytes]:
        nbytes += 1
    return nbytes


cdef void sort_points(const WriteList* writes, Points* points) noexcept nogil:
    cdef const Write* write
    cdef Point* point = points.items
    cdef uint32_t i
    for i in range(writes.count):
        write = &writes.items[i]
        if points.are_keys and not write.may_repeat:
            point[0] = start_of(write, points)
            point += 1
        elif not points.are_keys and write.is_range:
            point[0] = start_of(write, points)
            point[1] = end_of(write, points)
            point += 2
    qsort(points.items, points.count, sizeof(Point), compare_points)


cdef bint has_overlap(WriteList* writes, const Points* points, Node* tree) noexcept nogil:
    """Add each write to the tree. A range also counts as its first key: if two overlap, one has that of the other."""
    cdef const Write* write
    cdef uint32_t i, first, end
    for i in range(writes.count):
        write = &writes.items[i]
        if write.may_repeat and not write.is_range:
            continue
        first = find_position(start_of(write, points), points, 0, points.count)
        if write.is_range:
            end = find_position_near(end_of(write, points), points, first)
            if first == end:
                continue
            if add_range(tree, leaf_at(first, points), leaf_at(end, points), write.rank) < write.rank:
                return True
        if not write.may_repeat and add_key(tree, leaf_at(first, points), write.rank) < write.rank:
            return True
    return False


cdef uint32_t add_key(Node* tree, uint32_t node, uint32_t rank) noexcept nogil:
    """Add a key to a leaf, and return the lowest rank of the ranges that contain it."""
    cdef uint32_t lowest = UINT32_MAX
    while node:
        lowest = min(lowest, tree[node].range_rank)
        tree[node].key_rank = min(tree[node].key_rank, rank)
        node //= 2
    return lowest


cdef uint32_t add_range(Node* tree, uint32_t first, uint32_t end, uint32_t rank) noexcept nogil:
    """Add a range to the leaves in [first, end), and return the lowest rank of the keys in it."""
    cdef uint32_t lowest = UINT32_MAX
    while first < end:
        if first % 2:
            lowest = min(lowest, tree[first].key_rank)
            tree[first].range_rank = min(tree[first].range_rank, rank)
            first += 1
        if end % 2:
            end -= 1
            lowest = min(lowest, tree[end].key_rank)
            tree[end].range_rank = min(tree[end].range_rank, rank)
        first //= 2
        end //= 2
    return lowest


cdef inline uint32_t leaf_at(uint32_t position, const Points* points) noexcept nogil:
    """The leaves are the second half of the tree."""
    return points.count + 1 + position


cdef inline bint is_before(const Points* points, uint32_t position, const Point* other) noexcept nogil:
    """A bound comes before an equal key, so that a range has its start but not its end."""
    cdef int order = compare_points(&points.items[position], other)
    return order < 0 if points.are_keys else order <= 0


cdef uint32_t find_position(Point other, const Points* points, uint32_t low, uint32_t high) noexcept nogil:
    """Return how many points come before another, but at least `low` and at most `high`."""
    cdef uint32_t middle
    while low < high:
        middle = (low + high) // 2
        if is_before(points, middle, &other):
            low = middle + 1
        else:
            high = middle
    return low


cdef uint32_t find_position_near(Point other, const Points* points, uint32_t low) noexcept nogil:
    """Search in growing strides, because most ranges contain few points."""
    cdef uint32_t stride = 1
    while low + stride < points.count and is_before(points, low + stride, &other):
        low += stride
        stride *= 2
    return find_position(other, points, low, min(low + stride, points.count))


cdef inline Point start_of(const Write* write, const Points* points) noexcept nogil:
    return new_point(write.key, write.key_len, write.db, points.prefix_len)


cdef inline Point end_of(const Write* write, const Points* points) noexcept nogil:
    """Return the end of a range. An unbounded one ends at the start of the next database."""
    return new_point(write.end, write.end_len, <uint16_t>(write.db + (write.end_len == 0)), points.prefix_len)


cdef inline Point new_point(const uint8_t* key, uint16_t key_len, uint16_t db, int prefix_len) noexcept nogil:
    cdef uint64_t head = 0
    cdef int at
    for at in range(prefix_len, prefix_len + 8):
        head = head << 8 | (key[at] if at < key_len else 0)
    return Point(head, key, key_len, db)


cdef inline int compare_points(const void* one, const void* other) noexcept nogil:
    cdef const Point* a = <const Point*>one
    cdef const Point* b = <const Point*>other
    if a.db != b.db:
        return <int>a.db - <int>b.db
    if a.head != b.head:
        return -1 if a.head < b.head else 1
    return compare_keys(a.key, a.key_len, b.key, b.key_len)
