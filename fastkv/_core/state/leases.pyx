"""Leases and key deadlines.

Nothing expires by a local clock. A log entry carries the cluster time, and applying it deletes everything that has
expired by then. All nodes therefore agree, and no read returns a key that another read has seen expired.

A checkpoint stores each lease under `L` followed by its ID as a big-endian u64. The record is `u64 ttl in ms | u64
deadline`, followed by `u64 owner` if it has one. The TTL's top bit marks a pausable lease. The cluster time is a u64
under `T`, followed by its offset from Unix time, an i64, unless that is 0. The keys' own records say which lease they
are attached to.

A lease from an etcd snapshot has the deadline 0 until the next time entry starts its TTL. It looks overdue, so the
first leader proposes that entry immediately.
"""

from heapq import merge
from struct import Struct

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport UINT64_MAX, int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free, malloc, qsort, realloc
from libc.string cimport memcmp, memcpy, memset

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport load_u64
from fastkv._core.internal_key cimport compare_keys, db_of, hash_key
from fastkv._core.lease_field cimport TTL_FLAG
from fastkv._core.state.digest cimport OF_LEASE, OF_TIME, digest_numbers
from fastkv._core.state.memory.prefetch cimport prefetch

cdef extern from *:
    int leading_zeros "__builtin_clzll"(unsigned long long number) noexcept nogil

cdef enum:
    FIRST_BUCKETS = 64
    LISTED_BUCKETS = 1 << 15        # in one part of the list of leases
    PREFETCHED_BUCKETS = 16
    VISIT_WORK = 64                 # a visit in the heap takes about as long as copying this many bytes

cdef struct ListedLease:
    uint64_t lease_id
    uint64_t ttl_ms
    uint64_t deadline
    uint64_t count

TIME_KEY = b"T"
LISTED_LEASE = Struct("=4Q")
cdef uint64_t PAUSABLE_FLAG = <uint64_t>1 << 63


cdef inline uint64_t stored_ttl(const Lease* lease) noexcept nogil:
    return lease.ttl_ms | (PAUSABLE_FLAG if lease.is_pausable else 0)


cdef inline uint64_t digest_of(const Lease* lease) noexcept nogil:
    return digest_numbers(lease.lease_id, stored_ttl(lease), lease.expiry.deadline, lease.owner, OF_LEASE)


cdef inline size_t bucket_of_hash(size_t hash, size_t buckets) noexcept nogil:
    """Both tables grow by one bucket at a time (linear hashing), because rehashing millions of items takes seconds."""
    cdef size_t mask = UINT64_MAX >> leading_zeros(buckets - 1)
    cdef size_t bucket = hash & mask
    return bucket if bucket < buckets else bucket & mask >> 1


cdef inline size_t bucket_of(uint64_t lease_id, size_t buckets) noexcept nogil:
    """Hash a lease ID. Chosen IDs may differ only in their high bits."""
    return bucket_of_hash((lease_id ^ (lease_id >> 32)) * <uint64_t>0x9E3779B97F4A7C15 >> 32, buckets)


cdef inline size_t source_of(size_t added) noexcept nogil:
    """Return the bucket from which a new one takes its items. It is 0 if the table needs twice the room."""
    return added ^ <size_t>1 << 63 - leading_zeros(added)


cdef inline uint64_t digest_time(uint64_t time_ms, int64_t offset_ms) noexcept nogil:
    return digest_numbers(time_ms, <uint64_t>offset_ms, 0, 0, OF_TIME) if time_ms else 0


cdef bint precedes(const Expiry* a, const Expiry* b) noexcept nogil:
    """Return whether `a` expires before `b`. Ties are broken deterministically, so that all nodes agree."""
    if a.deadline != b.deadline:
        return a.deadline < b.deadline
    if a.is_lease != b.is_lease:
        return a.is_lease
    if a.is_lease:
        return (<const Lease*>a).lease_id < (<const Lease*>b).lease_id
    return compare_keys(
        entry_key(<ExpiringKey*>a), (<const ExpiringKey*>a).key_len,
        entry_key(<ExpiringKey*>b), (<const ExpiringKey*>b).key_len) < 0


cdef int compare_ids(const void* a, const void* b) noexcept nogil:
    cdef uint64_t first = (<const ListedLease*>a).lease_id, second = (<const ListedLease*>b).lease_id
    return (first > second) - (first < second)


cdef inline Expiry* earlier(Expiry* a, Expiry* b) noexcept nogil:
    """Return the one that expires first. Either may be NULL."""
    return a if b == NULL or a != NULL and precedes(a, b) else b


cdef inline Expiry* first_of(const Heap* heap) noexcept nogil:
    return heap.items[1] if heap.count else NULL


cdef int heap_push(Heap* heap, Expiry* expiry) except -1:
    cdef uint32_t capacity
    cdef Expiry** grown
    if heap.count + 1 >= heap.capacity:
        capacity = 2 * heap.capacity if heap.capacity else FIRST_BUCKETS
        grown = <Expiry**>realloc(heap.items, capacity * sizeof(Expiry*))
        if grown == NULL:
            raise MemoryError(f"out of memory allocating {capacity} deadlines")
        heap.items, heap.capacity = grown, capacity
    heap.count += 1
    heap.items[heap.count] = expiry
    sift(heap, heap.count)
    return 0


cdef void heap_remove(Heap* heap, Expiry* expiry) noexcept nogil:
    cdef uint32_t position = expiry.position
    cdef Expiry* last = heap.items[heap.count]
    heap.count -= 1
    expiry.position = 0
    if last != expiry:
        heap.items[position] = last
        sift(heap, position)


cdef void sift(Heap* heap, uint32_t position) noexcept nogil:
    """Move the element at `position` up or down to restore the heap order."""
    cdef Expiry** items = heap.items
    cdef Expiry* expiry = items[position]
    cdef uint32_t below, further, count = heap.count
    while position > 1 and precedes(expiry, items[position // 2]):
        items[position] = items[position // 2]
        items[position].position = position
        position //= 2
    while True:
        below = 2 * position
        for further in range(2 * below, min(2 * below + 4, count + 1)):
            prefetch(items[further])
        if below < count and precedes(items[below + 1], items[below]):
            below += 1
        if below > count or not precedes(items[below], expiry):
            break
        items[position] = items[below]
        items[position].position = position
        position = below
    items[position] = expiry
    expiry.position = position


cdef void sift_candidate(Expiry** items, uint32_t hole, Expiry* expiry) noexcept nogil:
    """Insert a candidate at `hole` or above. Its `position` remains that in its own heap."""
    while hole > 1 and precedes(expiry, items[hole // 2]):
        items[hole] = items[hole // 2]
        hole //= 2
    items[hole] = expiry


cdef inline void add_candidate(Heap* candidates, const Heap* heap, size_t position, uint64_t time_ms) noexcept nogil:
    """Add the element at a position of `heap`, if there is one and it expires by `time_ms`."""
    if position <= heap.count and heap.items[position].deadline <= time_ms:
        candidates.count += 1
        sift_candidate(candidates.items, candidates.count, heap.items[position])


cdef Expiry* pop_candidate(Heap* candidates) noexcept nogil:
    """Remove the first: move the hole down to a leaf, then sift the last element up from there."""
    cdef Expiry** items = candidates.items
    cdef Expiry* first = items[1]
    cdef uint32_t hole = 1, count = candidates.count
    while 2 * hole < count:
        hole = 2 * hole + (2 * hole + 1 < count and precedes(items[2 * hole + 1], items[2 * hole]))
        items[hole // 2] = items[hole]
    sift_candidate(items, hole, items[count])
    candidates.count -= 1
    return first


cdef class Leases:
    """Leases, expiring keys and the cluster time."""

    def __cinit__(self):
        self.key_heap = self.lease_heap = Heap(NULL, 0, 0)
        self.key_table = NULL
        self.leases = NULL
        self.key_buckets = self.lease_buckets = 0
        self.expiring_key_count = self.count = 0
        self.time_ms = self.digest = 0
        self.dropped = WriteBuffer()
        self.time_changed = False
        reserve_key_buckets(self, FIRST_BUCKETS)
        memset(self.key_table, 0, FIRST_BUCKETS * sizeof(ExpiringKey*))
        self.key_buckets = FIRST_BUCKETS
        reserve_buckets(self, FIRST_BUCKETS)
        memset(self.leases, 0, FIRST_BUCKETS * sizeof(Lease*))
        self.lease_buckets = FIRST_BUCKETS

    def __dealloc__(self):
        cdef ExpiringKey* entry
        cdef Lease* lease
        cdef size_t bucket
        for bucket in range(self.key_buckets):
            while self.key_table[bucket] != NULL:
                entry = self.key_table[bucket]
                self.key_table[bucket] = entry.chained
                free(entry)
        for bucket in range(self.lease_buckets):
            while self.leases[bucket] != NULL:
                lease = self.leases[bucket]
                self.leases[bucket] = lease.chained
                free(lease)
        free(self.key_heap.items)
        free(self.lease_heap.items)
        free(self.key_table)
        free(self.leases)
        free(self.changed)

    cdef void set_time(self, uint64_t time_ms) noexcept nogil:
        """Advance the cluster time. It never moves backwards. Start the leases that have no deadline yet."""
        if time_ms > self.time_ms:
            self.digest += digest_time(time_ms, self.offset_ms) - digest_time(self.time_ms, self.offset_ms)
            self.time_ms = time_ms
            self.time_changed = True
            while self.lease_heap.count and self.lease_heap.items[1].deadline == 0:
                self.keep_alive(<Lease*>self.lease_heap.items[1])

    cdef void set_offset(self, int64_t offset_ms) noexcept nogil:
        self.digest += digest_time(self.time_ms, offset_ms) - digest_time(self.time_ms, self.offset_ms)
        self.offset_ms = offset_ms
        self.time_changed = True

    # -- keys --------------------------------------------------------------------------------------------------------

    cdef int attach(self, const uint8_t* key, Py_ssize_t key_len, uint64_t lease_field) except -1:
        cdef uint32_t hash = hash_key(key, key_len)
        cdef Lease* lease = NULL
        cdef ExpiringKey* entry
        if not lease_field & TTL_FLAG:
            lease = self.find(lease_field)
            if lease == NULL:
                raise AssertionError(f"a key refers to lease {lease_field}, which does not exist")
        if <size_t>self.expiring_key_count >= self.key_buckets:
            self.grow_keys()
        entry = <ExpiringKey*>malloc(sizeof(ExpiringKey) + key_len)
        if entry == NULL:
            raise MemoryError("out of memory allocating an expiring key")
        entry.expiry = Expiry(lease_field & ~TTL_FLAG if lease == NULL else 0, 0, False)
        entry.lease = lease
        entry.next = entry.previous = NULL
        entry.hash = hash
        entry.key_len = <uint16_t>key_len
        memcpy(entry_key(entry), key, key_len)
        if lease == NULL:
            try:
                heap_push(&self.key_heap, &entry.expiry)
            except MemoryError:
                free(entry)
                raise
        else:
            entry.next = lease.first
            if lease.first != NULL:
                lease.first.previous = entry
            lease.first = entry
            lease.count += 1
            lease.key_bytes += key_len
            lease.attachments += 1
        entry.chained = self.key_table[bucket_of_hash(hash, self.key_buckets)]
        self.key_table[bucket_of_hash(hash, self.key_buckets)] = entry
        self.expiring_key_count += 1
        self.keys_changed = True
        self.db_counts[db_of(key, key_len)] += 1
        return 0

    cdef ExpiringKey* find_key(self, uint32_t hash, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
        cdef ExpiringKey* entry = self.key_table[bucket_of_hash(hash, self.key_buckets)]
        while entry != NULL and not (
                entry.hash == hash and entry.key_len == key_len and memcmp(entry_key(entry), key, key_len) == 0):
            entry = entry.chained
        return entry

    cdef void prefetch_keys(self, const uint32_t* hashes, int count) noexcept nogil:
        cdef ExpiringKey* entry
        cdef int i
        for i in range(count):
            entry = self.key_table[bucket_of_hash(hashes[i], self.key_buckets)]
            if entry != NULL:
                prefetch(&entry.chained)

    cdef void detach(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
        cdef uint32_t hash = hash_key(key, key_len)
        cdef ExpiringKey* entry = self.find_key(hash, key, key_len)
        cdef ExpiringKey** link
        if entry == NULL:
            return
        if entry.lease == NULL:
            heap_remove(&self.key_heap, &entry.expiry)
        else:
            entry.lease.count -= 1
            entry.lease.key_bytes -= key_len
            if entry.next != NULL:
                entry.next.previous = entry.previous
            if entry.previous != NULL:
                entry.previous.next = entry.next
            else:
                entry.lease.first = entry.next
        link = &self.key_table[bucket_of_hash(hash, self.key_buckets)]
        while link[0] != entry:
            link = &link[0].chained
        link[0] = entry.chained
        self.expiring_key_count -= 1
        self.keys_changed = True
        self.db_counts[db_of(key, key_len)] -= 1
        free(entry)

    cdef int grow_keys(self) except -1:
        """Add a bucket, which takes some keys of one other."""
        cdef size_t added = self.key_buckets
        cdef size_t source = source_of(added)
        cdef ExpiringKey** link
        cdef ExpiringKey* entry
        if not source:
            reserve_key_buckets(self, 2 * added)
        self.key_table[added] = NULL
        self.key_buckets += 1
        entry = self.key_table[source + PREFETCHED_BUCKETS]
        if entry != NULL:
            prefetch(&entry.chained)
        link = &self.key_table[source]
        while link[0] != NULL:
            entry = link[0]
            if bucket_of_hash(entry.hash, self.key_buckets) == added:
                link[0] = entry.chained
                entry.chained = self.key_table[added]
                self.key_table[added] = entry
            else:
                link = &entry.chained
        return 0

    # -- leases ------------------------------------------------------------------------------------------------------

    cdef Lease* find(self, uint64_t lease_id) noexcept nogil:
        cdef Lease* lease = self.leases[bucket_of(lease_id, self.lease_buckets)]
        while lease != NULL and lease.lease_id != lease_id:
            lease = lease.chained
        return lease

    cdef Lease* grant(self, uint64_t lease_id, uint64_t ttl_ms, uint64_t deadline, uint64_t owner) except NULL:
        cdef Lease* lease
        if <size_t>self.count >= self.lease_buckets:
            self.grow_leases()
        lease = <Lease*>calloc(1, sizeof(Lease))
        if lease == NULL:
            raise MemoryError("out of memory allocating a lease")
        lease.expiry = Expiry(deadline, 0, True)
        lease.lease_id = lease_id
        lease.ttl_ms = ttl_ms
        lease.owner = owner
        try:
            heap_push(&self.lease_heap, &lease.expiry)
        except MemoryError:
            free(lease)
            raise
        lease.chained = self.leases[bucket_of(lease_id, self.lease_buckets)]
        self.leases[bucket_of(lease_id, self.lease_buckets)] = lease
        self.count += 1
        mark_changed(self, lease)
        self.digest += digest_of(lease)
        return lease

    cdef void keep_alive(self, Lease* lease) noexcept nogil:
        self.set_deadline(lease, self.time_ms + lease.ttl_ms)

    cdef void set_deadline(self, Lease* lease, uint64_t deadline) noexcept nogil:
        self.digest -= digest_of(lease)
        lease.expiry.deadline = deadline
        mark_changed(self, lease)
        sift(&self.lease_heap, lease.expiry.position)
        self.digest += digest_of(lease)

    cdef void make_pausable(self, Lease* lease) noexcept nogil:
        if not lease.is_pausable:
            self.digest -= digest_of(lease)
            lease.is_pausable = True
            mark_changed(self, lease)
            self.pausable_count += 1
            self.digest += digest_of(lease)

    cdef Py_ssize_t skip_outage(self, uint64_t outage_ms) noexcept nogil:
        """After an outage of a whole TTL, a lease starts again, because its client has backed off for about as long."""
        cdef Lease* lease
        cdef size_t bucket
        for bucket in range(self.lease_buckets):
            lease = self.leases[bucket]
            while lease != NULL:
                if lease.is_pausable and lease.expiry.deadline + outage_ms > self.time_ms:
                    if outage_ms >= lease.ttl_ms or lease.expiry.deadline + outage_ms > self.time_ms + lease.ttl_ms:
                        self.keep_alive(lease)
                    else:
                        self.set_deadline(lease, lease.expiry.deadline + outage_ms)
                lease = lease.chained
        return self.count * VISIT_WORK

    cdef Py_ssize_t postpone_overdue(self, uint32_t grace_ms) except -1:
        cdef WriteBuffer overdue = WriteBuffer()
        cdef Py_ssize_t at, count = find_overdue(&self.lease_heap, 1, self.time_ms, overdue)
        for at in range(0, overdue.length, 8):
            self.set_deadline(self.find(load_u64(overdue.data + at)), self.time_ms + grace_ms)
        return count * VISIT_WORK

    cdef int remove(self, Lease* lease) except -1:
        cdef Lease** link = &self.leases[bucket_of(lease.lease_id, self.lease_buckets)]
        if lease.saved:
            self.dropped.put_u64(lease.lease_id)
        while link[0] != lease:
            link = &link[0].chained
        link[0] = lease.chained
        heap_remove(&self.lease_heap, &lease.expiry)
        unmark_changed(self, lease)
        self.count -= 1
        self.pausable_count -= lease.is_pausable
        self.digest -= digest_of(lease)
        free(lease)
        return 0

    cdef list keys_of(self, Lease* lease):
        cdef list keys = []
        cdef ExpiringKey* entry = lease.first
        while entry != NULL:
            keys.append(PyBytes_FromStringAndSize(<const char*>entry_key(entry), entry.key_len))
            entry = entry.next
        return keys

    cdef int grow_leases(self) except -1:
        """Add a bucket, which takes some leases of one other."""
        cdef size_t added = self.lease_buckets
        cdef size_t source = source_of(added)
        cdef Lease** link
        cdef Lease* lease
        if not source:
            reserve_buckets(self, 2 * added)
        self.leases[added] = NULL
        self.lease_buckets += 1
        link = &self.leases[source]
        while link[0] != NULL:
            lease = link[0]
            if bucket_of(lease.lease_id, self.lease_buckets) == added:
                link[0] = lease.chained
                lease.chained = self.leases[added]
                self.leases[added] = lease
            else:
                link = &lease.chained
        return 0

    # -- the order of expiry -----------------------------------------------------------------------------------------

    cdef Expiry* next_expiry(self) noexcept nogil:
        return earlier(first_of(&self.lease_heap), first_of(&self.key_heap))

    cdef list keys_expiring_by(self, uint64_t time_ms, uint32_t limit):
        """Traverse both heaps in order without modifying them, keeping the candidates in a small third heap."""
        cdef (Expiry*)[MAX_EXPIRED_PER_ENTRY + 3] items
        cdef Heap candidates = Heap(&items[0], 0, MAX_EXPIRED_PER_ENTRY + 3)
        cdef list keys = []
        cdef Py_ssize_t weight = 0
        cdef Expiry* expiry
        cdef Heap* heap
        time_ms = max(time_ms, self.time_ms)
        add_candidate(&candidates, &self.lease_heap, 1, time_ms)
        add_candidate(&candidates, &self.key_heap, 1, time_ms)
        while candidates.count and weight < limit and candidates.count + 1 < candidates.capacity:
            expiry = pop_candidate(&candidates)
            if expiry.is_lease and (<Lease*>expiry).count > LARGE_LEASE_KEYS:
                break
            weight += expiry_weight(expiry)
            if expiry.is_lease:
                keys += self.keys_of(<Lease*>expiry)
            else:
                keys.append(PyBytes_FromStringAndSize(
                    <const char*>entry_key(<ExpiringKey*>expiry), (<ExpiringKey*>expiry).key_len))
            heap = &self.lease_heap if expiry.is_lease else &self.key_heap
            add_candidate(&candidates, heap, 2 * <size_t>expiry.position, time_ms)
            add_candidate(&candidates, heap, 2 * <size_t>expiry.position + 1, time_ms)
        return keys

    # -- Python interface ----------------------------------------------------------------------------------------------

    @property
    def earliest_ms(self):
        """The earliest deadline, or None."""
        cdef Expiry* first = self.next_expiry()
        return None if first == NULL else first.deadline

    def count_expiring_keys(self):
        """Return the number of expiring keys in each database that has any."""
        cdef int db
        return {db: self.db_counts[db] for db in range(256) if self.db_counts[db]}

    def count_key_buckets(self):
        """Return the size of the table of expiring keys, for tests."""
        return self.key_buckets

    def list_leases(self):
        """Return (ID, TTL in ms, deadline, key count) for every lease, sorted by ID."""
        return list(merge(*map(LISTED_LEASE.iter_unpack, self.pack_leases())))

    def pack_leases(self):
        """Yield the same in parts of sorted `LISTED_LEASE`s. Creating and sorting a million tuples takes seconds.

        If leases are granted between two parts, another may be in both. Only those that come or go may be missing.
        """
        cdef size_t first = 0, stop
        while first < self.lease_buckets:
            stop = min(first + LISTED_BUCKETS, self.lease_buckets)
            yield pack_buckets(self, first, stop)
            first = stop

    def describe_lease(self, uint64_t lease_id):
        """Return (TTL in ms, deadline, sorted keys) for a lease, or None if it does not exist."""
        cdef Lease* lease = self.find(lease_id)
        return None if lease == NULL else (lease.ttl_ms, lease.expiry.deadline, sorted(self.keys_of(lease)))

    def summarize_lease(self, uint64_t lease_id):
        """Return (TTL in ms, deadline, number of keys) for a lease, or None if it does not exist."""
        cdef Lease* lease = self.find(lease_id)
        return None if lease == NULL else (lease.ttl_ms, lease.expiry.deadline, lease.count)

    def owner_of(self, uint64_t lease_id):
        """Return the ID of the user who granted a lease, or 0 if the lease has no owner or does not exist."""
        cdef Lease* lease = self.find(lease_id)
        return 0 if lease == NULL else lease.owner

    # -- checkpoints -------------------------------------------------------------------------------------------------

    def records(self):
        """Return all leases and the cluster time as (key, record)."""
        found = [record_of(self.find(lease_id)) for lease_id, _, _, _ in self.list_leases()]
        return [*found, time_record(self)] if self.time_ms else found

    def take_changes(self):
        """Return the changes since the last call as (key, record), with None for a removed lease."""
        cdef Lease* lease
        cdef Py_ssize_t i
        cdef list found = []
        for i in range(0, self.dropped.length, 8):
            # A lease that has reused the ID overwrites the record. A store would apply the deletion after that.
            if self.find(load_u64(self.dropped.data + i)) == NULL:
                found.append((b"L" + load_u64(self.dropped.data + i).to_bytes(8, "big"), None))
        self.dropped.clear()
        for i in range(self.changed_count):
            lease = self.changed[i]
            found.append(record_of(lease))
            lease.changed_at = 0
            lease.saved = True
        self.changed_count = 0
        if self.time_changed:
            found.append(time_record(self))
            self.time_changed = False
        return found

    def load(self, records):
        """Load leases and the time from (key, record) pairs in any order. Raises ValueError for an invalid record."""
        cdef Lease* lease
        cdef uint64_t ttl
        for key, record in records:
            if key == TIME_KEY and len(record) in (8, 16):
                self.digest -= digest_time(self.time_ms, self.offset_ms)    # `set_time` would start leases
                self.time_ms = int.from_bytes(record[:8], "little")
                self.digest += digest_time(self.time_ms, self.offset_ms)
                self.set_offset(stored_offset_ms(record))
                self.time_changed = False
            elif len(key) == 9 and key[:1] == b"L" and len(record) in (16, 24):
                ttl = int.from_bytes(record[:8], "little")
                lease = self.grant(
                    int.from_bytes(key[1:], "big"), ttl & ~PAUSABLE_FLAG,
                    int.from_bytes(record[8:16], "little"), int.from_bytes(record[16:], "little"))
                if ttl & PAUSABLE_FLAG:
                    self.make_pausable(lease)
                unmark_changed(self, lease)
                lease.saved = True
            else:
                raise ValueError(f"invalid lease record: {len(record)} bytes under a {len(key)}-byte key")

    def load_keys(self, pairs):
        """Load the expiring keys from (key, lease field) pairs."""
        cdef bytes key
        cdef uint64_t lease
        for key, lease in pairs:
            self.attach(<const uint8_t*><const char*>key, len(key), lease)
        self.keys_changed = False


cdef int reserve_key_buckets(Leases leases, size_t count) except -1:
    cdef ExpiringKey** buckets = <ExpiringKey**>realloc(leases.key_table, count * sizeof(ExpiringKey*))
    if buckets == NULL:
        raise MemoryError(f"out of memory allocating a table of {count} expiring keys")
    leases.key_table = buckets
    return 0


cdef int reserve_buckets(Leases leases, size_t count) except -1:
    cdef Lease** buckets = <Lease**>realloc(leases.leases, count * sizeof(Lease*))
    cdef Lease** changed = NULL
    if buckets != NULL:
        leases.leases = buckets
        changed = <Lease**>realloc(leases.changed, count * sizeof(Lease*))
    if changed == NULL:
        raise MemoryError(f"out of memory allocating a table of {count} leases")
    leases.changed = changed
    return 0


cdef bytes pack_buckets(Leases leases, size_t first, size_t stop):
    cdef WriteBuffer out = WriteBuffer()
    cdef ListedLease listed
    cdef Lease* lease
    cdef size_t bucket
    for bucket in range(first, stop):
        prefetch(leases.leases[min(bucket + PREFETCHED_BUCKETS, stop - 1)])
        lease = leases.leases[bucket]
        while lease != NULL:
            listed = ListedLease(lease.lease_id, lease.ttl_ms, lease.expiry.deadline, lease.count)
            out.put(<const uint8_t*>&listed, sizeof(listed))
            lease = lease.chained
    if out.length:
        qsort(out.data, out.length // sizeof(ListedLease), sizeof(ListedLease), compare_ids)
    return out.take()


cdef inline void mark_changed(Leases leases, Lease* lease) noexcept nogil:
    if not lease.changed_at:
        leases.changed[leases.changed_count] = lease
        leases.changed_count += 1
        lease.changed_at = leases.changed_count


cdef inline void unmark_changed(Leases leases, Lease* lease) noexcept nogil:
    cdef Lease* last
    if lease.changed_at:
        leases.changed_count -= 1
        last = leases.changed[leases.changed_count]
        leases.changed[lease.changed_at - 1] = last
        last.changed_at = lease.changed_at
        lease.changed_at = 0


cdef Py_ssize_t find_overdue(const Heap* leases, size_t position, uint64_t time_ms, WriteBuffer found) except -1:
    """Append the IDs of the overdue leases in a subtree, and return their number."""
    if position > leases.count or leases.items[position].deadline > time_ms:
        return 0
    found.put_u64((<Lease*>leases.items[position]).lease_id)
    position *= 2
    return 1 + find_overdue(leases, position, time_ms, found) + find_overdue(leases, position + 1, time_ms, found)


def stored_offset_ms(record):
    """Return the offset from Unix time in the record under TIME_KEY, which may be None."""
    return int.from_bytes((record or b"")[8:], "little", signed=True)


cdef tuple time_record(Leases leases):
    cdef bytes record = leases.time_ms.to_bytes(8, "little")
    if leases.offset_ms:
        record += leases.offset_ms.to_bytes(8, "little", signed=True)
    return TIME_KEY, record


cdef tuple record_of(const Lease* lease):
    cdef bytes record = stored_ttl(lease).to_bytes(8, "little") + lease.expiry.deadline.to_bytes(8, "little")
    if lease.owner:
        record += lease.owner.to_bytes(8, "little")
    return b"L" + lease.lease_id.to_bytes(8, "big"), record
