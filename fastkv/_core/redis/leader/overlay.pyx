"""Lets the leader execute commands while earlier entries are in flight (docs/adr/0078).

Raft commits an entry only after those before it, so a command may build on them. The changes of the engine's own
entries stay in the workspace until they are applied. What another entry does is known only then:

| Entry in flight | Requests that need the log to drain |
|---|---|
| a write or a transaction of another API | those on the keys that it may change |
| any entry that is not the engine's | those on keys with a lease, which it may end |
| a range deletion, or a change of permissions or members | all |
| any | those that read a range of keys or a changed key that they watch, and those that are long enough to pause |

A time entry expires no key with a TTL that a later command would not find expired anyway.
"""

cimport cython
from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.codes cimport ENTRY_HEADER_BYTES, Kind
from fastkv._core.cursor cimport Cursor, cursor_init
from fastkv._core.log.entry cimport EntryBatch
from fastkv._core.log.txn_codec cimport (
    Compare, Step, TxnHeader, read_command_step, read_compare, read_entry, read_step, read_txn_header,
)
from fastkv._core.operations cimport Argument, Command, Operation, has_key
from fastkv._core.redis.staging.changes cimport UNKNOWN, new_change
from fastkv._core.redis.leader.growth cimport GrowthLimiter
from fastkv._core.redis.encoding.slices cimport empty
from fastkv._core.redis.staging.workspace cimport NO_ENTRIES, OTHER_ENTRIES, OWN_ENTRIES, Workspace

from collections import deque

cdef enum:
    MAX_MARKED_BYTES = 1 << 20      # to mark the keys of a larger batch would stall the event loop


@cython.final
cdef class Overlay:
    """The entries in flight in one term. It discards what the workspace has kept of an earlier term."""

    def __init__(self, Workspace workspace not None, GrowthLimiter limiter not None):
        self.workspace, self.limiter, self.layers = workspace, limiter, deque()
        workspace.changes.rollback_entry()
        workspace.changes.retire(workspace.changes.finish_entry())
        workspace.in_flight = NO_ENTRIES

    def add_own(self, uint64_t index):
        """Keep the changes of the entry that the executor has just returned."""
        self.add_layer(index, self.workspace.held_bytes, self.limiter.finish_entry())

    def add_other(self, EntryBatch batch not None, uint64_t last_index):
        """Mark what a batch that the engine has not created may change."""
        cdef Py_ssize_t i
        self.workspace.changes.rollback_entry()
        self.needs_drain |= len(batch.data) > MAX_MARKED_BYTES
        for i in range(batch.count):
            self.needs_drain = self.needs_drain or not mark_entry(self.workspace, batch, i)
        self.other_index = last_index
        self.add_layer(last_index, len(batch.data), None)

    cdef int add_layer(self, uint64_t last_index, Py_ssize_t nbytes, growth) except -1:
        if last_index <= self.last_index:
            raise AssertionError(f"entry {last_index} cannot follow entry {self.last_index}")
        self.layers.append((last_index, self.workspace.changes.finish_entry(), nbytes, growth))
        self.last_index, self.nbytes = last_index, self.nbytes + nbytes
        self.workspace.in_flight = OTHER_ENTRIES if self.other_index else OWN_ENTRIES
        return 0

    def applied(self, uint64_t index):
        """Drop the entries up to `index`. Call this before each execution, and never while one has paused."""
        self.workspace.changes.rollback_entry()
        while self.layers and self.layers[0][0] <= index:
            _, mark, nbytes, growth = self.layers.popleft()
            self.workspace.changes.retire(mark)
            self.limiter.retire(growth)
            self.nbytes -= nbytes
        self.last_index = max(self.last_index, index)
        if self.other_index <= index:
            self.other_index, self.workspace.in_flight = 0, OWN_ENTRIES if self.layers else NO_ENTRIES
        if not self.layers:
            self.needs_drain = False


cdef bint mark_entry(Workspace workspace, EntryBatch batch, Py_ssize_t position) except -1:
    """Mark the keys that an entry may change. Return False if they are not known."""
    cdef Command command
    cdef const Operation* operation = read_entry(batch, position, &command)
    cdef uint8_t kind = (<const uint8_t*>batch.data)[batch.offsets[position] + 4]
    if kind == Kind.ENTRY_TIME:     # the longest form changes the meaning of absolute times
        return batch.offsets[position + 1] - batch.offsets[position] < <int>ENTRY_HEADER_BYTES + 32
    if operation == NULL:
        return kind in (Kind.NOOP, Kind.ENTRY_SESSION)
    return mark_command(workspace, operation, &command)


cdef bint mark_command(Workspace workspace, const Operation* operation, const Command* command) except -1:
    if operation.argument == Argument.STEPS:
        return mark_transaction(workspace, command)
    if operation.argument == Argument.RANGE_END:
        return False
    if has_key(operation):
        workspace.changes.settle(
            new_change(UNKNOWN, workspace.table.internal(command.db, command.key, command.key_len), empty(), empty()))
    return True


cdef bint mark_transaction(Workspace workspace, const Command* txn) except -1:
    """Mark the writes of both branches."""
    cdef const Operation* operation
    cdef TxnHeader header
    cdef Compare compare
    cdef Command command
    cdef Cursor cursor
    cdef Step step
    cdef int _
    cursor_init(&cursor, txn.value, txn.value_len)
    if read_txn_header(&cursor, &header) < 0:
        return False
    for _ in range(header.compares):
        if read_compare(&cursor, txn.db, &compare) < 0:
            return False
    for _ in range(header.then + header.otherwise):
        if read_step(&cursor, txn.db, &step) < 0:
            return False
        operation = read_command_step(&step, &command)
        if operation != NULL and not mark_command(workspace, operation, &command):
            return False
    return True
