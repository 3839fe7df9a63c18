"""Undoes a pop that has no copy, and keeps the copies of list pops as protocol version 11 does: one record for each.

`leader/pop_copies.pyx` keeps the copies of later versions. RECOVER also serves the records that release 0.6 has left.

Nodes send these internal commands (`node/redis/pop_recovery.py`). They are not in the command table, so no client can.

    KEEP holder ticket command…     executes a list pop, and stores what it has popped
    RELEASE holder ticket…          deletes those records
    RETURN holder ticket            pushes the elements back; if there are none yet, the pop is refused from now on
    RETURN holder ticket record     the same for a pop that was not kept, and only once until the ticket is released
    RECOVER holder                  pushes back the newest elements of a holder that is gone, up to a limit

A *holder* names a process, and a *ticket* is a big-endian u64 that numbers its pops. A record's key in the private
database is `k`, holder, a zero byte, ticket. Its value is an encoded list (`requests.pyx`): the database as one byte,
the command that undoes the pop, the key, and the other arguments in reverse. An empty list refuses the pop.
"""

cimport cython
from libc.stdint cimport uint8_t

from fastkv._core.codes cimport KeyType, Status
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.declarations.command_table cimport find_command
from fastkv._core.redis.context cimport Command, Context, POPS_ELEMENTS, POPS_LEFT, POPS_MEMBERS, POPS_RIGHT
from fastkv._core.redis.helpers.reply_strings cimport read_strings
from fastkv._core.redis.encoding.slices cimport borrow
from fastkv._core.redis.staging.workspace cimport Pages, Value
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.shards.slots cimport Slots, UNCHECKED

import logging

from fastkv._core.redis.errors import Abort
from fastkv._core.redis.declarations.key_specs import ONE_KEY
from fastkv._core.redis.encoding.requests import decode_list, encode_list
from fastkv._core.state.views.read_view import decode_items

log = logging.getLogger(__name__)

INTERNAL_COMMANDS = b"pop:keep", b"pop:release", b"pop:return", b"pop:recover"
KEEP, RELEASE, RETURN, RECOVER = INTERNAL_COMMANDS

cdef enum:
    MAX_ELEMENTS = 10_000           # of one pop, so that one request can return them
    RECOVER_RECORDS = 128           # per request
    RECOVER_BYTES = 1 << 16         # no further record is returned by a request that has returned this much

cdef bytes FIRST_KEY = b"\xff\xffk", KEYS_END = b"\xff\xffl", REFUSED = encode_list([])


@cython.final
cdef class KeptPops:
    """The internal commands of one engine."""

    cdef Keyspace table
    cdef readonly set holders       # that may have records; complete on a leader that has called `find_holders`

    def __init__(self, Keyspace table not None):
        self.table, self.holders = table, set()

    def find_holders(self):
        """Add the holders of the applied records to `holders`. This takes one seek for each, and may read the disk."""
        cdef bint blocking = self.table.blocking
        cdef bytes start = FIRST_KEY
        if self.table.key_count == self.table.user_key_count:
            return
        self.table.blocking = True
        try:
            while keys := self.scan(start, KEYS_END, 1, False):
                holder = keys[0][len(FIRST_KEY):].partition(b"\0")[0]
                self.holders.add(holder)
                start = FIRST_KEY + holder + b"\1"
        finally:
            self.table.blocking = blocking

    def run(self, Context c not None, list arguments not None):
        """Execute one of INTERNAL_COMMANDS, as `Context.run` does. RETURN and RECOVER count their elements."""
        cdef bytes name = arguments[0], holder = arguments[1], prefix = FIRST_KEY + holder + b"\0"
        if name == KEEP:
            return self.keep(c, prefix + arguments[2], arguments)
        if name == RELEASE:
            for ticket in arguments[2:]:
                c.workspace.write(prefix + ticket, None)
            c.reply.integer(0)
        elif name == RECOVER:
            c.reply.integer(self.recover(c, holder, prefix))
        elif (record := c.workspace.read(prefix + arguments[2])) not in (None, REFUSED):
            c.reply.integer(push_back(c, prefix + arguments[2], record))
        else:
            is_new = arguments[3:] and not record
            c.reply.integer(push_back(c, prefix + arguments[2], arguments[3], False) if is_new else 0)
            self.store(c, holder, prefix + arguments[2], REFUSED)
        return True

    cdef bint keep(self, Context c, bytes key, list arguments) except -1:
        cdef list record, popped, pop = arguments[3:]
        cdef Py_ssize_t start = c.reply.length
        if c.workspace.read(key) is not None:
            raise Abort(b"ERR the node has stopped waiting for this command", Status.INVALID_REQUEST)
        if not run(c, pop):
            return False
        if c.blocked is not None:
            c.blocked = c.blocked[:3] + (arguments,)
            return True
        record = undo_record(c.db, pop, (<const char*>c.reply.data)[start:c.reply.length], c.workspace)
        if not record:
            return True
        popped = record[3:]
        if len(popped) > MAX_ELEMENTS or sum(map(len, popped)) > c.value_limit_bytes and len(popped) > 1:
            raise Abort(
                b"ERR a command can pop at most %d elements and %d bytes until all nodes of the cluster are upgraded; "
                b"use a lower count" % (MAX_ELEMENTS, c.value_limit_bytes))
        self.store(c, arguments[1], key, encode_list(record))
        return True

    cdef int store(self, Context c, bytes holder, bytes key, bytes record) except -1:
        self.holders.add(holder)
        return c.workspace.write(key, record)

    cdef Py_ssize_t recover(self, Context c, bytes holder, bytes prefix) except -1:
        c.workspace.require_applied()
        cdef list keys = self.scan(prefix, FIRST_KEY + holder + b"\1", RECOVER_RECORDS, True)
        cdef Py_ssize_t count = 0, nbytes = 0
        cdef bytes key, record
        # The scan does not see the records of this entry.
        if not keys and not any([key.startswith(prefix) for key in c.workspace.changes.keys()]):
            self.holders.discard(holder)
        for key in keys:
            record = c.workspace.read(key)
            if record is None:
                continue
            if nbytes and nbytes + len(record) > RECOVER_BYTES:
                break
            nbytes += len(record)
            count += push_back(c, key, record)
        return count

    cdef list scan(self, bytes start, bytes end, Py_ssize_t limit, bint reverse):
        items = self.table.scan_now(start, end, limit, 0, reverse, True)[0]
        return [b"\xff\xff" + key for key, _ in decode_items(items)]


cdef bint run(Context c, list arguments) except -1:
    cdef bytes name = arguments[0]
    cdef Command command = find_command(name, len(name))
    return c.run(command, Arguments(arguments))


def undo_record(uint8_t db, list pop not None, bytes reply not None, Pages pages=None):
    """Return the fields of the record that undoes a successful command; none if it has popped nothing.

    `pages` counts the work.
    """
    cdef bytes name = pop[0]
    cdef Command command = find_command(name, len(name))
    cdef int sides = command.traits & POPS_ELEMENTS
    cdef list popped = read_strings(pages or Pages(), borrow(reply)) if sides or command.traits & POPS_MEMBERS else []
    if not popped:
        return []
    if command.keys == ONE_KEY:     # only the others reply with their key
        popped.insert(0, pop[1])
    if not sides:                   # NX keeps the score of a member that has been added again
        return [bytes([db]), b"zadd", *popped, b"nx"]
    if sides == POPS_ELEMENTS:
        sides = POPS_LEFT if pop[command.keys.at + 1 + int(pop[command.keys.at])].lower() == b"left" else POPS_RIGHT
    return [bytes([db]), b"lpush" if sides == POPS_LEFT else b"rpush", *popped]


cdef Py_ssize_t push_back(Context c, bytes record_key, bytes record, bint was_kept=True) except -1:
    """Delete a record, push its elements back, and return how many that were."""
    cdef Py_ssize_t start = c.reply.length
    cdef Slots slots = c.workspace.table.slots
    cdef list elements
    cdef Value value
    c.workspace.write(record_key, None)
    if record == REFUSED:
        return 0
    db, push, key, *elements = decode_list(record)
    c.db = db[0]
    if was_kept and slots is not None:
        c.slot = UNCHECKED
        if not (slots.serves(key) or slots.is_released or slots.is_restored):
            return 0                # the key's new shard has inherited the record
    value, count = c.inspect(borrow(key)), len(elements) // 2 if push == b"zadd" else len(elements)
    if value is not None and value.key_type != (KeyType.TYPE_SORTED_SET if push == b"zadd" else KeyType.TYPE_LIST):
        log.error(
            "dropping %d popped elements that may not have been delivered, because their key in database %d has "
            "another type now", count, db[0])
        return 0
    elements.reverse()
    run(c, [push, key] + elements)
    c.reply.length = start
    return count
