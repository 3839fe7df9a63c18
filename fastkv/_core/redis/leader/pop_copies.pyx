"""Keeps a copy of popped elements until their client has them, and returns them otherwise (docs/adr/0067).

A *holder* is a u64 that names a node's process. The holder gives each request that may pop a *ticket*, and later sends
one of these internal commands (`node/redis/pop_recovery.py`). They are not in the command table, so no client can.

    RELEASE holder tickets      deletes their copies
    RETURN holder tickets       puts the elements back, the newest first
    CANCEL holder tickets       likewise, and refuses their requests from now on
    RECOVER holder ""           puts back all elements of a holder that is gone

All are idempotent. The last three do a limited amount of work, and reply with the number of returned elements, and with
1 if they must be sent again. `tickets` is a sequence of `u64 group | u64 mask`.

Consecutive tickets form a *group*, whose copies (`helpers/pops.pxd`) share one private record. So a batch of pops
usually costs one write. The keys start with `j`, the holder, and the group as a big-endian number:

| End of the key | Value |
|---|---|
| nothing | the short copies of the group's tickets |
| a position in the group | the copies of that ticket, if they are long |
| REFUSALS | the u64 mask of the cancelled tickets |

The leader indexes the records in memory. They change only after a request has succeeded, so the index needs no
rollback.
"""

cimport cython
from cpython.pyport cimport PY_SSIZE_T_MAX
from libc.stdint cimport UINT64_MAX, uint64_t, uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport KeyType, Status
from fastkv._core.cursor cimport load_u16, load_u32, load_u64, store_u64
from fastkv._core.internal_key cimport Key, db_of, key_bytes, to_user
from fastkv._core.invariant cimport invariant
from fastkv._core.lease_field cimport TTL_FLAG
from fastkv._core.record cimport is_collection, record_mod_revision, record_type, record_value
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.staging.changes cimport DELETED, EDITED, WRITTEN, new_change
from fastkv._core.redis.declarations.command_table cimport find_command
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.helpers.pops cimport COPY_HEADER_BYTES, UNDO_ZADD
from fastkv._core.redis.helpers.reply_strings cimport count_strings, read_strings, skip_strings
from fastkv._core.redis.encoding.requests cimport TICKETS_PER_GROUP
from fastkv._core.redis.encoding.slices cimport are_equal, borrow, empty, nothing, skip
from fastkv._core.redis.staging.workspace cimport OTHER_ENTRIES, Value, Workspace
from fastkv._core.state.changes.deleted_ranges cimport DeletedRanges
from fastkv._core.state.changes.history cimport Cause, Event, HistoryPosition
from fastkv._core.state.changes.history_records cimport next_record, notification_of
from fastkv._core.state.changes.key_events cimport EVENT_EVICTED
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.pages cimport PRIVATE_PREFIX_BYTES, store_big_endian
from fastkv._core.state.shards.slots cimport Slots, UNCHECKED

import logging
import struct

from fastkv._core.redis.errors import Abort, NeedsDrain
from fastkv._core.redis.encoding.requests import decode_list
from fastkv._core.state.views.read_view import decode_items

log = logging.getLogger(__name__)

RELEASE, RETURN, CANCEL, RECOVER = b"pops:release", b"pops:return", b"pops:cancel", b"pops:recover"
TICKET_SET = struct.Struct("<QQ")
MAX_TICKET_BYTES = 16 * TICKET_SET.size
"""For one command, which may have to rewrite a record for each set."""

cdef enum:
    HOLDER_KEY_BYTES = PRIVATE_PREFIX_BYTES + 8
    GROUP_KEY_BYTES = HOLDER_KEY_BYTES + 8
    REFUSALS = 0xFF
    SET_BYTES = 16
    SHORT_BYTES = 2048              # of one ticket's copies; this bounds a group's record, which may be rewritten
    RETURN_STRINGS = 20_000         # that one request puts back
    RETURN_SHARE = 32               # and the fraction of an entry's limit, but at least one element
    COPY_STRINGS = 16               # to return a copy takes as long as this many more strings
    DROP_BYTES = 4 << 20            # an entry of this size drops no further copies
    MIN_LISTED = 4096
    SCAN_KEYS = 1024

cdef bytes FIRST_KEY = b"\xff\xffj", KEYS_END = b"\xff\xffk", RELEASE_NAME = RELEASE
cdef tuple UNDO_COMMANDS = (b"lpush", b"rpush", b"sadd", b"zadd")
cdef tuple UNDO_TYPES = (KeyType.TYPE_LIST, KeyType.TYPE_LIST, KeyType.TYPE_SET, KeyType.TYPE_SORTED_SET)


cdef struct Copy:
    Key whole
    Key key
    Key resp
    uint64_t lease
    uint8_t position
    uint8_t undo


cdef inline bint next_copy(Key* rest, Copy* copy) except -1:
    """Read and skip the first copy of a record. Return False at the end."""
    if not rest.nbytes:
        return False
    invariant(rest.nbytes >= COPY_HEADER_BYTES, "the header of a pop's copy is truncated")
    copy.position, copy.undo, copy.lease = rest.at[0], rest.at[1], load_u64(rest.at + 8)
    copy.key = Key(rest.at + COPY_HEADER_BYTES, load_u16(rest.at + 2))
    copy.resp = Key(copy.key.at + copy.key.nbytes, load_u32(rest.at + 4))
    copy.whole = Key(rest.at, COPY_HEADER_BYTES + copy.key.nbytes + copy.resp.nbytes)
    invariant(copy.whole.nbytes <= rest.nbytes and copy.position < TICKETS_PER_GROUP, "a pop's copy is invalid")
    rest[0] = skip(rest[0], copy.whole.nbytes)
    return True


cdef inline bint has_position(uint64_t mask, uint8_t position) noexcept:
    return mask >> position & 1


cdef bytes group_key(uint64_t holder, uint64_t group):
    cdef uint8_t[GROUP_KEY_BYTES] key
    key[0], key[1], key[2] = 0xFF, 0xFF, b"j"
    store_u64(key + PRIVATE_PREFIX_BYTES, holder)
    store_big_endian(key + HOLDER_KEY_BYTES, group)
    return (<const char*>key)[:GROUP_KEY_BYTES]


cdef inline bytes extended(bytes key, uint8_t last):
    return key + (<const char*>&last)[:1]


cpdef uint64_t holder_of(bytes record_key) except? 0:
    """Return the holder of a record."""
    invariant(len(record_key) >= GROUP_KEY_BYTES, "the key of a pop's copy is truncated")
    return load_u64(<const uint8_t*>record_key + PRIVATE_PREFIX_BYTES)


cdef inline bint has_copies(bytes record_key) noexcept:
    return len(record_key) == GROUP_KEY_BYTES or (<const uint8_t*>record_key)[<int>GROUP_KEY_BYTES] != REFUSALS


@cython.final
cdef class PopCopies:
    """The copies of all holders. See pop_copies.pxd for the other methods."""

    def __init__(self, Context context not None):
        self.context, self.workspace = context, context.workspace
        self.group_record, self.popped, self.staged = WriteBuffer(), WriteBuffer(), {}
        self.reset()

    cdef int reset(self) except -1:
        self.records, self.holders, self.by_key, self.deleted = set(), {}, {}, []
        self.context.copied_keys, self.context.deleted_keys = self.by_key, []
        self.is_loaded = self.is_group_changed = False
        self.single_count, self.listed, self.max_listed, self.group_key = 0, 0, MIN_LISTED, None
        return self.rollback_request()

    def load(self):
        """Index the applied records, unless that is done. Call it only on a leader that has applied all earlier terms.

        A standby gets records from its source's log, so they are indexed again when its slots change.
        """
        cdef Keyspace table = self.workspace.table
        cdef uint64_t oldest = table.revision
        cdef bint blocking = table.blocking
        if self.is_loaded and self.slots is table.slots:
            return
        table.blocking = True
        try:
            for key, header in scan_records(table):
                oldest = min(oldest, record_mod_revision(<bytes>header))
                if key not in self.records and self.workspace.changes.find(borrow(key)) == NULL:
                    index_copies(self, key, read_applied(table, key) if has_copies(key) else empty())
                    count_record(self, key, 1)
        finally:
            table.blocking = blocking
        self.position, self.slots, self.is_loaded = table.history.seek_after(oldest), table.slots, True
        self.range_count = 0

    def find_applied(self):
        """Return the keys of the applied records that have copies. Any node can call this; it may read the disk."""
        cdef Keyspace table = self.workspace.table
        cdef bint blocking = table.blocking
        table.blocking = True
        try:
            return {key for key, _ in scan_records(table) if has_copies(key)}
        finally:
            table.blocking = blocking

    cdef bint has_deletions(self) except -1:
        if self.is_loaded and self.range_count != self.workspace.table.deleted_ranges.count:
            search_ranges(self)
        return len(self.deleted) > 0

    cdef int follow_deletions(self) except -1:
        if not self.is_loaded or self.slots is not self.workspace.table.slots:
            self.load()
        if not self.by_key:
            self.position = self.workspace.table.history.end()
        else:
            search_history(self)
        search_ranges(self)
        while self.deleted:
            key, revision = self.deleted[len(self.deleted) - 1]
            drop_copies_from(self, key, revision)
            self.deleted.pop()
        return 0

    # -- requests ------------------------------------------------------------------------------------------------------

    cdef int begin_request(self, const uint8_t* ticket) except -1:
        cdef uint64_t holder = load_u64(ticket), group = load_u64(ticket + 8) // TICKETS_PER_GROUP
        if self.group_key is None or holder != self.holder or group != self.group:
            open_group(self, holder, group)
        self.ticket_position = load_u64(ticket + 8) % TICKETS_PER_GROUP
        if has_position(self.refused, self.ticket_position):
            raise Abort(b"ERR the node has stopped waiting for this command", Status.INVALID_REQUEST)
        if self.group_record.length >= TICKETS_PER_GROUP * SHORT_BYTES:
            raise Abort(b"ERR a node has used the ticket of a pop twice", Status.INVALID_REQUEST)
        self.context.popped, self.context.has_script_pops = self.popped, False
        self.context.request_work = self.workspace.work
        return 0

    cdef int check_request(self, Py_ssize_t reply_start, bint is_transaction) except -1:
        cdef Context c = self.context
        cdef Key reply = Key(c.reply.data + reply_start, c.reply.length - reply_start)
        if not self.popped.length:
            return 0
        if c.popped is None or c.has_script_pops and not has_all_elements(self, reply, is_transaction):
            self.popped.clear()
        elif self.popped.length > SHORT_BYTES:
            self.workspace.check_size(reply.nbytes + self.popped.length)
        return 0

    cdef bint finish_request(self) except -1:
        cdef bint is_kept = self.popped.length > 0
        if is_kept:
            add_copies(self)
        if self.staged:
            for key, record in self.staged.items():
                write_record(self, key, borrow(record) if record else nothing())
        if self.context.deleted_keys:
            self.deleted.extend([(key, UINT64_MAX) for key in self.context.deleted_keys])
        self.rollback_request()
        return is_kept

    cdef int rollback_request(self) except -1:
        self.context.popped = None
        if self.popped.length > SHORT_BYTES:
            self.popped.clear()
        self.popped.length = 0
        if self.staged or self.context.deleted_keys:
            self.staged, self.context.deleted_keys = {}, []
        return 0

    cdef int finish_entry(self) except -1:
        close_group(self)
        if self.listed > self.max_listed or self.by_key and not self.records:
            prune_index(self)
        return 0

    cdef bint try_run(self, Arguments arguments) except -1:
        cdef Key name = arguments.at(0)
        cdef bint is_release = are_equal(name, borrow(RELEASE_NAME))
        if not is_release and key_bytes(name) not in (RETURN, CANCEL, RECOVER):
            return False
        if arguments.count != 3 or arguments.at(1).nbytes != 8 or arguments.at(2).nbytes % SET_BYTES:
            raise Abort(b"ERR invalid arguments of an internal command", Status.INVALID_REQUEST)
        cdef uint64_t holder = load_u64(arguments.at(1).at)
        cdef Key sets = arguments.at(2)
        cdef Py_ssize_t at
        close_group(self)
        if not is_release:
            return give_back(self, key_bytes(name), holder, key_bytes(sets))
        for at in range(0, sets.nbytes, SET_BYTES):
            release(self, group_key(holder, load_u64(sets.at + at)), load_u64(sets.at + at + 8))
        self.context.reply.integer(0)
        return True


# -- records and their index -------------------------------------------------------------------------------------------

cdef list scan_records(Keyspace table):
    """Return the key and the header of each applied record."""
    cdef list found = []
    cdef bint more = table.key_count > table.user_key_count
    cdef bytes start = FIRST_KEY
    while more:
        items, _, last, more = table.scan_now(start, KEYS_END, SCAN_KEYS, 0, False, True)
        found += [(b"\xff\xff" + key, header) for key, header in decode_items(items)]
        start = last + b"\0" if more else start
    return found


cdef Key read_applied(Keyspace table, bytes key) except *:
    cdef Key record
    if not table.find_record(key, len(key), &record.at, &record.nbytes):
        return empty()
    return record_value(record.at, record.nbytes)


cdef Key read_record(PopCopies self, bytes key) except *:
    """Return a record as the current request sees it, or an empty one. It is valid until the workspace is used again.
    """
    cdef Key record = nothing()
    cdef bytes staged
    if key in self.staged:
        staged = self.staged[key]
        return borrow(staged)
    if key in self.records:
        self.workspace.lookup(borrow(key), &record)
    return empty() if record.at == NULL else record


cdef int write_record(PopCopies self, bytes key, Key record) except -1:
    """Add a record to the entry, or delete it if it has no address. No rollback undoes that."""
    cdef Workspace workspace = self.workspace
    cdef bint exists = key in self.records, remains = record.at != NULL
    if not exists and not remains:
        return 0
    workspace.changes.settle(
        new_change(DELETED if not remains else EDITED if exists else WRITTEN, borrow(key), record, empty()))
    workspace.held_bytes += len(key) + record.nbytes
    workspace.request_bytes += len(key) + record.nbytes     # the current request's limits do not count it
    workspace.command_bytes += len(key) + record.nbytes
    return count_record(self, key, remains - exists) if exists != remains else 0


cdef int count_record(PopCopies self, bytes key, int change) except -1:
    holder = holder_of(key)
    if change > 0:
        self.records.add(key)
    else:
        self.records.remove(key)
    if count := self.holders.get(holder, 0) + change:
        self.holders[holder] = count
    else:
        del self.holders[holder]
    if len(key) > GROUP_KEY_BYTES and has_copies(key):
        self.single_count += change
    return 0


cdef int index_copies(PopCopies self, bytes record_key, Key copies) except -1:
    cdef list record_keys
    cdef Copy copy
    while next_copy(&copies, &copy):
        key = key_bytes(copy.key)
        record_keys = self.by_key.get(key)
        if record_keys is None:
            self.by_key[key] = [record_key]
        elif record_keys[len(record_keys) - 1] is not record_key:
            record_keys.append(record_key)
        else:
            continue
        self.listed += 1
    return 0


cdef int prune_index(PopCopies self) except -1:
    """Remove the deleted records from `by_key`. To do so for each would mean to read it."""
    cdef list record_keys, listed = list(self.by_key.items()) if self.records else []
    self.by_key.clear()
    self.listed = 0
    for key, record_keys in listed:
        if record_keys := [each for each in record_keys if each in self.records]:
            self.by_key[key] = record_keys
            self.listed += len(record_keys)
    self.max_listed = 2 * self.listed + MIN_LISTED
    return 0


cdef list records_of(PopCopies self, bytes key, uint64_t mask):
    """Return the keys of the records that may have the copies of some tickets of a group."""
    cdef list found = [key] if key in self.records else []
    cdef uint8_t position
    for position in range(TICKETS_PER_GROUP if self.single_count else 0):
        if has_position(mask, position) and (single := extended(key, position)) in self.records:
            found.append(single)
    return found


# -- keeping -----------------------------------------------------------------------------------------------------------

cdef int open_group(PopCopies self, uint64_t holder, uint64_t group) except -1:
    cdef bytes key = group_key(holder, group)
    close_group(self)
    self.refused = read_refusals(self, key)
    cdef Key record = read_record(self, key)
    self.group_record.length = 0
    self.group_record.put(record.at, record.nbytes)
    self.group_key, self.holder, self.group = key, holder, group
    return 0


cdef int close_group(PopCopies self) except -1:
    if self.is_group_changed:
        write_record(self, self.group_key, Key(self.group_record.data, self.group_record.length))
    self.group_key, self.is_group_changed = None, False
    return 0


cdef int add_copies(PopCopies self) except -1:
    """Store what the request has popped."""
    cdef Key copies = Key(self.popped.data, self.popped.length), rest = copies
    cdef bytes key = self.group_key
    cdef Copy copy
    while next_copy(&rest, &copy):
        (<uint8_t*>copy.whole.at)[0] = self.ticket_position
    if copies.nbytes > SHORT_BYTES:
        key = extended(key, self.ticket_position)
        write_record(self, key, copies)
    else:
        self.group_record.put(copies.at, copies.nbytes)
        self.is_group_changed = True
    return index_copies(self, key, copies)


cdef bint has_all_elements(PopCopies self, Key reply, bint is_transaction) except -1:
    """Return whether a script has returned all that it has popped. Otherwise it has meant to discard it."""
    cdef bytes resp = b"".join(decode_list(key_bytes(reply))) if is_transaction else key_bytes(reply)
    cdef set returned = set(read_strings(self.workspace, borrow(resp)))
    cdef Key rest = Key(self.popped.data, self.popped.length)
    cdef Copy copy
    while next_copy(&rest, &copy):
        if not returned.issuperset(read_strings(self.workspace, copy.resp)[::2 if copy.undo == UNDO_ZADD else 1]):
            return False
    return True


cdef uint64_t read_refusals(PopCopies self, bytes key) except? 0:
    cdef Key record = read_record(self, extended(key, REFUSALS))
    return load_u64(record.at) if record.nbytes else 0


cdef int refuse(PopCopies self, bytes key, uint64_t mask) except -1:
    self.staged[extended(key, REFUSALS)] = (read_refusals(self, key) | mask).to_bytes(8, "little")
    return 0


# -- dropping ----------------------------------------------------------------------------------------------------------

cdef int release(PopCopies self, bytes key, uint64_t mask) except -1:
    cdef WriteBuffer kept = self.group_record       # no group is open
    cdef Copy copy
    cdef Key rest
    for each in records_of(self, key, mask):
        kept.length, rest = 0, read_record(self, key) if each is key else empty()
        while next_copy(&rest, &copy):
            if not has_position(mask, copy.position):
                kept.put(copy.whole.at, copy.whole.nbytes)
        self.staged[each] = key_bytes(Key(kept.data, kept.length)) if kept.length else b""
    return 0


cdef int search_history(PopCopies self) except -1:
    """Find the keys with copies that have expired, were evicted, or were deleted through another API."""
    cdef Keyspace table = self.workspace.table
    cdef HistoryPosition after = self.position
    cdef Event event
    while next_record(table.history, &after, &event) and event.revision <= table.revision:
        self.position = after
        if event.record_len or not event.prev_len or not is_collection(record_type(event.prev)):
            continue
        if event.cause == Cause.EXPIRED or notification_of(&event)[0] in (0, <int>EVENT_EVICTED):
            if (key := key_bytes(Key(event.key, event.key_len))) in self.by_key:
                self.deleted.append((key, event.revision))
    return 0


cdef int search_ranges(PopCopies self) except -1:
    """Find the keys with copies that pops had emptied when another API deleted them."""
    cdef DeletedRanges ranges = self.workspace.table.deleted_ranges
    if self.by_key and self.range_count != ranges.count:
        for start, end, revision in ranges.since(self.range_count):
            for key in (start,) if end == start + b"\0" else self.by_key:
                if start <= key < end and key in self.by_key:
                    self.deleted.append((key, revision))
    self.range_count = ranges.count
    return 0


cdef bint is_older(PopCopies self, bytes key, uint64_t revision) except -1:
    """Return whether a record was last written before a revision, so that none of its pops can have come after that."""
    cdef Key record
    if self.workspace.changes.find(borrow(key)) != NULL:
        return False
    return self.workspace.table.find_record(key, len(key), &record.at, &record.nbytes) and (
        record_mod_revision(record.at) < revision)


cdef int drop_copies_from(PopCopies self, bytes key, uint64_t revision) except -1:
    """Drop the copies from a key that was deleted at a revision, or just now if that is UINT64_MAX."""
    cdef WriteBuffer kept = self.group_record
    cdef list record_keys = self.by_key.get(key, [])
    cdef Py_ssize_t i
    cdef Copy copy
    cdef Key rest
    close_group(self)
    for i in reversed(range(len(record_keys))):
        if revision != UINT64_MAX and not is_older(self, record_keys[i], revision):
            continue
        if self.workspace.held_bytes > DROP_BYTES:
            raise NeedsDrain()
        self.workspace.begin_request()
        kept.length, rest = 0, read_record(self, record_keys[i])
        while next_copy(&rest, &copy):
            if not are_equal(copy.key, borrow(key)):
                kept.put(copy.whole.at, copy.whole.nbytes)
        write_record(self, record_keys.pop(i), Key(kept.data, kept.length) if kept.length else nothing())
    if not record_keys:
        self.by_key.pop(key, None)
    return 0


# -- returning ---------------------------------------------------------------------------------------------------------

cdef bint give_back(PopCopies self, bytes name, uint64_t holder, bytes sets) except -1:
    """Execute RETURN, CANCEL or RECOVER."""
    cdef Returner returner = Returner.__new__(Returner)
    cdef uint64_t group, mask
    returner.copies, returner.limit_bytes = self, self.context.reply.limit_bytes // RETURN_SHARE
    cdef bint is_complete = name != RECOVER or recover(self, returner, holder)
    for group, mask in sorted(TICKET_SET.iter_unpack(sets), reverse=True):
        if name == CANCEL:
            refuse(self, group_key(holder, group), mask)
        is_complete = is_complete and returner.return_group(group_key(holder, group), mask)
    self.context.reply.array(2)
    self.context.reply.integer(returner.count)
    self.context.reply.integer(not is_complete)
    return True


cdef bint recover(PopCopies self, Returner returner, uint64_t holder) except -1:
    """Return a holder's newest elements. Return whether that were all."""
    cdef bytes key
    self.workspace.spend(len(self.records))
    for key in sorted({key[:GROUP_KEY_BYTES] for key in self.records if holder_of(key) == holder}, reverse=True):
        if not returner.return_group(key, UINT64_MAX):
            return False
        self.staged[extended(key, REFUSALS)] = b""
    return True


@cython.final
cdef class Returner:
    """Puts elements back for one request, up to its limits."""

    cdef PopCopies copies
    cdef Py_ssize_t limit_bytes
    cdef Py_ssize_t count           # of the elements that it has put back
    cdef Py_ssize_t strings, nbytes         # that it has handled

    cdef bint return_group(self, bytes key, uint64_t mask) except -1:
        """Put back the elements of some tickets of a group, the newest first. Return whether that were all."""
        cdef dict records = {each: split_record(self.copies, each) for each in records_of(self.copies, key, mask)}
        cdef list wanted = [
            (data[0], index, each) for each, record in records.items() for index, data in enumerate(record)
            if has_position(mask, data[0])]
        cdef set changed = set()
        wanted.sort()
        while wanted and self.strings < RETURN_STRINGS and self.nbytes < self.limit_bytes:
            _, index, each = wanted[len(wanted) - 1]
            records[each][index] = rest = self.return_copy(records[each][index])
            changed.add(each)
            if not rest:
                wanted.pop()
        for each in changed:
            self.copies.staged[each] = b"".join(records[each])
        return not wanted

    cdef bytes return_copy(self, bytes encoded):
        """Put back the last elements of a copy. Return the copy of the others, which is empty if there are none."""
        cdef Workspace workspace = self.copies.workspace
        cdef Key whole = borrow(encoded)
        cdef Copy copy
        next_copy(&whole, &copy)
        cdef Py_ssize_t step = 2 if copy.undo == UNDO_ZADD else 1
        cdef Py_ssize_t total = count_strings(workspace, copy.resp) // step
        cdef Py_ssize_t count = min(total, <Py_ssize_t>RETURN_STRINGS // step)
        cdef Key last = skip_strings(workspace, copy.resp, (total - count) * step)
        while count > 1 and last.nbytes > 2 * self.limit_bytes:
            last, count = skip_strings(workspace, last, count // 2 * step), count - count // 2
        self.strings += count * step + COPY_STRINGS
        self.nbytes += last.nbytes
        if not put_back(self.copies.context, &copy, read_strings(workspace, last)):
            return b""
        self.count += count
        if count == total:
            return b""
        cdef Py_ssize_t resp_bytes = copy.resp.nbytes - last.nbytes
        return encoded[:4] + resp_bytes.to_bytes(4, "little") + encoded[8:len(encoded) - last.nbytes]


cdef list split_record(PopCopies self, bytes key):
    cdef Key rest = read_record(self, key)
    cdef list found = []
    cdef Copy copy
    while next_copy(&rest, &copy):
        found.append(key_bytes(copy.whole))
    return found


cdef bint has_ended(Workspace workspace, uint64_t lease) except -1:
    """Return whether a key with this lease field would have expired by now."""
    if not lease or lease & TTL_FLAG:
        return workspace.is_expired(lease)
    if workspace.in_flight == OTHER_ENTRIES:
        raise NeedsDrain()          # they may revoke the lease
    return workspace.table.leases.find(lease) == NULL


cdef bint put_back(Context c, const Copy* copy, list strings) except -1:
    """Add elements of a copy to their key. Return False if the copy is obsolete."""
    cdef Key key = to_user(copy.key.at, copy.key.nbytes)
    cdef Slots slots = c.workspace.table.slots
    cdef Py_ssize_t start = c.reply.length
    cdef bytes name = UNDO_COMMANDS[copy.undo]
    c.db, c.slot, c.counts_reads = db_of(copy.key.at, copy.key.nbytes), UNCHECKED, False
    if slots is not None and not (slots.serves(key_bytes(key)) or slots.is_released or slots.is_restored):
        return False                # the key's new shard has inherited the copy
    cdef Value value = c.locate(key)
    if value is None and has_ended(c.workspace, copy.lease):
        return False
    if value is not None and value.key_type != UNDO_TYPES[copy.undo]:
        log.warning("dropping popped elements, because their key in database %d has been replaced", c.db)
        return False
    if copy.undo == UNDO_ZADD:      # NX keeps the score of a member that has been added again
        strings.append(b"nx")
    strings += [key_bytes(key), name]
    strings.reverse()
    c.value_limit_bytes, limit_bytes = PY_SSIZE_T_MAX, c.value_limit_bytes      # it may have been lowered since
    try:
        invariant(c.run_nested(find_command(name, len(name)), Arguments(strings)), "a popped element was refused")
    finally:
        c.value_limit_bytes, c.reply.length = limit_bytes, start
    if value is None and copy.lease:
        c.set_lease(key, c.inspect(key), copy.lease)
    return True
