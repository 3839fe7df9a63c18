"""The state as the leader's commands see it: the applied keys, the entries in flight, and the entry that they build.

A *request* is a command, a transaction or a script. When it finishes, its changes to keys are appended to the entry
as one revision (`_core/state/effects.pyx`). Pages are appended once, at the end, because many requests change the same
page. `changes.pyx` keeps what is not applied, and `overlay.pyx` follows the entries in flight.

An entry that cannot be applied would stop every node. So each change is checked when it is added, against the rules
that `effects.pyx` checks again, and a violation fails only its request.
"""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport INT32_MAX, UINT64_MAX, int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from posix.time cimport CLOCK_MONOTONIC, clock_gettime, timespec

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport KeyType
from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, load_u64, store_u32, store_u64
from fastkv._core.fiber cimport cpu_time as fiber_cpu_time
from fastkv._core.internal_key cimport KEY_BUFFER_BYTES, Key, key_bytes
from fastkv._core.invariant cimport invariant
from fastkv._core.lease_field cimport TTL_FLAG
from fastkv._core.limits cimport KEY_WORK, Limit, Limits, allowed, change_memory, dirty_memory, rewritten_bytes
from fastkv._core.record cimport record_lease, record_mod_revision, record_type, record_value
from fastkv._core.redis.staging.changes cimport (
    BLOCK, Change, Changes, DELETED, EDITED, PARTIAL, Partial, UNKNOWN, WRITTEN, contents_of, data_of, key_of,
    new_change, partial_of, prefetch_ahead,
)
from fastkv._core.redis.staging.partial_strings cimport PartialStrings
from fastkv._core.redis.encoding.slices cimport are_equal, borrow, empty, nothing
from fastkv._core.state.changes.key_events cimport EVENT_EXPIRED, EVENT_XGROUP_CREATECONSUMER
from fastkv._core.state.effects cimport (
    EFFECTS_HEADER_BYTES, EFFECT_DELETE, EFFECT_EVENT, EFFECT_EXPIRE, EFFECT_PUBLISH, EFFECT_WRITE, ENDS_REVISION,
    Effect, IS_PATCH, at_least, begin_effect, end_effect, read_effect,
)
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.memory.prefetch cimport prefetch_span
from fastkv._core.state.pages cimport FEW_PAGES, HEAD_BYTES, collection_id, garbage_key, is_private, last_page, page_key
from fastkv._core.state.patch cimport write_patch
from fastkv._core.state.string_editor cimport LONG_STRING_BYTES

from fastkv._core.limits import RequestLimits
from fastkv._core.redis.errors import KeyExpired, NeedsDrain, over_limit
from fastkv._core.state.patch import patched
from fastkv._core.state.store.store_lookup import WouldBlock

MAX_STALL_MS = 500
"""The duration of a request that cannot pause. BUSY covers three times as much (docs/adr/0055)."""
MAX_SLOWDOWN = 4
"""On a starved machine or a slow disk, a request ends once this many times its limit have elapsed."""

cdef enum:
    SMALL_REQUEST_BYTES = 4096      # no limit is lower
    CHECK_INTERVAL = 4096           # work between two readings of the clock
    BYTES_PER_WORK = 512
    FROZEN_MISS_WORK = 50           # a long read searches its view of the store for a missing key, in Python
    MIN_PATCHED_BYTES = 64
    MAX_EDITED_SHARE = 16           # to change more of a string than this fraction, it is faster to copy all of it
    MAX_PREPARED_BYTES = 1 << 19
    OVERHEAD_BYTES = 32             # counted for each change, event and message
    TABLE_WORK = 163                # one unit of work in the table's units: a ten-thousandth of WORK_PER_MS

cdef bytes LAST_ID_KEY = b"\xff\xffn"


@cython.final
@cython.freelist(64)
@cython.no_gc
cdef class Value:
    """What a key holds."""


cdef uint64_t id_of(uint8_t key_type, Key data) noexcept:
    return collection_id(data.at, data.nbytes) if key_type else 0


cdef inline double read_clock() noexcept:
    cdef timespec now
    clock_gettime(CLOCK_MONOTONIC, &now)
    return now.tv_sec + now.tv_nsec / 1e9


cdef inline Effect effect_of(uint8_t kind, Key key, uint8_t event) noexcept:
    return Effect(key, NULL, 0, 0, kind, 0, 0, event)


cdef inline Py_ssize_t log_effect(WriteBuffer out, Effect effect, Key data) except -1:
    """Append an effect with its data, and return its offset."""
    cdef Py_ssize_t offset = begin_effect(out, &effect)
    out.put(data.at, data.nbytes)
    end_effect(out, offset)
    return offset


cdef inline bint is_user_key(const Change* change) noexcept:
    return not is_private(key_of(change).at, change.key_len)


cdef class Pages:
    """Read-only pages."""

    def __cinit__(self):
        limits = RequestLimits()
        self.limits = Limits(limits.memory_bytes, limits.duration_ms, limits.entry_bytes, False, 0)

    cpdef bytes read(self, bytes key):
        """Return the value of a private record, or None."""
        raise NotImplementedError(type(self).__name__)

    cdef int lookup(self, Key key, Key* data) except -1:
        self.borrowed = self.read(key_bytes(key))
        data[0] = nothing() if self.borrowed is None else borrow(self.borrowed)
        return 0

    cdef Py_ssize_t length_of(self, Key key) except -1:
        cdef Key data
        self.lookup(key, &data)
        return data.nbytes

    cdef int write(self, bytes key, bytes data) except -1:
        return self.store(borrow(key), nothing() if data is None else borrow(data), empty(), False)

    cdef int store(self, Key key, Key head, Key tail, bint is_new) except -1:
        raise NotImplementedError(type(self).__name__)

    cdef uint64_t new_collection_id(self) except 0:
        raise NotImplementedError(type(self).__name__)

    cdef int check_time(self) except -1:
        return 0

    cdef double cpu_time(self) noexcept:
        return fiber_cpu_time(None)

    cdef int check(self, Limit limit, int64_t measured) except -1:
        if measured > allowed(&self.limits, limit):
            raise over_limit(limit, measured, allowed(&self.limits, limit))
        return 0


@cython.final
cdef class Workspace(Pages):
    """Changes above `table`, whose limits apply to each request."""

    def __init__(self, Keyspace table not None):
        self.table, self.limits = table, table.limits
        self.changes, self.awaited, self.ready = Changes(), {}, []
        self.effects, self.events, self.messages = WriteBuffer(), WriteBuffer(), WriteBuffer()
        self.page_effects = WriteBuffer()
        self.strings = PartialStrings(self.changes, table)

    # -- reading -------------------------------------------------------------------------------------------------------

    cdef Value find(self, Key key):
        cdef Value value = self.locate(key)
        if value is not None:
            self.work += value.stored.nbytes // BYTES_PER_WORK      # even to replace a record, each node hashes it
            if value.partial_id:
                value.stored = self.read_part(key, value, 0, value.stored.nbytes)
                value.data, value.partial_id = self.borrowed, 0
            elif value.is_unverified:
                self.table.verify(value.stored.at, value.stored.nbytes)
        return value

    cdef Key read_part(self, Key key, Value value, Py_ssize_t offset, Py_ssize_t nbytes) except *:
        invariant(0 <= offset <= offset + nbytes <= value.stored.nbytes, "a part is beyond its string")
        if not value.partial_id:
            if value.is_unverified:
                self.table.verify(value.stored.at + offset, nbytes)
            return Key(value.stored.at + offset, nbytes)
        cdef bytes part = PyBytes_FromStringAndSize(NULL, nbytes)
        self.strings.read(key, value.partial_id, offset, part, nbytes)
        self.borrowed = part
        return borrow(part)

    cdef Value locate(self, Key key):
        self.spend(2)
        cdef Change* change = self.changes.find(key)
        cdef Value value = find_applied(self, key) if change == NULL else value_of(change)
        if value is None:
            if self.on_expired != DELETE_EXPIRED and self.table.fiber is not None:
                self.work += FROZEN_MISS_WORK
            return None
        if not value.lease or change != NULL and not self.changes.is_in_flight(change):
            return value
        if self.in_flight == OTHER_ENTRIES and not value.lease & TTL_FLAG:
            raise NeedsDrain()      # they may revoke the lease, or let it expire
        if self.is_expired(value.lease):
            self.on_expired_key(key, value)
            return None
        return value

    cdef int require_applied(self) except -1:
        if self.in_flight != NO_ENTRIES:
            raise NeedsDrain()
        return 0

    cdef bint is_expired(self, uint64_t lease) noexcept:
        # A key with a lease exists until the log removes the lease with all its keys. Until then, every API sees it.
        return self.on_expired != SHOW_EXPIRED and lease & TTL_FLAG and (lease & ~TTL_FLAG) <= self.now_ms

    cdef int on_expired_key(self, Key key, Value value) except -1:
        """Delete an expired key at a revision of its own, which no rollback undoes."""
        cdef Effect effect = effect_of(EFFECT_EXPIRE, key, EVENT_EXPIRED)
        cdef bytes marker
        if self.on_expired == WAIT_FOR_EXPIRY:
            raise KeyExpired(key_bytes(key))
        if self.on_expired == DELETE_EXPIRED:
            effect.flags, self.uses_time = ENDS_REVISION, True
            log_effect(self.effects, effect, empty())
            if id_of(value.key_type, value.stored):
                marker = garbage_key(id_of(value.key_type, value.stored))
                self.changes.settle(new_change(WRITTEN, borrow(marker), Key(value.stored.at, HEAD_BYTES), empty()))
            self.changes.settle(new_change(DELETED, key, empty(), empty()))
            signal(self, key)
            self.command_bytes += key.nbytes + OVERHEAD_BYTES       # it stays in the entry after a rollback
            self.hold(key.nbytes + OVERHEAD_BYTES)
        return 0

    cpdef bytes read(self, bytes key):
        """Return the value of a private record, or None."""
        cdef Key data
        self.lookup(borrow(key), &data)
        return None if data.at == NULL else key_bytes(data)

    cdef int lookup(self, Key key, Key* data) except -1:
        self.spend(2)
        cdef Change* change = self.changes.find(key)
        if change != NULL:
            data[0] = nothing() if change.kind == DELETED else data_of(change)
        elif self.table.lookup(key.at, key.nbytes, &data.at, &data.nbytes):
            data[0] = record_value(data.at, data.nbytes)
            prefetch_span(data.at, data.nbytes)
            self.work += data.nbytes // BYTES_PER_WORK
        else:
            data[0] = nothing()
        return 0

    cdef Py_ssize_t length_of(self, Key key) except -1:
        cdef Key record
        if self.changes.find(key) != NULL:
            return Pages.length_of(self, key)
        if not self.table.locate(key.at, key.nbytes, &record.at, &record.nbytes):
            return 0
        return record_value(record.at, record.nbytes).nbytes

    cdef Key value_before(self, const Change* change, uint8_t* key_type) except *:
        cdef Key record
        if change.older != NULL:
            invariant(change.older.kind != UNKNOWN, "a key was edited while another API's change of it is in flight")
            key_type[0] = change.older.key_type
            return nothing() if change.older.kind == DELETED else contents_of(change.older)
        try:
            if not self.table.find_record(key_of(change).at, change.key_len, &record.at, &record.nbytes):
                return nothing()
        except WouldBlock:
            return nothing()
        key_type[0] = record_type(record.at)
        return record_value(record.at, record.nbytes)

    # -- writing -------------------------------------------------------------------------------------------------------

    cdef int add(self, Change* change) except -1:
        cdef Py_ssize_t replaced = self.changes.add(change)
        self.hold(change.data_len + (change.key_len + OVERHEAD_BYTES if replaced < 0 else -replaced))
        return self.spend(2 + change.data_len // BYTES_PER_WORK)

    cdef int hold(self, Py_ssize_t nbytes) except -1:
        self.held_bytes += nbytes
        return self.check_size(0) if self.held_bytes - self.request_bytes > SMALL_REQUEST_BYTES else 0

    cdef int check_size(self, Py_ssize_t reply_bytes) except -1:
        cdef int64_t nbytes = self.held_bytes - self.request_bytes + reply_bytes
        cdef int64_t keys = self.changes.count - self.request_keys
        cdef int64_t disk_bytes = rewritten_bytes(keys, self.table.store_bytes())
        if 0 < self.table.disk_room_bytes < disk_bytes:
            raise over_limit(Limit.DISK_SPACE, disk_bytes, self.table.disk_room_bytes)
        self.check(Limit.ENTRY_SIZE, nbytes)
        return self.check(
            Limit.REQUEST_MEMORY,
            change_memory(keys, nbytes) + dirty_memory(&self.limits, keys, self.table.store_bytes())
            + 2 * self.strings.request_bytes)     # in the memtable, and in its checkpoint

    cdef int set(self, Key key, uint8_t key_type, Key data, uint64_t lease, bint edited) except -1:
        invariant(0 < key.nbytes < KEY_BUFFER_BYTES and not is_private(key.at, key.nbytes), "invalid key in a change")
        invariant(key_type <= KeyType.TYPE_JSON, "unknown type in a change")
        invariant(not lease or lease & TTL_FLAG or self.table.leases.find(lease) != NULL, "unknown lease in a change")
        cdef Change* change = new_change(
            DELETED if data.at == NULL else EDITED if edited else WRITTEN, key, data, empty())
        change.key_type, change.lease = key_type, lease
        self.uses_time |= lease != 0
        return self.add(change)

    cdef bint should_edit(self, Value value, Py_ssize_t nbytes) noexcept:
        if value is None or value.key_type or value.stored.nbytes < LONG_STRING_BYTES:
            return False
        return nbytes <= value.stored.nbytes // MAX_EDITED_SHARE

    cdef int edit(self, Key key, Value value, Py_ssize_t offset, Key data, uint64_t lease) except -1:
        invariant(not lease or lease & TTL_FLAG or self.table.leases.find(lease) != NULL, "unknown lease in a change")
        cdef Partial string = Partial(0, value.stored.nbytes)
        self.held_bytes += self.strings.edit(key, offset, data, &string)
        self.work += data.nbytes // BYTES_PER_WORK
        cdef Change* change = new_change(PARTIAL, key, Key(<const uint8_t*>&string, sizeof(Partial)), empty())
        change.lease = lease
        self.uses_time |= lease != 0
        self.add(change)
        return self.check_size(0)

    cdef bint vacate(self, Key key, uint64_t kept_id) except -1:
        cdef Value old = self.find(key)
        if old is not None and 0 < id_of(old.key_type, old.stored) != kept_id:
            self.drop_pages(old.stored)
        return old is not None

    cdef int store(self, Key key, Key head, Key tail, bint is_new) except -1:
        invariant(key.nbytes < KEY_BUFFER_BYTES and is_private(key.at, key.nbytes), "invalid key of a private record")
        return self.add(new_change(DELETED if head.at == NULL else WRITTEN if is_new else EDITED, key, head, tail))

    cdef uint64_t new_collection_id(self) except 0:
        cdef uint8_t[8] encoded
        cdef Key last
        self.lookup(borrow(LAST_ID_KEY), &last)
        store_u64(encoded, 1 if last.at == NULL else load_u64(last.at) + 1)
        self.store(borrow(LAST_ID_KEY), Key(&encoded[0], 8), empty(), False)
        return load_u64(encoded)

    cdef int drop_pages(self, Key head) except -1:
        """Delete the pages of a collection, or leave them to the garbage collector if they may be many."""
        cdef uint64_t number, collection = collection_id(head.at, head.nbytes), last = last_page(head.at)
        if last > FEW_PAGES:
            return self.write(garbage_key(collection), key_bytes(Key(head.at, HEAD_BYTES)))
        for number in range(1, last + 1):
            self.write(page_key(collection, number), None)
        return 0

    cdef int notify(self, Key key, int event) except -1:
        log_effect(self.events, effect_of(EFFECT_EVENT, key, event), empty())
        return self.hold(key.nbytes + OVERHEAD_BYTES)

    cdef int publish(self, Key channel, Key message, bint sharded) except -1:
        self.hold(channel.nbytes + message.nbytes + OVERHEAD_BYTES)
        log_effect(self.messages, Effect(channel, NULL, 0, 0, EFFECT_PUBLISH, 0, sharded, 0), message)
        return 0

    cdef int check_time(self) except -1:
        cdef double cpu_s = self.cpu_time(), now_s = read_clock()
        cdef int64_t used_ms
        if not self.began_s:
            self.began_s, self.began_cpu_s, self.timed_from_s = now_s, cpu_s, self.timed_from_s or now_s
        used_ms = <int64_t>(1000 * max(cpu_s - self.began_cpu_s, (now_s - self.began_s) / <double>MAX_SLOWDOWN))
        self.check(Limit.REQUEST_DURATION, used_ms)
        self.next_check = self.work + CHECK_INTERVAL
        if self.table is not None and self.table.can_wait():
            self.next_check = min(self.next_check, self.work + self.table.slice_work // TABLE_WORK)
            self.charge()
            return self.table.spend(0)
        if 1000 * (now_s - self.began_s) > MAX_STALL_MS:
            raise over_limit(Limit.STALL_DURATION, <int64_t>(1000 * (now_s - self.began_s)) + 1, MAX_STALL_MS)
        return 0

    cdef double cpu_time(self) noexcept:
        return fiber_cpu_time(None if self.table is None else self.table.fiber)

    cdef void start_timer(self) noexcept:
        self.timed_from_s = self.timed_from_s or read_clock()

    cdef int64_t elapsed_us(self) noexcept:
        return <int64_t>(1e6 * (read_clock() - self.timed_from_s))

    cdef void charge(self) noexcept:
        self.table.work += (self.work - self.charged_work) * TABLE_WORK
        self.charged_work = self.work

    # -- commands, requests and entries --------------------------------------------------------------------------------

    cdef int reset(self, uint64_t now_ms, OnExpired on_expired) except -1:
        self.now_ms, self.on_expired, self.borrowed = now_ms, on_expired, None
        self.changes.rollback_entry()
        self.events.clear()
        self.messages.clear()
        self.page_effects.clear()
        self.effects.clear()
        self.effects.extend(EFFECTS_HEADER_BYTES)
        if self.strings.entry_bytes:
            self.strings.begin_entry()
        self.limits = self.table.limits
        self.held_bytes = self.work = self.charged_work = self.uses_time = 0
        return 0

    cdef void begin_request(self) noexcept:
        self.request_bytes = self.command_bytes = self.held_bytes
        self.command_events, self.request_keys, self.began_s, self.timed_from_s = 0, self.changes.count, 0, 0
        self.next_check = self.work + min(<Py_ssize_t>CHECK_INTERVAL, self.table.slice_work // TABLE_WORK)
        if self.strings.request_bytes:
            self.strings.begin_request()
        self.charge()
        self.table.begin_slice()

    cdef void finish_command(self) noexcept:
        self.changes.finish_command()
        self.command_events, self.command_bytes = self.events.length, self.held_bytes

    cdef void rollback_command(self) noexcept:
        self.changes.rollback_command()
        self.events.length, self.held_bytes = self.command_events, self.command_bytes

    cdef void rollback_request(self) noexcept:
        self.changes.rollback_request()
        self.events.length, self.messages.length, self.held_bytes = 0, 0, self.request_bytes

    cdef int finish_request(self, Py_ssize_t reply_bytes) except -1:
        """Append the request's effects to the entry. Raises Abort if they exceed a limit. An error appends nothing."""
        cdef Py_ssize_t complete_bytes = self.effects.length
        if self.changes.request_count() or self.messages.length:
            self.changes.finish_command()
            if self.held_bytes - self.request_bytes + reply_bytes > SMALL_REQUEST_BYTES:
                self.check_size(reply_bytes)
            self.table.may_restart = False      # from here on, it must not start again
            try:
                self.log_revision()
                self.effects.put(self.messages.data, self.messages.length)
                self.changes.finish_request()
                complete_bytes = self.effects.length
            finally:
                self.effects.length = complete_bytes
        self.events.length = self.messages.length = 0
        return 0

    cdef int log_revision(self) except -1:
        """Append the request's changes to keys, and their events."""
        cdef bint is_large = self.held_bytes - self.request_bytes > SMALL_REQUEST_BYTES
        cdef Py_ssize_t i, last = -1
        cdef Change* change
        cdef Cursor events
        cdef Effect event
        cursor_init(&events, self.events.data, self.events.length)
        cdef bint has_event = read_effect(&events, &event)
        # Polls, deliveries and acknowledgements change a stream, but give its blocked readers nothing new.
        cdef bint wakes_streams = has_event and (event.event != EVENT_XGROUP_CREATECONSUMER or cursor_left(&events) > 0)
        for i in range(self.changes.request_count()):
            change = self.changes.of_request()[i]
            if is_large:
                self.table.spend(KEY_WORK // 2)
            if not is_user_key(change):
                prepare_effect(self, change)
                continue
            if wakes_streams or change.key_type != KeyType.TYPE_STREAM:
                signal(self, key_of(change))
            # The only event of most requests is stored with its write, which saves a copy of the key.
            if has_event and not cursor_left(&events) and are_equal(event.key, key_of(change)):
                last, has_event = self.log_change(self.effects, change, event.event), False
            else:
                last = self.log_change(self.effects, change, 0)
        if last < 0:
            return 0
        while has_event:
            last = log_effect(self.effects, event, empty())
            has_event = read_effect(&events, &event)
        self.effects.data[last + 1] |= ENDS_REVISION
        return 0

    cdef Py_ssize_t log_change(self, WriteBuffer out, const Change* change, uint8_t event) except -1:
        """Append the effect of a change, and return its offset."""
        cdef Effect effect = effect_of(EFFECT_DELETE if change.kind == DELETED else EFFECT_WRITE, key_of(change), event)
        cdef Key old = nothing(), new = data_of(change)
        cdef uint8_t old_type = 0
        cdef Py_ssize_t offset
        effect.key_type, effect.lease = change.key_type, change.lease
        if change.kind == PARTIAL:
            offset = begin_effect(out, &effect)
            if self.strings.encode(out, key_of(change), partial_of(change)):
                out.data[offset + 1] |= IS_PATCH
            end_effect(out, offset)
            return offset
        if change.kind == EDITED and new.nbytes >= MIN_PATCHED_BYTES:
            old = self.value_before(change, &old_type)
        if old.at == NULL:
            return log_effect(out, effect, new)
        effect.flags = IS_PATCH
        offset = begin_effect(out, &effect)
        cdef Py_ssize_t patch_at = out.length
        write_patch(out, old.at, old.nbytes, new.at, new.nbytes)
        assert patched(key_bytes(old), out.data[patch_at:out.length]) == key_bytes(new)
        end_effect(out, offset)
        return offset

    cdef WriteBuffer finish_entry(self):
        cdef uint64_t revision = self.table.revision
        cdef Change* change
        cdef Py_ssize_t i
        for i in range(self.changes.entry_count()):
            prefetch_ahead(self.changes.of_entry(), i, self.changes.entry_count())
            change = self.changes.of_entry()[i]
            if change.effect_len:
                self.effects.put(self.page_effects.data + change.effect_at, change.effect_len)
            elif not is_user_key(change) and change.kind != BLOCK:
                self.log_change(self.effects, change, 0)
                self.table.spend(change.data_len)
        self.charge()
        invariant(EFFECTS_HEADER_BYTES <= self.effects.length <= INT32_MAX, "invalid length of an entry's effects")
        store_u64(self.effects.data, revision if self.in_flight == NO_ENTRIES else at_least(revision))
        store_u64(self.effects.data + 8, self.now_ms if self.uses_time else 0)
        store_u32(self.effects.data + 16, <uint32_t>(self.effects.length - EFFECTS_HEADER_BYTES))
        return self.effects


cdef inline int prepare_effect(Workspace workspace, Change* change) except -1:
    """Encode a page's first change in the entry, while both versions are in the CPU's cache. It is usually the last."""
    cdef WriteBuffer out = workspace.page_effects
    cdef bint is_first = change.older == NULL or workspace.changes.is_in_flight(change.older)
    if is_first and change.kind != BLOCK and change.data_len < SMALL_REQUEST_BYTES and out.length < MAX_PREPARED_BYTES:
        change.effect_at = <uint32_t>workspace.log_change(out, change, 0)
        change.effect_len = <uint16_t>(out.length - change.effect_at)
    return 0


cdef inline Value value_of(const Change* change):
    if change.kind == UNKNOWN:
        raise NeedsDrain()
    if change.kind == DELETED:
        return None
    cdef Value value = Value.__new__(Value)
    value.stored, value.key_type = contents_of(change), change.key_type
    if change.kind == PARTIAL:
        value.partial_id = partial_of(change).id
    value.lease, value.revision = change.lease, UINT64_MAX
    return value


cdef inline Value find_applied(Workspace workspace, Key key):
    cdef Key record
    cdef bint exists
    if workspace.no_touch and not workspace.table.is_applying:
        exists = workspace.table.locate_record(key.at, key.nbytes, &record.at, &record.nbytes)
    else:
        exists = workspace.table.locate(key.at, key.nbytes, &record.at, &record.nbytes)
    if not exists:
        return None
    cdef Value value = Value.__new__(Value)
    value.stored, value.key_type = record_value(record.at, record.nbytes), record_type(record.at)
    value.lease, value.revision = record_lease(record.at), record_mod_revision(record.at)
    value.is_unverified = workspace.should_edit(value, 0)
    if not value.is_unverified:
        workspace.table.verify_record(record.at, record.nbytes)
    workspace.has_found_pages |= id_of(value.key_type, value.stored) != 0
    return value


cdef inline int signal(Workspace workspace, Key key) except -1:
    """Wake the commands that are blocked on a key."""
    if workspace.awaited and (name := key_bytes(key)) in workspace.awaited:
        workspace.ready.append(name)
    return 0
