"""A handler's access to keys, which checks the database, permissions and limits, so that no handler has to."""

cimport cython
from libc.stdint cimport int64_t, uint64_t, uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport MAX_KEY_BYTES, Status
from fastkv._core.frontend.acl cimport Denial, KeyRange
from fastkv._core.frontend.command_rules cimport CommandRules
from fastkv._core.internal_key cimport Key, key_bytes, to_internal
from fastkv._core.limits cimport Limit
from fastkv._core.operations cimport Equivalent, KeyAccess
from fastkv._core.record cimport is_collection
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.staging.changes cimport Change, PARTIAL
from fastkv._core.redis.connection.activity cimport Activity, MONITORED_ARGUMENTS, MONITORED_ARGUMENT_BYTES, abbreviate
from fastkv._core.redis.declarations.declared_slot cimport declared_slot
from fastkv._core.redis.encoding.slices cimport borrow, empty, is_option, nothing
from fastkv._core.redis.staging.workspace cimport Value, id_of
from fastkv._core.state.shards.slots cimport NO_SLOT, UNCHECKED, hash_slot, join_slots

import struct

from fastkv._core.redis.errors import CROSS_SLOT, WRONG_TYPE, Abort, ReplyError, over_limit
from fastkv._core.redis.declarations.key_specs import ONE_KEY, CountedKeys
from fastkv._core.state.store.store_lookup import WouldBlock

cdef enum:
    MAX_QUEUED_KEYS = 25_000        # that one command fetches together
    BLOCKING_KEY_BYTES = 150        # the objects for each key of a command that blocks
    MAX_MONITORED_CALLS = 500       # of one request

DENIAL = struct.Struct("<BB?H")
"""The start of an encoded denial: missing access, database, whether it is a range, key length. The key and the range's
end follow. Without a missing access, the key is the name of a denied command. The client's node turns a denial into a
message, because only that node knows the user.
"""


@cython.final
cdef class Command:
    """A command's descriptor. See `command_table.CommandGroup`."""

    cpdef Py_ssize_t find_timeout(self, Arguments arguments) noexcept:
        cdef Py_ssize_t at = 1, found = 0
        if self.timeout_at != AFTER_BLOCK:
            return arguments.count - 1 if self.timeout_at == LAST else self.timeout_at
        while at + 1 < arguments.count and not is_option(arguments.at(at), "streams"):
            if is_option(arguments.at(at), "block"):
                found = at + 1
            at += 3 if is_option(arguments.at(at), "group") else 1 if is_option(arguments.at(at), "noack") else 2
        return found


@cython.final
cdef class Shared:
    """What the engines of one node have in common."""

    def __cinit__(self):
        self.activity = Activity()


cdef inline Key internal(Context c, Key key) noexcept:
    return to_internal(c.db, key.at, key.nbytes, &c.key_buffer)


cdef inline Value with_data(Value value):
    if value is not None:
        value.data = key_bytes(value.stored)
    return value


cdef inline Value count_read(Context c, Key key, Value value):
    c.shared.activity.hits += value is not None
    c.shared.activity.misses += value is None
    if c.workspace.table.read_keys is not None and key.nbytes:
        c.workspace.table.read_keys.add(internal(c, key))
    if c.footprint is not None:
        c.footprint.add_read(c.db, key_bytes(key))
    return value


cdef bint is_written_by_request(Context c, Key key) noexcept:
    """Return whether the request logs a key's whole value in any case."""
    cdef Change* change = c.workspace.changes.find(internal(c, key))
    return change != NULL and change.is_pending and change.kind != PARTIAL


cdef object denied(const Denial* denial, bytes start, bytes end):
    start = start[:MAX_KEY_BYTES]
    return Abort(
        DENIAL.pack(denial.missing, denial.db, denial.is_range, len(start)) + start + end, Status.PERMISSION_DENIED)


cdef int require_command(Context c, bytes name, bytes subcommand=b"") except -1:
    cdef CommandRules rules = None if c.grants is None else c.grants.commands
    if rules is not None:
        name = rules.find_denied(name, subcommand) or rules.find_denied_equivalent(Equivalent.AS_SELECT if c.db else 0)
        if name is not None:
            raise Abort(DENIAL.pack(0, 0, False, len(name)) + name, Status.PERMISSION_DENIED)
    return 0


cdef inline int check_rules(Context c, CommandRules rules, Command command, Arguments arguments) except -1:
    if not rules.is_checked[command.metric] and not (c.db and rules.denied_equivalents & Equivalent.AS_SELECT):
        return 0
    if command.traits & LOCAL and not c.in_script:      # the connection checks these, and sends placeholders itself
        return 0
    return require_command(c, command.name, arguments[1] if arguments.count > 1 else b"")


cdef object invalid_key(Py_ssize_t nbytes):
    return Abort(
        b"ERR key length must be 1 to %d bytes, got %d" % (MAX_KEY_BYTES, nbytes),
        Status.KEY_TOO_LARGE if nbytes else Status.INVALID_KEY)


cdef int queue_cold_keys(Context c, Command command, Arguments arguments) except -1:
    """Queue all keys of a command such as MGET that are only on disk, so that one wait fetches them together."""
    cdef Key key
    if command.keys.last < 0:
        positions = command.keys.find(range(arguments.count))
    else:
        positions = command.keys.counted_positions(arguments) if isinstance(command.keys, CountedKeys) else ()
    for i in positions[:MAX_QUEUED_KEYS]:
        if 0 < arguments.at(i).nbytes <= MAX_KEY_BYTES:
            key = internal(c, arguments.at(i))
            c.workspace.table.queue_if_cold(key.at, key.nbytes)
    return 0


cdef int track_declared_keys(Context c, Command command, Arguments arguments) except -1:
    """Add a script's declared keys to those that it has read, because a client caches its result under these."""
    for key in command.keys.find(arguments[:]) or ():
        c.workspace.spend(4)
        if len(key) <= MAX_KEY_BYTES:
            c.footprint.add_read(c.db, key)
    return 0


cdef int enter_slot(Context c, int slot) except -1:
    cdef int status = c.workspace.table.slots.status_of(slot)
    if status != Status.OK:
        raise Abort(CROSS_SLOT if status == Status.CROSS_SLOT else c.shared.redirect(slot), status)
    c.slot = slot
    return 0


cdef int check_declared_slots(Context c, Command command, Arguments arguments) except -1:
    """Check all keys before a command runs, so that a refusal does not depend on the data."""
    cdef int slot = declared_slot(command.keys, arguments)
    return 0 if slot == NO_SLOT else enter_slot(c, join_slots(c.slot, slot))


cdef inline bint may_be_kept(Context c, int traits) noexcept:
    """Return whether a command lets its request count as a pop. Any other write may have stored the elements."""
    return not traits & WRITES or traits & (POPS | RUNS_SCRIPT) or traits & REMOVES_MEMBERS and c.in_script


cdef inline int check_value(Context c, uint8_t key_type, Key data) except -1:
    return 0 if is_collection(key_type) else c.check_length(data.nbytes)


@cython.final
cdef class Context:
    """The state of the request that is being executed."""

    def __cinit__(self):
        self.scratch = WriteBuffer()

    cdef Key authorize(self, Key key, int access) except *:
        cdef Denial denial
        if key.nbytes > MAX_KEY_BYTES:
            raise invalid_key(key.nbytes)
        if self.grants is not None and not self.grants.allow_key(access, self.db, key.at, key.nbytes, &denial):
            raise denied(&denial, key_bytes(key), b"")
        self.check_slot(key)
        return internal(self, key)

    cdef int check_slot(self, Key key) except -1:
        if self.workspace.table.slots is None or self.slot == UNCHECKED:
            return 0
        return enter_slot(self, join_slots(self.slot, hash_slot(key)))

    cdef int authorize_range(self, uint8_t db, bytes start, bytes end, int access) except -1:
        cdef Denial denial
        if self.grants is not None and not self.grants.allow_range(
                access, db, KeyRange(start, end, len(start), len(end)), &denial):
            raise denied(&denial, start, end)
        return 0

    # -- keys ----------------------------------------------------------------------------------------------------------

    cdef Value inspect(self, Key key):
        cdef Value value = self.workspace.find(self.authorize(key, self.access)) if key.nbytes else None
        return count_read(self, key, value) if self.counts_reads else value

    cdef Value locate(self, Key key):
        cdef Value value = self.workspace.locate(self.authorize(key, self.access)) if key.nbytes else None
        return count_read(self, key, value) if self.counts_reads else value

    cdef Value inspect_typed(self, Key key, uint8_t key_type):
        cdef Value value = self.inspect(key)
        if value is not None and value.key_type != key_type:
            raise ReplyError(WRONG_TYPE)
        return value

    cdef Value get(self, Key key):
        return with_data(self.inspect(key))

    cdef Value get_typed(self, Key key, uint8_t key_type):
        return with_data(self.inspect_typed(key, key_type))

    cdef Key writable(self, Key key) except *:
        if self.read_only:
            raise ReplyError(b"ERR Write commands are not allowed from read-only scripts.")
        if not key.nbytes:
            raise invalid_key(0)
        if self.footprint is not None:
            self.footprint.add_write(self.db, key_bytes(key))
        return self.authorize(key, KeyAccess.WRITES)

    cdef int put(self, Key key, uint8_t key_type, Key data, uint64_t lease) except -1:
        key = self.writable(key)
        check_value(self, key_type, data)
        self.workspace.vacate(key, id_of(key_type, data))
        return self.workspace.set(key, key_type, data, lease, False)

    cdef int update(self, Key key, uint8_t key_type, Key data, uint64_t lease) except -1:
        key = self.writable(key)
        check_value(self, key_type, data)
        return self.workspace.set(key, key_type, data, lease, True)

    cdef int set_lease(self, Key key, Value value, uint64_t lease) except -1:
        if self.workspace.should_edit(value, 0) and not is_written_by_request(self, key):
            return self.workspace.edit(self.writable(key), value, 0, empty(), lease)
        return self.update(key, value.key_type, value.stored, lease)

    cdef bint delete(self, Key key) except -1:
        cdef Value old = self.workspace.find(self.writable(key)) if key.nbytes else None
        if self.copied_keys and (name := key_bytes(internal(self, key))) in self.copied_keys:
            self.deleted_keys.append(name)      # even if pops have emptied it
        if old is None:
            return False
        if id_of(old.key_type, old.stored):
            self.workspace.drop_pages(old.stored)
        self.detach(key)
        return True

    cdef int detach(self, Key key) except -1:
        return self.workspace.set(self.writable(key), 0, nothing(), 0, False)

    cdef int notify(self, Key key, int event) except -1:
        return self.workspace.notify(internal(self, key), event)

    cdef int check_length(self, Py_ssize_t nbytes) except -1:
        if nbytes > self.value_limit_bytes:
            raise over_limit(Limit.VALUE_SIZE, nbytes, self.value_limit_bytes, Status.VALUE_TOO_LARGE)
        return 0

    # -- commands ------------------------------------------------------------------------------------------------------

    cdef int block(self, list keys, uint8_t key_type, int64_t timeout_ms, list arguments) except -1:
        cdef bytes key
        cdef dict names = {}
        self.workspace.check(Limit.REQUEST_MEMORY, BLOCKING_KEY_BYTES * len(keys))
        for key in keys:
            self.workspace.spend(4)
            names[key_bytes(self.authorize(borrow(key), self.access))] = None
        self.blocked = list(names), key_type, timeout_ms, arguments
        return 0

    cdef Key join(self, Key head, Key tail) except *:
        self.scratch.length = 0
        self.scratch.put(head.at, head.nbytes)
        self.scratch.put(tail.at, tail.nbytes)
        return Key(self.scratch.data, self.scratch.length)

    cdef uint64_t random(self) noexcept:
        """Return the next number of a splitmix64 sequence."""
        cdef uint64_t mixed
        self.random_state += 0x9E3779B97F4A7C15ULL
        mixed = (self.random_state ^ self.random_state >> 30) * 0xBF58476D1CE4E5B9ULL
        mixed = (mixed ^ mixed >> 27) * 0x94D049BB133111EBULL
        return mixed ^ mixed >> 31

    cdef int note_called(self, Arguments arguments) except -1:
        self.called = self.called or []
        if len(self.called) < MAX_MONITORED_CALLS:
            self.called.append((self.db, abbreviate(arguments, MONITORED_ARGUMENTS, MONITORED_ARGUMENT_BYTES)))
        elif len(self.called) == MAX_MONITORED_CALLS:
            self.called.append((self.db, [b"... (more commands)"]))
        return 0

    cdef bint run(self, Command command, Arguments arguments) except -1:
        cdef Py_ssize_t start = self.reply.length
        cdef uint8_t db = self.db
        self.command, self.counts_reads = command, not command.traits & WRITES
        self.access = KeyAccess.WRITES if command.traits & WRITE_ONLY else KeyAccess.READS
        self.workspace.no_touch = (
            not command.traits & ALWAYS_TOUCHES if self.no_touch else command.traits & (NEVER_TOUCHES | SCANS))
        if self.popped is not None and not may_be_kept(self, command.traits):
            self.popped = None
        self.workspace.spend(4 + arguments.count)
        if self.grants is not None and self.grants.commands is not None:
            check_rules(self, self.grants.commands, command, arguments)
        if self.workspace.table.slots is not None and command.keys is not ONE_KEY and not command.traits & LOCAL:
            check_declared_slots(self, command, arguments)
        try:
            command.handler(self, arguments)
        except ReplyError as error:
            self.workspace.rollback_command()
            self.reply.length, self.db = start, db
            self.reply.error(error.text)
            return False
        except WouldBlock:
            queue_cold_keys(self, command, arguments)
            raise
        if self.footprint is not None and command.traits & RUNS_SCRIPT and self.footprint.has_reads:
            track_declared_keys(self, command, arguments)
        return True

    cdef bint run_nested(self, Command command, Arguments arguments) except -1:
        cdef bint succeeded
        self.may_block, self.is_nested = False, True
        succeeded = self.run(command, arguments)
        self.workspace.finish_command()
        return succeeded
