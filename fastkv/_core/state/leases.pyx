"""Leases and deadlines: which keys end, with what, and when.

Nothing here ends by itself. An entry of the log carries the cluster's time, and whoever applies it deletes what is due
by then: so all nodes agree, and no read brings back what another one has seen gone.

What a checkpoint keeps: of a lease, under `L` and its id as a big-endian u64, `u64 ttl in ms | u64 deadline`, and
`u64 owner` if it has one; and under `T` the cluster's time, a u64. Which keys a lease holds stands in their records.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free, malloc, realloc
from libc.string cimport memcmp, memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport load_u64
from fastkv._core.state.digest cimport OF_LEASE, OF_TIME, digest_numbers
from fastkv._core.state.memtable cimport compare_keys, hash_of
from fastkv._core.state.prefetch cimport prefetch

cdef enum:
    FIRST_BUCKETS = 64


cdef bint is_possible(uint64_t ttl_ms) noexcept nogil:
    return 0 < ttl_ms <= LONGEST_TTL_MS


cdef bint can_end(uint64_t own_time) noexcept nogil:
    if own_time & UNTIL:
        return 0 < (own_time & ~(OWN_TIME | UNTIL)) <= LAST_DEADLINE_MS
    return is_possible(own_time & ~OWN_TIME)


cdef inline uint64_t digest_of(const Lease* lease) noexcept nogil:
    return digest_numbers(lease.lease_id, lease.ttl_ms, lease.due.deadline, lease.owner, OF_LEASE)


cdef inline uint64_t digest_time(uint64_t time_ms) noexcept nogil:
    return digest_numbers(time_ms, 0, 0, 0, OF_TIME) if time_ms else 0


cdef bint precedes(const Due* a, const Due* b) noexcept nogil:
    """Whether `a` ends before `b`. All nodes have to agree on that, also if the deadlines are equal."""
    if a.deadline != b.deadline:
        return a.deadline < b.deadline
    if a.is_lease != b.is_lease:
        return a.is_lease
    if a.is_lease:
        return (<const Lease*>a).lease_id < (<const Lease*>b).lease_id
    return compare_keys(
        held_key(<Held*>a), (<const Held*>a).key_len, held_key(<Held*>b), (<const Held*>b).key_len) < 0


cdef void rise(Due** heap, uint32_t* places, uint32_t hole, uint32_t place) noexcept nogil:
    """Put a place of `heap` into a heap of such places, at the hole or above it."""
    while hole > 1 and precedes(heap[place], heap[places[hole // 2]]):
        places[hole] = places[hole // 2]
        hole //= 2
    places[hole] = place


cdef class Leases:
    """Leases, the keys that end with them or by themselves, and the cluster's time."""

    def __cinit__(self):
        self.heap = NULL
        self.held = NULL
        self.leases = NULL
        self.due_count = self.heap_room = 0
        self.held_buckets = self.lease_buckets = 0
        self.held_count = self.count = 0
        self.time_ms = self.digest = 0
        self.dropped = WriteBuffer()
        self.time_changed = False
        self.grow_held()
        self.grow_leases()

    def __dealloc__(self):
        cdef Held* held
        cdef Lease* lease
        cdef size_t bucket
        for bucket in range(self.held_buckets):
            while self.held[bucket] != NULL:
                held = self.held[bucket]
                self.held[bucket] = held.chained
                free(held)
        for bucket in range(self.lease_buckets):
            while self.leases[bucket] != NULL:
                lease = self.leases[bucket]
                self.leases[bucket] = lease.chained
                free(lease)
        free(self.heap)
        free(self.held)
        free(self.leases)

    cdef void set_time(self, uint64_t time_ms) noexcept nogil:
        """Set the cluster's time, unless it is later already."""
        if time_ms > self.time_ms:
            self.digest += digest_time(time_ms) - digest_time(self.time_ms)
            self.time_ms = time_ms
            self.time_changed = True

    # -- keys --------------------------------------------------------------------------------------------------------

    cdef int hold(self, const uint8_t* key, Py_ssize_t key_len, uint64_t lease_field) except -1:
        cdef uint32_t hash = hash_of(key, key_len)
        cdef Lease* lease = NULL
        cdef Held* held
        if not lease_field & OWN_TIME:
            lease = self.find(lease_field)
            if lease == NULL:
                raise AssertionError(f"a key with lease {lease_field}, which there is not")
        if <size_t>self.held_count >= self.held_buckets:
            self.grow_held()
        held = <Held*>malloc(sizeof(Held) + key_len)
        if held == NULL:
            raise MemoryError("no memory for a key that ends")
        held.due = Due(lease_field & ~OWN_TIME if lease == NULL else 0, 0, False)
        held.lease = lease
        held.next = held.previous = NULL
        held.hash = hash
        held.key_len = <uint16_t>key_len
        memcpy(held_key(held), key, key_len)
        if lease == NULL:
            try:
                self.push(&held.due)
            except MemoryError:
                free(held)
                raise
        else:
            held.next = lease.first
            if lease.first != NULL:
                lease.first.previous = held
            lease.first = held
            lease.count += 1
            lease.attachments += 1
        held.chained = self.held[hash & (self.held_buckets - 1)]
        self.held[hash & (self.held_buckets - 1)] = held
        self.held_count += 1
        return 0

    cdef Held* find_held(self, uint32_t hash, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
        cdef Held* held = self.held[hash & (self.held_buckets - 1)]
        while held != NULL and not (
                held.hash == hash and held.key_len == key_len and memcmp(held_key(held), key, key_len) == 0):
            held = held.chained
        return held

    cdef void approach(self, const uint32_t* hashes, int count) noexcept nogil:
        cdef Held* held
        cdef int i
        for i in range(count):
            held = self.held[hashes[i] & (self.held_buckets - 1)]
            if held != NULL:
                prefetch(&held.chained)

    cdef void release(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
        cdef uint32_t hash = hash_of(key, key_len)
        cdef Held* held = self.find_held(hash, key, key_len)
        cdef Held** link
        if held == NULL:
            return
        if held.lease == NULL:
            self.pull(&held.due)
        else:
            held.lease.count -= 1
            if held.next != NULL:
                held.next.previous = held.previous
            if held.previous != NULL:
                held.previous.next = held.next
            else:
                held.lease.first = held.next
        link = &self.held[hash & (self.held_buckets - 1)]
        while link[0] != held:
            link = &link[0].chained
        link[0] = held.chained
        self.held_count -= 1
        free(held)

    cdef int grow_held(self) except -1:
        cdef size_t count = self.held_buckets * 2 if self.held_buckets else FIRST_BUCKETS
        cdef Held** grown = <Held**>calloc(count, sizeof(Held*))
        cdef Held* held
        cdef size_t bucket
        if grown == NULL:
            raise MemoryError(f"no memory for a table of {count} keys that end")
        for bucket in range(self.held_buckets):
            while self.held[bucket] != NULL:
                held = self.held[bucket]
                self.held[bucket] = held.chained
                held.chained = grown[held.hash & (count - 1)]
                grown[held.hash & (count - 1)] = held
        free(self.held)
        self.held, self.held_buckets = grown, count
        return 0

    # -- leases ------------------------------------------------------------------------------------------------------

    cdef Lease* find(self, uint64_t lease_id) noexcept nogil:
        cdef Lease* lease = self.leases[lease_id & (self.lease_buckets - 1)]
        while lease != NULL and lease.lease_id != lease_id:
            lease = lease.chained
        return lease

    cdef Lease* grant(self, uint64_t lease_id, uint64_t ttl_ms, uint64_t deadline, uint64_t owner) except NULL:
        cdef Lease* lease
        if <size_t>self.count >= self.lease_buckets:
            self.grow_leases()
        lease = <Lease*>calloc(1, sizeof(Lease))
        if lease == NULL:
            raise MemoryError("no memory for a lease")
        lease.due = Due(deadline, 0, True)
        lease.lease_id = lease_id
        lease.ttl_ms = ttl_ms
        lease.owner = owner
        lease.changed = True
        try:
            self.push(&lease.due)
        except MemoryError:
            free(lease)
            raise
        lease.chained = self.leases[lease_id & (self.lease_buckets - 1)]
        self.leases[lease_id & (self.lease_buckets - 1)] = lease
        self.count += 1
        self.digest += digest_of(lease)
        return lease

    cdef void keep_alive(self, Lease* lease) noexcept nogil:
        self.digest -= digest_of(lease)
        lease.due.deadline = self.time_ms + lease.ttl_ms
        lease.changed = True
        self.settle(lease.due.place)
        self.digest += digest_of(lease)

    cdef int end(self, Lease* lease) except -1:
        cdef Lease** link = &self.leases[lease.lease_id & (self.lease_buckets - 1)]
        if lease.saved:
            self.dropped.put_u64(lease.lease_id)
        while link[0] != lease:
            link = &link[0].chained
        link[0] = lease.chained
        self.pull(&lease.due)
        self.count -= 1
        self.digest -= digest_of(lease)
        free(lease)
        return 0

    cdef list keys_of(self, Lease* lease):
        cdef list keys = []
        cdef Held* held = lease.first
        while held != NULL:
            keys.append(PyBytes_FromStringAndSize(<const char*>held_key(held), held.key_len))
            held = held.next
        keys.sort()
        return keys

    cdef int grow_leases(self) except -1:
        cdef size_t count = self.lease_buckets * 2 if self.lease_buckets else FIRST_BUCKETS
        cdef Lease** grown = <Lease**>calloc(count, sizeof(Lease*))
        cdef Lease* lease
        cdef size_t bucket
        if grown == NULL:
            raise MemoryError(f"no memory for a table of {count} leases")
        for bucket in range(self.lease_buckets):
            while self.leases[bucket] != NULL:
                lease = self.leases[bucket]
                self.leases[bucket] = lease.chained
                lease.chained = grown[lease.lease_id & (count - 1)]
                grown[lease.lease_id & (count - 1)] = lease
        free(self.leases)
        self.leases, self.lease_buckets = grown, count
        return 0

    # -- the heap ----------------------------------------------------------------------------------------------------

    cdef Due* first_due(self) noexcept nogil:
        return self.heap[1] if self.due_count else NULL

    cdef list keys_due(self, uint64_t time_ms, uint32_t most):
        """Walk the heap in order and leave it as it is: the places that may come next are in a small heap."""
        cdef uint32_t[EXPIRED_AT_ONCE + 2] places
        cdef uint32_t count = 0, place, at, first = 1, last = 1
        cdef list keys = []
        cdef Due* due
        time_ms = max(time_ms, self.time_ms)
        while len(keys) < most and count < EXPIRED_AT_ONCE:
            for place in range(first, min(last, self.due_count) + 1):
                if self.heap[place].deadline <= time_ms:
                    count += 1
                    rise(self.heap, places, count, place)
            if not count:
                break
            due, first, last = self.heap[places[1]], 2 * places[1], 2 * places[1] + 1
            if due.is_lease:
                keys += self.keys_of(<Lease*>due)
            else:
                keys.append(PyBytes_FromStringAndSize(<const char*>held_key(<Held*>due), (<Held*>due).key_len))
            at = 1                  # the hole sinks to the bottom, and the last one rises from there
            while 2 * at < count:
                at = 2 * at + (
                    2 * at + 1 < count and precedes(self.heap[places[2 * at + 1]], self.heap[places[2 * at]]))
                places[at // 2] = places[at]
            rise(self.heap, places, at, places[count])
            count -= 1
        return keys

    cdef int push(self, Due* due) except -1:
        cdef uint32_t room
        cdef Due** grown
        if self.due_count + 1 >= self.heap_room:
            room = 2 * self.heap_room if self.heap_room else FIRST_BUCKETS
            grown = <Due**>realloc(self.heap, room * sizeof(Due*))
            if grown == NULL:
                raise MemoryError(f"no memory for {room} deadlines")
            self.heap, self.heap_room = grown, room
        self.due_count += 1
        self.heap[self.due_count] = due
        due.place = self.due_count
        self.settle(due.place)
        return 0

    cdef void pull(self, Due* due) noexcept nogil:
        """Take something out of the heap."""
        cdef uint32_t place = due.place
        cdef Due* last = self.heap[self.due_count]
        self.due_count -= 1
        due.place = 0
        if last != due:
            self.heap[place] = last
            last.place = place
            self.settle(place)

    cdef void settle(self, uint32_t place) noexcept nogil:
        """Move what stands at a place up or down, to where it belongs."""
        cdef Due* due = self.heap[place]
        cdef uint32_t below, further
        while place > 1 and precedes(due, self.heap[place // 2]):
            self.heap[place] = self.heap[place // 2]
            self.heap[place].place = place
            place //= 2
        while True:
            below = 2 * place
            for further in range(2 * below, min(2 * below + 4, self.due_count + 1)):
                prefetch(self.heap[further])
            if below < self.due_count and precedes(self.heap[below + 1], self.heap[below]):
                below += 1
            if below > self.due_count or not precedes(self.heap[below], due):
                break
            self.heap[place] = self.heap[below]
            self.heap[place].place = place
            place = below
        self.heap[place] = due
        due.place = place

    # -- the Python face ---------------------------------------------------------------------------------------------

    @property
    def earliest_ms(self):
        """The earliest deadline, or None."""
        return self.heap[1].deadline if self.due_count else None

    def listed(self):
        """Every lease as (id, ttl in ms, deadline, how many keys it holds), by id."""
        cdef Lease* lease
        cdef size_t bucket
        cdef list found = []
        for bucket in range(self.lease_buckets):
            lease = self.leases[bucket]
            while lease != NULL:
                found.append((lease.lease_id, lease.ttl_ms, lease.due.deadline, lease.count))
                lease = lease.chained
        return sorted(found)

    def shown(self, uint64_t lease_id):
        """(ttl in ms, deadline, its keys in order) of a lease, or None where there is none."""
        cdef Lease* lease = self.find(lease_id)
        return None if lease == NULL else (lease.ttl_ms, lease.due.deadline, self.keys_of(lease))

    def owner_of(self, uint64_t lease_id):
        """Return the id of the user who granted a lease; 0 if the lease has no owner or does not exist."""
        cdef Lease* lease = self.find(lease_id)
        return 0 if lease == NULL else lease.owner

    # -- checkpoints -------------------------------------------------------------------------------------------------

    def records(self):
        """Every lease, and the time, as (key, record)."""
        found = [record_of(self.find(lease_id)) for lease_id, _, _, _ in self.listed()]
        return [*found, (b"T", self.time_ms.to_bytes(8, "little"))] if self.time_ms else found

    def take_changes(self):
        """What has changed since the last time: (key, record), or (key, None) of a lease that is gone."""
        cdef Lease* lease
        cdef Py_ssize_t i
        cdef size_t bucket
        cdef list found = []
        for i in range(0, self.dropped.length, 8):
            found.append((b"L" + load_u64(self.dropped.data + i).to_bytes(8, "big"), None))
        self.dropped.clear()
        for bucket in range(self.lease_buckets if self.count else 0):
            lease = self.leases[bucket]
            while lease != NULL:
                if lease.changed:
                    found.append(record_of(lease))
                    lease.changed, lease.saved = False, True
                lease = lease.chained
        if self.time_changed:
            found.append((b"T", self.time_ms.to_bytes(8, "little")))
            self.time_changed = False
        return found

    def load(self, records):
        """Take leases and the time from (key, record) pairs, in any order. ValueError for bytes that are none."""
        cdef Lease* lease
        for key, record in records:
            if key == b"T" and len(record) == 8:
                self.set_time(int.from_bytes(record, "little"))
                self.time_changed = False
            elif len(key) == 9 and key[:1] == b"L" and len(record) in (16, 24):
                lease = self.grant(
                    int.from_bytes(key[1:], "big"), int.from_bytes(record[:8], "little"),
                    int.from_bytes(record[8:16], "little"), int.from_bytes(record[16:], "little"))
                lease.changed, lease.saved = False, True
            else:
                raise ValueError(f"{len(record)} bytes under a key of {len(key)} are no lease")

    def load_keys(self, held):
        """Take the keys that end, as (key, lease field of its record)."""
        cdef bytes key
        cdef uint64_t lease
        for key, lease in held:
            self.hold(<const uint8_t*><const char*>key, len(key), lease)


cdef tuple record_of(const Lease* lease):
    cdef bytes record = lease.ttl_ms.to_bytes(8, "little") + lease.due.deadline.to_bytes(8, "little")
    if lease.owner:
        record += lease.owner.to_bytes(8, "little")
    return b"L" + lease.lease_id.to_bytes(8, "big"), record
