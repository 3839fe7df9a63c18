"""The state as the leader's commands see it: the applied keys, and above them the changes of one log entry.

A *request* is a command, a transaction or a script. When it finishes, its changes to keys are appended to the entry
as one revision (`_core/state/effects.pyx`). Pages are appended once, at the end, because many requests change the same
page. Values and pages are immutable, so a command or a request is rolled back by restoring references.
"""

cimport cython
from cpython.dict cimport PyDict_GetItemWithError
from cpython.object cimport PyObject
from libc.stdint cimport UINT64_MAX, int64_t, uint8_t, uint32_t, uint64_t
from posix.time cimport CLOCK_MONOTONIC, clock_gettime, timespec

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport MAX_KEYS_PER_ENTRY, RECORD_HEADER_BYTES
from fastkv._core.cursor cimport load_u64, store_u32, store_u64
from fastkv._core.fiber cimport cpu_time as fiber_cpu_time
from fastkv._core.internal_key cimport Key
from fastkv._core.limits cimport (
    KEY_WORK, Limit, Limits, WORK_PER_MS, allowed, change_memory, dirty_memory, rewritten_bytes,
)
from fastkv._core.record cimport record_type
from fastkv._core.redis.events cimport EVENT_EXPIRED
from fastkv._core.state.effects cimport (
    EFFECTS_HEADER_BYTES, EFFECT_DELETE, EFFECT_EVENT, EFFECT_EXPIRE, EFFECT_PUBLISH, EFFECT_WRITE, ENDS_REVISION,
    Effect, IS_PATCH, begin_effect, end_effect,
)
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.leases cimport TTL_FLAG
from fastkv._core.state.pages cimport FEW_PAGES, HEAD_BYTES, collection_id, garbage_key, is_private, last_page, page_key
from fastkv._core.state.patch cimport write_patch
from fastkv._core.state.prefetch cimport prefetch_span

from fastkv._core.limits import RequestLimits
from fastkv._core.redis.errors import Abort, KeyExpired, over_limit
from fastkv._core.state.store_lookup import WouldBlock

MAX_STALL_MS = 500
"""The duration of a request that cannot pause. BUSY covers three times as much (docs/adr/0055)."""
MAX_SLOWDOWN = 4
"""On a starved machine or a slow disk, a request ends once this many times its limit have elapsed."""

cdef uint64_t last_epoch = 0

cdef enum:
    SMALL_REQUEST_BYTES = 4096      # no limit is lower
    CHECK_INTERVAL = 4096           # work between two readings of the clock
    BYTES_PER_WORK = 512
    MIN_PATCHED_BYTES = 64
    OVERHEAD_BYTES = 32             # counted for each change, event and message

# One unit of work in the table's units. Not in the enum, because the debug build divides with a function.
cdef Py_ssize_t TABLE_WORK = WORK_PER_MS // 10_000
cdef bytes LAST_ID_KEY = b"\xff\xffn"
UNCHANGED = object()


@cython.final
@cython.freelist(64)
@cython.no_gc
cdef class Value:
    """What a key holds."""


cdef Value new_value(uint8_t key_type, bytes data, uint64_t lease, bint edited):
    cdef Value value = Value.__new__(Value)
    value.key_type, value.data, value.lease, value.edited, value.revision = key_type, data, lease, edited, UINT64_MAX
    return value


cdef uint64_t id_of(Value value) noexcept:
    return collection_id(value.data, len(value.data)) if value is not None and value.key_type else 0


cdef inline Py_ssize_t size_of(object held) noexcept:
    if type(held) is Value:
        return len((<Value>held).data)
    return len(<bytes>held) if type(held) is bytes else 0


cdef inline uint64_t new_epoch() noexcept:
    global last_epoch
    last_epoch += 1
    return last_epoch


cdef inline double read_clock() noexcept:
    cdef timespec now
    clock_gettime(CLOCK_MONOTONIC, &now)
    return now.tv_sec + now.tv_nsec / 1e9


cdef inline Effect effect_of(uint8_t kind, bytes key, uint8_t event) noexcept:
    return Effect(Key(key, len(key)), NULL, 0, 0, kind, 0, 0, event)


cdef Py_ssize_t log_effect(WriteBuffer out, Effect effect, bytes data) except -1:
    """Append an effect with its data, and return its offset."""
    cdef Py_ssize_t offset = begin_effect(out, &effect)
    out.put(data, len(data))
    end_effect(out, offset)
    return offset


cdef class Pages:
    """Read-only pages."""

    def __cinit__(self):
        limits = RequestLimits()
        self.limits = Limits(limits.memory_bytes, limits.duration_ms, limits.entry_bytes, False)

    cpdef bytes read(self, bytes key):
        """Return the value of a private record, or None."""
        raise NotImplementedError(type(self).__name__)

    cdef int write(self, bytes key, bytes data) except -1:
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
        self.changes, self.undo, self.outer_undo, self.awaited = {}, {}, {}, {}
        self.events, self.messages, self.ready = [], [], []
        self.effects = WriteBuffer()

    # -- reading -------------------------------------------------------------------------------------------------------

    cdef Value find(self, bytes key, bint with_data):
        cdef PyObject* changed = PyDict_GetItemWithError(self.changes, key) if self.changes else NULL
        cdef const uint8_t* record = NULL
        cdef Py_ssize_t nbytes = 0
        cdef Value value
        self.spend(2)
        if changed != NULL:
            return <Value>changed
        if not self.table.lookup(key, len(key), &record, &nbytes):
            record = NULL
        if self.read_revisions is not None:
            self.read_revisions[key] = 0 if record == NULL else load_u64(record)
        if record == NULL:
            return None
        value = new_value(record_type(record), None, load_u64(record + 24), False)
        value.revision = load_u64(record)
        self.work += nbytes // BYTES_PER_WORK       # also without its data: to replace a record, each node hashes it
        if with_data or value.key_type:
            value.data = (<const char*>record)[RECORD_HEADER_BYTES:nbytes]
            self.has_found_pages |= id_of(value) != 0
        if value.lease and self.is_expired(value.lease):
            self.on_expired_key(key, value)
            return None
        return value

    cdef bint is_expired(self, uint64_t lease) noexcept:
        # A key with a lease exists until the log removes the lease with all its keys. Until then, every API sees it.
        return self.on_expired != SHOW_EXPIRED and lease & TTL_FLAG and (lease & ~TTL_FLAG) <= self.now_ms

    cdef int on_expired_key(self, bytes key, Value value) except -1:
        """Delete an expired key at a revision of its own, which no rollback undoes."""
        cdef Effect effect = effect_of(EFFECT_EXPIRE, key, EVENT_EXPIRED)
        if self.on_expired == WAIT_FOR_EXPIRY:
            raise KeyExpired(key)
        if self.on_expired == DELETE_EXPIRED:
            effect.flags = ENDS_REVISION
            log_effect(self.effects, effect, b"")
            self.changes[key], self.uses_time = None, True
            if id_of(value):
                self.changes[garbage_key(id_of(value))] = value.data[:HEAD_BYTES]
            if key in self.awaited:
                self.ready.append(key)
            self.command_bytes += len(key) + OVERHEAD_BYTES     # it stays in the entry if the command is rolled back
            self.hold(len(key) + OVERHEAD_BYTES)
        return 0

    cpdef bytes read(self, bytes key):
        """Return the value of a private record, or None."""
        cdef PyObject* changed = PyDict_GetItemWithError(self.changes, key) if self.changes else NULL
        cdef const uint8_t* record = NULL
        cdef Py_ssize_t nbytes = 0
        if changed != NULL:
            self.spend(2)
            return <bytes>changed
        if not self.table.lookup(key, len(key), &record, &nbytes):
            return None
        prefetch_span(record, nbytes)       # it loads while the copy is allocated
        data = (<const char*>record)[RECORD_HEADER_BYTES:nbytes]
        self.spend(2 + nbytes // BYTES_PER_WORK)
        return data

    # -- writing -------------------------------------------------------------------------------------------------------

    cdef int change(self, bytes key, object new) except -1:
        cdef object before = self.changes.get(key, UNCHANGED)
        cdef Py_ssize_t nbytes = size_of(new)
        self.undo.setdefault(key, before)
        self.changes[key] = new
        self.hold(nbytes + (len(key) + OVERHEAD_BYTES if before is UNCHANGED else -size_of(before)))
        return self.spend(2 + nbytes // BYTES_PER_WORK)

    cdef int hold(self, Py_ssize_t nbytes) except -1:
        self.held_bytes += nbytes
        return self.check_size(0) if self.held_bytes - self.request_bytes > SMALL_REQUEST_BYTES else 0

    cdef int check_size(self, Py_ssize_t reply_bytes) except -1:
        cdef int64_t nbytes = self.held_bytes - self.request_bytes + reply_bytes
        cdef int64_t keys = len(self.changes) - self.request_keys
        cdef int64_t disk_bytes = rewritten_bytes(keys, self.table.store_bytes())
        if 0 < self.table.disk_room_bytes < disk_bytes:
            raise over_limit(Limit.DISK_SPACE, disk_bytes, self.table.disk_room_bytes)
        self.check(Limit.ENTRY_SIZE, nbytes)
        return self.check(
            Limit.REQUEST_MEMORY,
            change_memory(keys, nbytes) + dirty_memory(&self.limits, keys, self.table.store_bytes()))

    cdef int set(self, bytes key, Value value) except -1:
        if value is not None and value.lease:
            self.uses_time = True
        return self.change(key, value)

    cdef int replace(self, bytes key, Value value) except -1:
        cdef bint is_blind = self.read_revisions is not None and key not in self.read_revisions
        cdef Value old = self.find(key, False)
        if is_blind and key not in self.changes:    # the result does not depend on the key, so it needs no comparison
            del self.read_revisions[key]
        if id_of(old) and id_of(old) != id_of(value):
            self.drop_pages(old.data)
        return 0 if old is None and value is None else self.set(key, value)

    cdef int write(self, bytes key, bytes data) except -1:
        return self.change(key, data)

    cdef uint64_t new_collection_id(self) except 0:
        cdef bytes last = self.read(LAST_ID_KEY)
        cdef uint64_t number = 1 if last is None else load_u64(last) + 1
        self.write(LAST_ID_KEY, number.to_bytes(8, "little"))
        return number

    cdef int drop_pages(self, bytes head) except -1:
        """Delete the pages of a collection, or leave them to the garbage collector if they may be many."""
        cdef uint64_t number, collection = collection_id(head, len(head))
        if last_page(head) > FEW_PAGES:
            return self.write(garbage_key(collection), head[:HEAD_BYTES])
        for number in range(1, last_page(head) + 1):
            self.write(page_key(collection, number), None)
        return 0

    cdef int notify(self, bytes key, int event) except -1:
        self.events.append(key)
        self.events.append(event)
        return self.hold(len(key) + OVERHEAD_BYTES)

    cdef int publish(self, bytes channel, bytes message) except -1:
        self.hold(len(channel) + len(message) + OVERHEAD_BYTES)
        self.messages += channel, message
        return 0

    cdef int check_time(self) except -1:
        cdef double cpu_s = self.cpu_time(), now_s = read_clock()
        cdef int64_t used_ms
        if not self.began_s:
            self.began_s, self.began_cpu_s = now_s, cpu_s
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

    cdef void charge(self) noexcept:
        self.table.work += (self.work - self.charged_work) * TABLE_WORK
        self.charged_work = self.work

    # -- commands, requests and entries --------------------------------------------------------------------------------

    cdef int reset(self, uint64_t now_ms, OnExpired on_expired) except -1:
        self.now_ms, self.on_expired, self.epoch = now_ms, on_expired, new_epoch()
        self.changes.clear()
        self.effects.clear()
        self.effects.extend(EFFECTS_HEADER_BYTES)
        self.limits = self.table.limits
        self.held_bytes = self.work = self.charged_work = self.plain_writes_at = self.uses_time = 0
        return 0

    cdef void begin_request(self) noexcept:
        self.request_bytes = self.command_bytes = self.held_bytes
        self.command_events, self.request_keys, self.began_s = 0, len(self.changes), 0
        self.next_check = self.work + min(<Py_ssize_t>CHECK_INTERVAL, self.table.slice_work // TABLE_WORK)
        self.charge()
        self.table.begin_slice()

    cdef int finish_command(self) except -1:
        if self.undo:
            for key, before in self.undo.items():
                self.outer_undo.setdefault(key, before)
            self.undo.clear()
        self.command_events, self.command_bytes = len(self.events), self.held_bytes
        return 0

    cdef int restore(self, dict undo) except -1:
        if undo:
            self.epoch = new_epoch()
        for key, before in undo.items():
            if before is UNCHANGED:
                del self.changes[key]
            else:
                self.changes[key] = before
        undo.clear()
        return 0

    cdef int rollback_command(self) except -1:
        del self.events[self.command_events:]
        self.held_bytes = self.command_bytes
        return self.restore(self.undo)

    cdef int rollback_request(self) except -1:
        del self.events[:]
        del self.messages[:]
        self.held_bytes = self.request_bytes
        self.restore(self.undo)
        return self.restore(self.outer_undo)

    cdef int finish_request(self, Py_ssize_t reply_bytes) except -1:
        """Append the request's effects to the entry. Raises Abort, and appends nothing, if they exceed a limit."""
        cdef dict undo = self.undo
        cdef list events = self.events
        cdef Py_ssize_t i, last = -1
        cdef bytes key
        cdef bint lone_event, is_large = self.held_bytes - self.request_bytes > SMALL_REQUEST_BYTES
        if self.outer_undo:
            self.finish_command()
            undo = self.outer_undo
        if not undo and not self.messages:
            del events[:]
            return 0
        if self.held_bytes - self.request_bytes + reply_bytes > SMALL_REQUEST_BYTES:
            self.check_size(reply_bytes)
        if not self.limits.is_agreed and len(undo) > MAX_KEYS_PER_ENTRY and (
                sum([not is_private(key, len(key)) for key in undo]) > MAX_KEYS_PER_ENTRY):
            raise Abort(
                b"ERR a request cannot change more than %d keys until all nodes of the cluster are upgraded; split it"
                % MAX_KEYS_PER_ENTRY)
        # The only event of most requests is stored with its write, which saves a copy of the key.
        lone_event = len(events) == 2 and events[0] in undo
        for key, before in undo.items():
            if not is_private(key, len(key)):
                last = self.log_change(key, before, events[1] if lone_event and key == <bytes>events[0] else 0)
            if is_large:
                self.table.spend(KEY_WORK // 2)
        for i in range(0, 0 if lone_event or last < 0 else len(events), 2):
            last = log_effect(self.effects, effect_of(EFFECT_EVENT, events[i], events[i + 1]), b"")
        if last >= 0:
            self.effects.data[last + 1] |= ENDS_REVISION
        for i in range(0, len(self.messages), 2):
            log_effect(self.effects, effect_of(EFFECT_PUBLISH, self.messages[i], 0), self.messages[i + 1])
        undo.clear()
        del events[:]
        if self.messages:
            del self.messages[:]
        return 0

    cdef Py_ssize_t log_change(self, bytes key, object before, uint8_t event) except -2:
        """Append the effect for a key, and return its offset. `before` is from the undo information."""
        cdef Value value = self.changes[key]
        if self.awaited and key in self.awaited:
            self.ready.append(key)
        if value is None:
            return log_effect(self.effects, effect_of(EFFECT_DELETE, key, event), b"")
        return self.log_write(key, value, before, event)

    cdef Py_ssize_t log_write(self, bytes key, Value value, object before, uint8_t event) except -1:
        cdef Effect effect = effect_of(EFFECT_WRITE, key, event)
        cdef const uint8_t* old = NULL
        cdef Py_ssize_t old_len = 0, offset
        effect.key_type, effect.lease = value.key_type, value.lease
        if value.edited and len(value.data) >= MIN_PATCHED_BYTES:
            if before is UNCHANGED:
                old = stored_value(self.table, key, &old_len)
            elif before is not None:
                old, old_len = (<Value>before).data, len((<Value>before).data)
        if old == NULL:
            return log_effect(self.effects, effect, value.data)
        effect.flags = IS_PATCH
        offset = begin_effect(self.effects, &effect)
        write_patch(self.effects, old, old_len, value.data, len(value.data))
        end_effect(self.effects, offset)
        return offset

    cdef WriteBuffer finish_entry(self):
        cdef bytes key
        for key, data in self.changes.items():
            if not is_private(key, len(key)):
                continue
            if data is None:
                log_effect(self.effects, effect_of(EFFECT_DELETE, key, 0), b"")
            else:
                self.log_write(key, new_value(0, data, 0, True), UNCHANGED, 0)
                self.table.spend(len(<bytes>data))
        self.charge()
        store_u64(self.effects.data, self.table.revision)
        store_u64(self.effects.data + 8, self.now_ms if self.uses_time else 0)
        store_u32(self.effects.data + 16, <uint32_t>(self.effects.length - EFFECTS_HEADER_BYTES))
        return self.effects


cdef const uint8_t* stored_value(Keyspace table, bytes key, Py_ssize_t* nbytes) except? NULL:
    cdef const uint8_t* record = NULL
    try:
        if not table.find_record(key, len(key), &record, nbytes):
            return NULL
    except WouldBlock:
        return NULL                 # the new value is logged in full instead
    nbytes[0] -= RECORD_HEADER_BYTES
    return record + RECORD_HEADER_BYTES
