"""ENTRY_EFFECTS: the writes and the replies of Redis commands that the leader has executed (docs/adr/0064).

    u64 revision | u64 cluster time or 0 | u32 length of the effects | effects | outcomes
    effect:  u8 EffectKind | u8 flags | u8 KeyType | u8 event | u32 key length | u32 data length |
             u64 lease field if HAS_LEASE | key | data

In an EFFECT_PUBLISH, the type is 1 for a shard channel (protocol version 9), and otherwise 0. An EFFECT_EVENT with a
private key carries a footprint (`_core/redis/footprint.py`). It changes nothing, and older nodes skip it.

The leader appends the entry directly after those on which the commands ran, so every node applies it to that state.
`revision` only verifies this. If entries were in flight, its top bit is set and it is a lower bound (protocol version
9). Applying an entry needs no knowledge of commands or pages.

Each command, transaction or script that changes keys gets its own revision. The private records follow at the end, once
for the whole entry. `_core/redis/encoding/requests.pyx` defines the outcomes.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport KeyType, RECORD_HEADER_BYTES, Status
from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, load_u32, load_u64, read_span, read_u64, store_u32
from fastkv._core.internal_key cimport KEY_BUFFER_BYTES, Key, db_of, hash_key, key_bytes
from fastkv._core.invariant cimport invariant
from fastkv._core.lease_field cimport TTL_FLAG
from fastkv._core.limits cimport KEY_WORK
from fastkv._core.operations cimport Change
from fastkv._core.record cimport record_type, record_value
from fastkv._core.state.changes.history cimport Cause, Event, HistoryPosition
from fastkv._core.state.changes.history_records cimport NOTIFICATION_ONLY, SILENT, next_record, notification_of
from fastkv._core.state.changes.key_events cimport EVENT_EVICTED
from fastkv._core.state.keyspace cimport KeyState, Keyspace
from fastkv._core.state.memory.memtable cimport PREFETCH_BATCH, Record, Slot, record_bytes, record_revision, slot_key
from fastkv._core.state.memory.prefetch cimport prefetch, prefetch_span
from fastkv._core.state.pages cimport HEAD_BYTES, PAGE_KEY_BYTES, collection_id, is_private, store_page_key
from fastkv._core.state.patch cimport apply_patch, patch_in_place
from fastkv._core.state.string_editor cimport LONG_STRING_BYTES

cdef enum:
    PREFETCHED_BYTES = 1024         # ahead in the entry
    FEW_EFFECTS = 4
    FETCHED_EFFECTS = 4096          # whose cold records are fetched together

cdef bytes FOOTPRINT_KEY = b"\xff\xff?"
cdef Slot MISSING                   # the vacant slot of every key that did not exist before the entry


cdef Py_ssize_t begin_effect(WriteBuffer out, const Effect* effect) except -1:
    cdef Py_ssize_t offset = out.length
    cdef uint8_t* at = out.extend(EFFECT_HEADER_BYTES)
    at[0], at[2], at[3] = effect.kind, effect.key_type, effect.event
    at[1] = effect.flags | (HAS_LEASE if effect.lease else 0)
    store_u32(at + 4, <uint32_t>effect.key.nbytes)
    if effect.lease:
        out.put_u64(effect.lease)
    out.put(effect.key.at, effect.key.nbytes)
    return offset


cdef void end_effect(WriteBuffer out, Py_ssize_t offset) noexcept:
    cdef uint8_t* at = out.data + offset
    cdef Py_ssize_t before = EFFECT_HEADER_BYTES + (8 if at[1] & HAS_LEASE else 0) + <Py_ssize_t>load_u32(at + 4)
    store_u32(at + 8, <uint32_t>(out.length - offset - before))


cdef int write_footprint(WriteBuffer out, bytes data) except -1:
    cdef Effect effect = Effect(Key(FOOTPRINT_KEY, len(FOOTPRINT_KEY)), NULL, 0, 0, EFFECT_EVENT, 0, 0, 0)
    cdef Py_ssize_t offset = begin_effect(out, &effect)
    out.put(data, len(data))
    end_effect(out, offset)
    return 0


cdef bint read_effect(Cursor* cursor, Effect* out) noexcept nogil:
    cdef const uint8_t* at = NULL
    if read_span(cursor, EFFECT_HEADER_BYTES, &at) < 0:
        return False
    out.kind, out.flags, out.key_type, out.event = at[0], at[1], at[2], at[3]
    out.key.nbytes, out.data_len, out.lease = load_u32(at + 4), load_u32(at + 8), 0
    if out.flags & HAS_LEASE and read_u64(cursor, &out.lease) < 0:
        return False
    if read_span(cursor, out.key.nbytes, &out.key.at) < 0 or read_span(cursor, out.data_len, &out.data) < 0:
        return False
    return out.kind == EFFECT_PUBLISH or 0 < out.kind < EFFECT_PUBLISH and 0 < out.key.nbytes < KEY_BUFFER_BYTES


cdef inline bint open_effects(const uint8_t* body, Py_ssize_t nbytes, Cursor* out) noexcept:
    """Point a cursor at the effects of an entry. Return False if the entry is truncated."""
    cdef const uint8_t* at = NULL
    cursor_init(out, body, nbytes)
    if read_span(out, EFFECTS_HEADER_BYTES, &at) < 0 or read_span(out, load_u32(at + 16), &at) < 0:
        return False
    cursor_init(out, at, out.at - at)
    return True


cdef bint has_few_effects(const uint8_t* body, Py_ssize_t nbytes) noexcept:
    cdef Cursor cursor
    cdef Effect effect
    cdef int count = 0
    if not open_effects(body, nbytes, &cursor):
        return False
    while read_effect(&cursor, &effect):
        count += effect.kind < EFFECT_EVENT
    return count <= FEW_EFFECTS


cdef int queue_effect_reads(Keyspace keys, const uint8_t* body, Py_ssize_t nbytes) except -1:
    cdef Cursor cursor
    cdef Effect effect
    if open_effects(body, nbytes, &cursor):
        while read_effect(&cursor, &effect):
            if effect.kind < EFFECT_EVENT:
                keys.queue_if_cold(effect.key.at, effect.key.nbytes)
    return 0


cdef inline bint follows(uint64_t revision, uint64_t expected) noexcept:
    return expected == revision or at_least(0) <= expected <= at_least(revision)


cdef bint exists(Keyspace keys, Key key) except -1:
    cdef Key record
    return keys.find_record(key.at, key.nbytes, &record.at, &record.nbytes)


cdef bint check_and_load(Keyspace keys, Cursor cursor, WriteBuffer slots) except -1:
    """Return whether the effects are valid, and fill `slots`. Their records are in memory afterwards."""
    cdef uint32_t[PREFETCH_BATCH] hashes
    cdef Key[PREFETCH_BATCH] some
    cdef Effect effect
    cdef Py_ssize_t queued = len(keys.fetch_queue)
    cdef Slot** found
    cdef int i, count = 0
    slots.clear()
    while cursor_left(&cursor):
        prefetch(cursor.at + PREFETCHED_BYTES)
        if not read_effect(&cursor, &effect) or effect.key_type > KeyType.TYPE_JSON:
            return False
        if effect.lease and not effect.lease & TTL_FLAG and keys.leases.find(effect.lease) == NULL:
            return False
        if effect.kind < EFFECT_EVENT:
            some[count], hashes[count] = effect.key, hash_key(effect.key.at, effect.key.nbytes)
            count += 1
        if count == PREFETCH_BATCH or not cursor_left(&cursor):
            keys.prefetch_keys(hashes, count)
            found = <Slot**>slots.extend(count * sizeof(Slot*))
            for i in range(count):
                found[i] = keys.active.find_slot(some[i].at, some[i].nbytes)
                if found[i] == NULL or found[i].newest == NULL:
                    found[i] = NULL if keys.queue_if_cold(some[i].at, some[i].nbytes) else &MISSING
            if count and not slots.length % (FETCHED_EFFECTS * sizeof(Slot*)):
                keys.wait_for_queued(queued)
                keys.spend(FETCHED_EFFECTS * KEY_WORK // 2)
                queued = len(keys.fetch_queue)
            count = 0
    keys.wait_for_queued(queued)
    return True


cdef inline bint has_record(const Slot* slot) noexcept:
    return slot != NULL and slot != &MISSING


cdef inline void prefetch_slots(Keyspace keys, Slot** slots, Py_ssize_t count) noexcept:
    """Prefetch the records of the next effects, in three stages, each of which needs what the previous has loaded."""
    cdef uint8_t[PAGE_KEY_BYTES] page
    cdef Record* newest
    cdef Key head
    if count > 9:
        prefetch(slots[9])
    if count > 5 and has_record(slots[5]):
        prefetch_span(slots[5].newest, sizeof(Record) + RECORD_HEADER_BYTES + HEAD_BYTES)
        keys.usage.prefetch_key(slot_key(slots[5]), slots[5].key_len)
    if count > 2 and has_record(slots[2]):
        newest = slots[2].newest
        prefetch_span(record_bytes(newest), newest.nbytes)
        if record_type(record_bytes(newest)):
            head = record_value(record_bytes(newest), newest.nbytes)
            store_page_key(page, collection_id(head.at, head.nbytes), 0)
            keys.usage.prefetch_key(page, PAGE_KEY_BYTES)


cdef inline bint try_overwrite(Keyspace keys, const Effect* effect, KeyState* old) except -1:
    """Patch a page where it is, which saves two copies. Return False if that is not possible."""
    cdef Record* newest = NULL if old.slot == NULL else old.slot.newest
    if newest == NULL or newest.deleted or record_revision(newest) <= keys.frozen_revision:     # as in `Memtable.put`
        return False
    cdef uint8_t* value = record_bytes(newest) + RECORD_HEADER_BYTES
    if not patch_in_place(value, old.nbytes - RECORD_HEADER_BYTES, effect.data, effect.data_len):
        return False
    keys.store_private(effect.key, old, value, old.nbytes - RECORD_HEADER_BYTES)
    return True


cdef int record_notification(Keyspace keys, const Effect* effect, HistoryPosition position) except -1:
    """Store an applied effect's event in the history, which ended at `position` before the effect."""
    cdef Event event
    if not next_record(keys.history, &position, &event):
        if not effect.event:
            return 0
        keys.history.add(
            <Cause>NOTIFICATION_ONLY, keys.revision + 1, effect.key.at, effect.key.nbytes, NULL, 0, 0, False)
        next_record(keys.history, &position, &event)
    notification_of(&event)[0] = effect.event or SILENT
    return 0


cdef class EffectsReader:
    """Applies ENTRY_EFFECTS, and keeps what the node has to pass on to its clients."""

    def __cinit__(self):
        self.outcomes, self.messages, self.patched, self.slots = [], [], WriteBuffer(), WriteBuffer()

    cdef int apply(
        self, Keyspace keys, const uint8_t* body, Py_ssize_t nbytes, uint64_t index, uint64_t* expired_count,
    ) except -1:
        cdef Cursor cursor
        cdef Effect effect
        cdef HistoryPosition position
        cdef Slot** slot
        cdef Slot** slots_end
        cdef bint blocking = keys.blocking
        cdef int status = Status.OK
        if not open_effects(body, nbytes, &cursor):
            return Status.INVALID_REQUEST
        if not follows(keys.revision, load_u64(body)) or not check_and_load(keys, cursor, self.slots):
            return Status.INVALID_REQUEST
        slot, slots_end = <Slot**>self.slots.data, <Slot**>(self.slots.data + self.slots.length)
        if load_u64(body + 8):
            keys.leases.set_time(load_u64(body + 8))
            keys.leases.settled_ms = max(keys.leases.settled_ms, load_u64(body + 8))
        keys.blocking = keys.applying_effects = True        # a part of an entry cannot be rolled back and retried
        while status == Status.OK and cursor_left(&cursor):
            read_effect(&cursor, &effect)
            if effect.kind == EFFECT_EXPIRE and not exists(keys, effect.key):
                slot += 1           # a time entry in flight has deleted the key
                continue
            if effect.kind == EFFECT_PUBLISH and self.collecting:
                self.messages.append(
                    (key_bytes(effect.key), (<const char*>effect.data)[:effect.data_len], effect.key_type != 0, index))
            position = keys.history.end()
            prefetch(cursor.at + PREFETCHED_BYTES)
            prefetch_slots(keys, slot, slots_end - slot)
            status = self.apply_effect(keys, &effect, slot[0] if effect.kind < EFFECT_EVENT else NULL)
            slot += effect.kind < EFFECT_EVENT
            if status == Status.OK and not is_private(effect.key.at, effect.key.nbytes):
                record_notification(keys, &effect, position)
            expired_count[0] += effect.kind == EFFECT_EXPIRE
            if effect.event == EVENT_EVICTED:
                keys.quotas.evicted[db_of(effect.key.at, effect.key.nbytes)] += 1
            if effect.flags & ENDS_REVISION:
                keys.finish_entry(True)
            keys.spend(KEY_WORK // 2 + effect.data_len)
        keys.blocking, keys.applying_effects = blocking, False
        invariant(status != Status.OK or slot == slots_end, "the applied effects are not those that were checked")
        self.patched.clear()
        self.slots.clear()
        if self.collecting and cursor.end < body + nbytes:
            self.outcomes.append((<const char*>cursor.end)[:body + nbytes - cursor.end])
        return status

    cdef int apply_effect(self, Keyspace keys, const Effect* effect, Slot* slot) except -1:
        cdef KeyState old
        cdef Change change
        cdef bint private = is_private(effect.key.at, effect.key.nbytes)
        if effect.kind == EFFECT_EVENT and private and self.footprints is not None:
            self.footprints.append((keys.revision, (<const char*>effect.data)[:effect.data_len]))
        if effect.kind >= EFFECT_EVENT:
            return Status.OK
        if slot == &MISSING and keys.active.find_slot(effect.key.at, effect.key.nbytes) == NULL:
            old = KeyState(NULL, NULL, 0, 0)        # saves a second search of the store
        elif not has_record(slot) or slot.newest.deleted:
            keys.load_key_state(effect.key.at, effect.key.nbytes, &old)
        else:
            old = KeyState(slot, record_bytes(slot.newest), slot.newest.nbytes, slot.newest.digest)
        if effect.kind != EFFECT_WRITE:
            if private:
                keys.store_private(effect.key, &old, NULL, 0)
            elif old.record != NULL:
                keys.erase(
                    effect.key.at, effect.key.nbytes, &old,
                    Cause.EXPIRED if effect.kind == EFFECT_EXPIRE else Cause.DELETED)
            return Status.OK
        if private and effect.flags & IS_PATCH and effect.key.at[2] == b"p" and try_overwrite(keys, effect, &old):
            return Status.OK
        change.value, change.value_len, change.more_len = effect.data, effect.data_len, 0
        if effect.flags & IS_PATCH:
            if old.nbytes > LONG_STRING_BYTES and not private and not effect.key_type and self.editor.try_edit(
                    keys, effect.key, Key(effect.data, effect.data_len), &old, effect.lease):
                return Status.OK
            self.patched.clear()
            if old.record == NULL or not apply_patch(
                    self.patched, old.record + RECORD_HEADER_BYTES, old.nbytes - RECORD_HEADER_BYTES,
                    effect.data, effect.data_len):
                return Status.INVALID_REQUEST
            change.value, change.value_len = self.patched.data, self.patched.length
        if private:
            keys.store_private(effect.key, &old, change.value, change.value_len)
            keys.has_garbage = keys.has_garbage or effect.key.at[2] == b"g"
        else:
            keys.store(effect.key, effect.key_type, &change, &old, effect.lease)
        return Status.OK


def decode_effects(bytes body not None):
    """Return (kind, internal key, length of the data) for each effect of an entry. Raises ValueError if it is invalid.
    """
    cdef Cursor cursor
    cdef Effect effect
    cdef list found = []
    if not open_effects(body, len(body), &cursor):
        raise ValueError(f"invalid effects entry of {len(body)} bytes: it is truncated")
    while cursor_left(&cursor):
        if not read_effect(&cursor, &effect):
            raise ValueError(f"invalid effect after {len(found)} valid ones")
        found.append((EffectKind(effect.kind), key_bytes(effect.key), effect.data_len))
    return found
