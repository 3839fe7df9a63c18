"""Finds the cold records of the requests that wait after a cold one, so that one fetch reads them all (docs/adr/0192).

For most commands, that is the record of their key. Only a *dry run* finds the pages of a collection, or the keys that a
script computes. Dry runs form one transaction on the applied state, in an engine of their own, and it is discarded. A
wrong guess therefore only costs a read.
"""

cimport cython
from libc.stdint cimport uint32_t

from fastkv._core.codes cimport MAX_KEY_BYTES
from fastkv._core.cursor cimport Cursor, cursor_left
from fastkv._core.internal_key cimport Key
from fastkv._core.limits cimport Limit, allowed
from fastkv._core.record cimport record_type, record_value
from fastkv._core.redis.context cimport Command, Context, RUNS_SCRIPT
from fastkv._core.redis.declarations.command_table cimport find_command
from fastkv._core.redis.encoding.requests cimport (
    RECORD_COMMAND, RECORD_TRANSACTION, borrow_arguments, read_count, read_kind,
)
from fastkv._core.redis.engine cimport Engine, Position, skip_position
from fastkv._core.redis.staging.workspace cimport SHOW_EXPIRED
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.pages cimport collection_id
from fastkv._core.state.shards.slots cimport NO_SLOT

import logging

from fastkv._core.redis.declarations.key_specs import NO_KEYS, ONE_KEY
from fastkv._core.redis.errors import Abort
from fastkv._core.state.store.store_lookup import TooLong, WouldBlock

log = logging.getLogger(__name__)

cdef enum:
    FRUITLESS_DRY_RUNS = 32         # in a row; then the rest is probably in memory too
    MAX_ARGUMENTS = 4096            # a longer command has enough keys for a fetch of its own


@cython.final
cdef class ReadAhead:
    """Reads ahead of the requests that `source` executes."""

    def __init__(self, Engine source not None):
        self.source = source
        self.engine = Engine(
            source.workspace.table, value_limit_bytes=source.context.value_limit_bytes, client_limit_bytes=0,
            databases=source.context.databases, seed=0)

    cdef int queue_reads(self, const Position* positions, Py_ssize_t count) except -1:
        cdef Context c = self.engine.context
        cdef Keyspace table = c.workspace.table
        cdef Position first = positions[0], peeked = positions[0]
        cdef bint new_client = False
        cdef Py_ssize_t i
        if read_kind(&peeked.cursor, &peeked.client, &new_client) == RECORD_COMMAND:    # it has queued its own
            skip_position(&first)
        if count == 1 and not cursor_left(&first.cursor):
            return 0
        self.commands_left, self.dry_runs_left = MAX_COMMANDS, FRUITLESS_DRY_RUNS
        c.shared.scripts, c.shared.redirect = self.source.context.shared.scripts, self.source.context.shared.redirect
        saved = table.fiber, table.blocking, table.may_restart, table.read_keys
        c.workspace.reset(self.source.workspace.now_ms, SHOW_EXPIRED)
        c.workspace.begin_request()
        c.reply.limit = Limit.REPLY_SIZE
        c.reply.limit_bytes = allowed(&c.workspace.limits, Limit.REPLY_SIZE)
        table.fiber, table.blocking, table.may_restart, table.read_keys = None, False, True, None
        try:
            for i in range(count):
                self.visit_requests(positions[i] if i else first)
        except TooLong:
            pass                    # the slice of work is used up
        finally:
            table.fiber, table.blocking, table.may_restart, table.read_keys = saved
            c.workspace.rollback_request()
            c.workspace.reset(0, SHOW_EXPIRED)
            c.reply.clear()
            c.scratch.clear()
        return 0

    cdef int visit_requests(self, Position position) except -1:
        cdef bint new_client = False
        cdef uint32_t _, count
        while self.commands_left > 0 and cursor_left(&position.cursor):
            count = 1
            if read_kind(&position.cursor, &position.client, &new_client) == RECORD_TRANSACTION:
                borrow_arguments(&position.cursor, self.engine.arguments)       # the watched keys
                count = read_count(&position.cursor)
            self.engine.set_client(&position.client)
            for _ in range(count):
                if self.commands_left > 0:
                    self.visit_command(&position.cursor)
        return 0

    cdef int visit_command(self, Cursor* cursor) except -1:
        cdef Cursor start = cursor[0]
        self.commands_left -= 1
        if not 0 < read_count(&start) <= MAX_ARGUMENTS:
            self.commands_left = 0
            return 0
        borrow_arguments(cursor, self.engine.arguments)
        cdef Command command = find_command(self.engine.arguments.at(0).at, self.engine.arguments.at(0).nbytes)
        cdef Context c = self.engine.context
        if command is None or not command.accepts(self.engine.arguments.count) or c.db >= c.databases:
            return 0
        try:
            if self.needs_dry_run(command) and self.dry_runs_left > 0:
                self.dry_runs_left -= 1
                self.dry_run(command)
        except WouldBlock as cold:
            c.workspace.table.fetch_queue.append(cold.args[0])
            self.dry_runs_left = FRUITLESS_DRY_RUNS
        return 0

    cdef bint needs_dry_run(self, Command command) except -1:
        """Return whether a command may read more than its only key. Raises WouldBlock if that is cold."""
        cdef Keyspace table = self.engine.workspace.table
        cdef Key key, record
        if command.keys is not ONE_KEY:
            return command.keys is not NO_KEYS or command.traits & RUNS_SCRIPT
        key = self.engine.arguments.at(1)
        if not 0 < key.nbytes <= MAX_KEY_BYTES:
            return False
        key = table.internal(self.engine.context.db, key.at, key.nbytes)
        if not table.locate_record(key.at, key.nbytes, &record.at, &record.nbytes) or not record_type(record.at):
            return False
        record = record_value(record.at, record.nbytes)
        return collection_id(record.at, record.nbytes) != 0

    cdef int dry_run(self, Command command) except -1:
        cdef Context c = self.engine.context
        c.slot, c.reply.length = NO_SLOT, 0
        try:
            c.run_nested(command, self.engine.arguments)
        except (WouldBlock, TooLong):
            raise
        except Abort:               # its client gets this error from the real execution
            pass
        except Exception:           # as in the engine, a fault in one handler must not stop the node
            log.exception("internal error while reading ahead of a Redis command")
        finally:
            c.workspace.rollback_command()      # nothing is left to roll back of one that has finished
        return 0
