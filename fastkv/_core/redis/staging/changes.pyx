"""A hash table of the changes that are not applied yet, in four nested scopes:

    command ─► request ─► entry ─► entries in flight ─► (applied)

A scope has at most one change for each key, which links to the key's change in the enclosing scopes. To *finish* a
scope replaces those changes, and to *roll it back* uncovers them. Both take time only for what the scope has changed.
The link is also the base of a patch, and of the growth that a quota counts.
"""

cimport cython
from libc.stdint cimport uint8_t, uint16_t, uint32_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcpy, memmove

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.internal_key cimport Key, hash_key, key_bytes
from fastkv._core.invariant cimport invariant
from fastkv._core.redis.staging.blocks cimport Blocks, prefetch_block, release_block, take_block
from fastkv._core.redis.encoding.slices cimport are_equal

cdef enum:
    FIRST_BUCKETS = 1024
    MAX_IDLE_BUCKETS = 1 << 14

cdef Blocks blocks


cdef Change* new_change(ChangeKind kind, Key key, Key head, Key tail) except NULL:
    cdef Py_ssize_t nbytes = sizeof(Change) + key.nbytes + head.nbytes + tail.nbytes
    cdef Change* change = <Change*>take_block(&blocks, nbytes)
    cdef uint8_t* at = <uint8_t*>(change + 1)
    change.kind, change.key_len, change.data_len = kind, <uint16_t>key.nbytes, head.nbytes + tail.nbytes
    change.hash, change.key_type, change.lease, change.effect_len = hash_key(key.at, key.nbytes), 0, 0, 0
    memcpy(at, key.at, key.nbytes)
    if head.nbytes:
        memcpy(at + key.nbytes, head.at, head.nbytes)
    if tail.nbytes:
        memcpy(at + key.nbytes + head.nbytes, tail.at, tail.nbytes)
    prefetch_block(&blocks, nbytes)
    return change


cdef inline void release(Change* change) noexcept:
    release_block(&blocks, change, sizeof(Change) + change.key_len + change.data_len)


@cython.final
@cython.no_gc
cdef class Changes:
    """An empty table. See changes.pxd for the methods."""

    def __cinit__(self):
        self.pending, self.settled = WriteBuffer(), WriteBuffer()

    def __dealloc__(self):
        if self.count:
            self.rollback_entry()
            self.retire(self.entry_start)
        free(self.buckets)

    cdef Change* find(self, Key key) noexcept:
        return link_to(self, key, hash_key(key.at, key.nbytes))[0] if self.count else NULL

    cdef Py_ssize_t add(self, Change* change) except -2:
        reserve(self, self.pending)
        cdef Change* older = cover(self, change)
        cdef Py_ssize_t replaced = -1 if older == NULL or self.is_in_flight(older) else older.data_len
        change.is_pending = True
        if older != NULL and older.is_pending and older.index >= self.command_start:
            replace_older(change, self.of_request() + older.index)
        else:
            change.index = self.request_count()
            append(self.pending, change)
        return replaced

    cdef int settle(self, Change* change) except -1:
        reserve(self, self.settled)
        cover(self, change)
        invariant(change.older == NULL or not change.older.is_pending, "a key was settled after its request changed it")
        join_entry(self, change)
        return 0

    cdef void finish_command(self) noexcept:
        cdef Change** changes = self.of_request()
        cdef Py_ssize_t i, count = self.command_start
        cdef Change* change
        for i in range(self.command_start, self.request_count()):
            change = changes[i]
            if change.older != NULL and change.older.is_pending:
                replace_older(change, changes + change.older.index)
            else:
                change.index, changes[count] = count, change
                count += 1
        self.command_start, self.pending.length = count, count * sizeof(Change*)

    cdef void rollback_command(self) noexcept:
        uncover_from(self, self.pending, self.command_start)

    cdef int finish_request(self) except -1:
        cdef Py_ssize_t i
        invariant(self.command_start == self.request_count(), "a request finished before its last command")
        self.settled.extend(self.pending.length)
        self.settled.length -= self.pending.length
        for i in range(self.command_start):
            join_entry(self, self.of_request()[i])
        self.command_start = self.pending.length = 0
        return 0

    cdef void rollback_request(self) noexcept:
        self.command_start = 0
        self.rollback_command()

    cdef Py_ssize_t finish_entry(self) noexcept:
        cdef Change* change
        cdef Py_ssize_t i
        for i in range(self.entry_count()):
            change = self.of_entry()[i]
            if change.older != NULL:
                (<Change**>self.settled.data)[change.older.index - self.retired] = NULL
                release(change.older)
                change.older = NULL
        self.entry_start += self.entry_count()
        return self.entry_start

    cdef void rollback_entry(self) noexcept:
        self.rollback_request()
        uncover_from(self, self.settled, self.entry_start - self.retired)
        shrink(self)

    cdef void retire(self, Py_ssize_t mark) noexcept:
        cdef Change** changes = <Change**>self.settled.data
        cdef Py_ssize_t i, count = mark - self.retired
        if count <= 0:
            return
        for i in range(count):
            prefetch_ahead(changes, i, count)
            if i + 8 < count and changes[i + 8] != NULL:
                self.prefetch_keys(&changes[i + 8].hash, 1)
            if changes[i] != NULL:
                uncover(self, changes[i])
        self.settled.length -= count * sizeof(Change*)
        memmove(changes, changes + count, self.settled.length)
        self.retired = mark
        shrink(self)

    cdef list keys(self):
        cdef list found = []
        cdef Change* change
        cdef Py_ssize_t i
        for i in range(self.bucket_count if self.count else 0):
            change = self.buckets[i]
            while change != NULL:
                found.append(key_bytes(key_of(change)))
                change = change.next
        return found


# -- scopes ------------------------------------------------------------------------------------------------------------

cdef inline void append(WriteBuffer addresses, Change* change) noexcept:
    """Append to a list that has room."""
    (<Change**>(addresses.data + addresses.length))[0] = change
    addresses.length += sizeof(Change*)


cdef inline void replace_older(Change* change, Change** place) noexcept:
    cdef Change* older = change.older
    change.index, change.older, place[0] = older.index, older.older, change
    release(older)


cdef inline void join_entry(Changes changes, Change* change) noexcept:
    change.is_pending = False
    if change.older != NULL and change.older.index >= changes.entry_start:
        replace_older(change, changes.of_entry() + (change.older.index - changes.entry_start))
    else:
        change.index = changes.entry_start + changes.entry_count()
        append(changes.settled, change)


cdef void uncover_from(Changes changes, WriteBuffer addresses, Py_ssize_t start) noexcept:
    while addresses.length > start * <Py_ssize_t>sizeof(Change*):
        addresses.length -= sizeof(Change*)
        uncover(changes, (<Change**>(addresses.data + addresses.length))[0])


# -- the hash table ----------------------------------------------------------------------------------------------------

cdef inline Change** link_to(Changes changes, Key key, uint32_t key_hash) noexcept:
    """Return the link to a key's newest change, or else the NULL at the end of its bucket."""
    cdef Change** link = changes.buckets + (key_hash & (changes.bucket_count - 1))
    while link[0] != NULL and not (link[0].hash == key_hash and are_equal(key_of(link[0]), key)):
        link = &link[0].next
    return link


cdef inline Change* cover(Changes changes, Change* change) noexcept:
    """Make a change the newest of its key, and return the previous one."""
    cdef Change** link = link_to(changes, key_of(change), change.hash)
    cdef Change* older = link[0]
    change.older, change.next, link[0] = older, NULL if older == NULL else older.next, change
    changes.count += older == NULL
    return older


cdef inline void uncover(Changes changes, Change* change) noexcept:
    """Remove and free the newest change of a key."""
    cdef Change** link = changes.buckets + (change.hash & (changes.bucket_count - 1))
    while link[0] != change:
        link = &link[0].next
    if change.older == NULL:
        link[0] = change.next
        changes.count -= 1
    else:
        link[0], change.older.next = change.older, change.next
    release(change)


cdef inline int reserve(Changes changes, WriteBuffer addresses) except -1:
    """Make room for one more change, so that adding it cannot fail halfway."""
    cdef int spread = 16 if changes.bucket_count < MAX_IDLE_BUCKETS else 2      # each collision is a cache miss
    addresses.extend(sizeof(Change*))
    addresses.length -= sizeof(Change*)
    return grow(changes) if changes.count * spread >= changes.bucket_count else 0


cdef int grow(Changes changes) except -1:
    cdef Py_ssize_t i, count = 4 * changes.bucket_count or FIRST_BUCKETS
    cdef Change** buckets = <Change**>calloc(count, sizeof(Change*))
    cdef Change** link
    cdef Change* change
    if buckets == NULL:
        raise MemoryError(f"out of memory allocating a table for {changes.count} changed keys")
    for i in range(changes.bucket_count):
        while changes.buckets[i] != NULL:
            change = changes.buckets[i]
            changes.buckets[i], link = change.next, buckets + (change.hash & (count - 1))
            change.next = link[0]
            link[0] = change
    free(changes.buckets)
    changes.buckets, changes.bucket_count = buckets, count
    return 0


cdef void shrink(Changes changes) noexcept:
    if not changes.count and changes.bucket_count > MAX_IDLE_BUCKETS:
        free(changes.buckets)
        changes.buckets, changes.bucket_count = NULL, 0
        changes.pending.clear()
        changes.settled.clear()
