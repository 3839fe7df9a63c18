"""Executes one request, a command or a transaction, on a workspace. Reads and writes on every node come through here.
"""

cimport cython
from cpython.pyport cimport PY_SSIZE_T_MAX
from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t, uint8_t

from fastkv._core.codes cimport MAX_KEY_BYTES, Status
from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, load_u64, read_span, read_u32, store_u32
from fastkv._core.frontend.acl cimport Grants, decode_grants, look_up_grants
from fastkv._core.internal_key cimport Key, hash_key, key_bytes, to_internal
from fastkv._core.limits cimport Limit, allowed
from fastkv._core.record cimport record_type, record_value
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.staging.changes cimport Change, key_of
from fastkv._core.redis.collections.collection cimport MAX_LIKELY_PAGES, likely_pages
from fastkv._core.redis.declarations.command_table cimport find_command
from fastkv._core.redis.connection.activity cimport SLOW_ARGUMENTS, SLOW_ARGUMENT_BYTES, abbreviate
from fastkv._core.redis.context cimport Command, Context, Shared
from fastkv._core.redis.leader.growth cimport GrowthLimiter
from fastkv._core.redis.leader.pop_copies cimport PopCopies
from fastkv._core.redis.encoding.reply cimport Reply
from fastkv._core.redis.encoding.requests cimport (
    ASSUMES_ONE_CLUSTER, Client, KEPT, MAY_BLOCK, NO_TOUCH, RECORD_COMMAND, REPLY_HEADER_BYTES, RESUMES, SKIPPED,
    SPANS_SHARDS, TRACKED, TRACKS_READS, WOULD_BLOCK, borrow_arguments, encode_status, label_of, peek_argument,
    read_count, read_kind, skip_request,
)
from fastkv._core.redis.encoding.slices cimport are_equal, borrow, skip
from fastkv._core.redis.staging.workspace cimport DELETE_EXPIRED, Value, Workspace
from fastkv._core.state.effects cimport write_footprint
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.memory.memtable cimport PREFETCH_BATCH
from fastkv._core.state.memory.prefetch cimport prefetch_span
from fastkv._core.state.pages cimport is_private
from fastkv._core.state.shards.slots cimport NO_SLOT, hash_slot

import logging

from fastkv._core.redis import commands
from fastkv._core.redis.commands.databases import DIRECT_FLUSH, flush_directly
from fastkv._core.redis.commands.scripting import LOAD_SCRIPT, Scripts, load_script
from fastkv._core.redis.errors import Abort, KeyExpired, NeedsDrain
from fastkv._core.redis.footprint import Footprint
from fastkv._core.redis.helpers.scan_cursors import ScanCursors
from fastkv._core.redis.internal_commands.kept_pops import INTERNAL_COMMANDS, KEEP, KeptPops
from fastkv._core.redis.internal_commands.renew_logins import RENEW_LOGINS, renew_logins
from fastkv._core.redis.internal_commands.set_quota import SET_QUOTA, set_quota
from fastkv._core.redis.internal_commands.sweep import SWEEP, sweep
from fastkv._core.state.store.store_lookup import TooLong, WouldBlock

log = logging.getLogger(__name__)

cdef enum:
    MAX_KNOWN_GRANTS = 1024
    WATCH_HEADER_BYTES = 9
    MISSING_WATCHES = 1 << 16       # that one pass over the history looks for
    ARGUMENTS_PER_STEP = 4096
    TRACKED_KEY_WORK = 20
    EXACT_SLOW_US = 5000            # with a lower threshold for the slow log, every request reads the clock
    EARLY_STOP = 4                  # a client that resumes is stopped at this fraction of the limit

cdef bytes NOT_CAUGHT_UP = b"NOTDONE this node has not caught up with its shard yet; retry, or use another node"

commands.load()


cdef void start_position(Position* position, const uint8_t* data, Py_ssize_t nbytes) noexcept:
    cursor_init(&position.cursor, data, nbytes)
    position.index = position.client_bytes = position.fetches = position.client.client_id = 0


cdef bint continues_client(const Position* position) except -1:
    cdef Position after = position[0]
    cdef bint new_client = False
    return cursor_left(&after.cursor) and read_kind(&after.cursor, &after.client, &new_client) and not new_client


cdef int skip_position(Position* position) except -1:
    cdef bint new_client = False
    skip_request(&position.cursor, read_kind(&position.cursor, &position.client, &new_client))
    position.index += 1
    position.fetches = 0
    return 0


@cython.final
cdef class Engine:
    """Executes one request at a time. While one has paused, others need a copy of the engine.

    Once the replies to consecutive requests of a client exceed `client_limit_bytes`, the rest are refused. `seed`
    starts the sequence of random numbers.
    """

    def __init__(
        self, Keyspace table not None, *, Py_ssize_t value_limit_bytes, Py_ssize_t client_limit_bytes, int databases,
        uint64_t seed,
    ):
        self.workspace, self.reply, self.arguments = Workspace(table), Reply(), Arguments()
        self.known_grants, self.client_limit_bytes = {}, client_limit_bytes
        self.context, self.kept_pops = Context.__new__(Context), KeptPops(table)
        self.context.workspace, self.context.reply, self.context.shared = self.workspace, self.reply, Shared()
        self.context.value_limit_bytes, self.context.databases = value_limit_bytes, databases
        self.context.shared.scripts, self.context.random_state = Scripts(), seed
        self.context.shared.cursors = ScanCursors()
        self.limiter, self.copies = GrowthLimiter(self.workspace), PopCopies(self.context)

    def copy_for(self, Keyspace keys not None):
        """Return an engine for `keys` that has this one's settings, and shares its scripts."""
        cdef Engine copy = Engine(
            keys, value_limit_bytes=self.context.value_limit_bytes, client_limit_bytes=self.client_limit_bytes,
            databases=self.context.databases, seed=self.context.random())
        copy.context.shared = self.context.shared
        keys.auth = self.workspace.table.auth
        return copy

    @property
    def scripts(self):
        """The script cache."""
        return self.context.shared.scripts

    @property
    def activity(self):
        """The counters and callbacks for diagnosis."""
        return self.context.shared.activity

    @property
    def cursors(self):
        """The positions of recent SCAN cursors."""
        return self.context.shared.cursors

    @property
    def count_subscribers(self):
        """The function that returns how many subscribers a channel has on this node, or None."""
        return self.context.shared.count_subscribers

    @count_subscribers.setter
    def count_subscribers(self, function):
        self.context.shared.count_subscribers = function

    def set_clock(self, clock):
        """Set the function that returns the cluster time in microseconds, for TIME."""
        self.context.shared.clock = clock

    def set_revision_clock(self, seconds_since):
        """Set the function that returns the age of a revision in seconds, for OBJECT IDLETIME."""
        self.context.shared.seconds_since = seconds_since

    def set_redirect(self, redirect):
        """Set the function that returns the error for a hash slot that this shard does not serve."""
        self.context.shared.redirect = redirect

    def set_rule_resolver(self, resolve_rules):
        """Set the function that compiles the command rules of a user: `CommandCatalog.resolve`."""
        self.context.shared.resolve_rules = resolve_rules

    def report_footprints(self, on_footprint):
        """Set the function that receives the revision and the footprint of each tracked request that is not logged."""
        self.context.shared.on_footprint = on_footprint

    def run_local(self, list arguments not None, uint8_t db):
        """Execute a LOCAL command. Return its RESP, and the database that is selected afterwards."""
        cdef Client client = Client(0, NULL, 0, db, 2, 0, NULL)
        self.execute_local(&client, find_command(arguments[0], len(arguments[0])), Arguments(arguments))
        return self.reply.take(), client.db

    cdef bint execute(self, Position* position) except -1:
        cdef Position after = position[0]
        cdef Py_ssize_t start = self.reply.length
        cdef Keyspace table = self.workspace.table
        cdef bint new_client = False, blocking = table.blocking
        cdef int kind = read_kind(&after.cursor, &after.client, &new_client)
        cdef uint16_t status = SKIPPED
        if new_client:
            after.client_bytes = 0
        self.reply.extend(REPLY_HEADER_BYTES)
        self.reply.start = self.reply.length
        if is_stopped(self, &after):
            skip_request(&after.cursor, kind)
        elif table.slots is not None and table.slots.is_partial and not table.slots.is_restored and (
                after.client.flags & (ASSUMES_ONE_CLUSTER | MAY_BLOCK) == ASSUMES_ONE_CLUSTER):
            skip_request(&after.cursor, kind)       # its reply could be MOVED, or cover only this shard
            self.reply.limit_bytes, status = PY_SSIZE_T_MAX, Status.MOVED
            self.reply.error(NOT_CAUGHT_UP)
        else:
            self.set_client(&after.client)
            if after.client.flags & TRACKED:
                self.context.footprint = Footprint(
                    after.client.client_id, after.client.flags & TRACKS_READS != 0, self.workspace.limits.memory_bytes)
            table.blocking = position.fetches >= MAX_FETCHES
            try:
                status = self.run_request(&after.cursor, kind, after.client.ticket)
            except BaseException as cause:      # those that `run_request` passes on, or a fiber's Cancelled
                self.workspace.rollback_request()
                self.copies.rollback_request()
                self.reply.length, self.context.called = start, None
                position.fetches += isinstance(cause, WouldBlock)
                raise
            finally:
                table.blocking, self.context.footprint = blocking, None
            if self.workspace.timed_from_s:
                report_request(self, position[0])
            if self.context.blocked is not None and after.client.flags & MAY_BLOCK:
                self.reply.length = start
                return False
            if self.context.blocked is not None:
                status, after.client_bytes = WOULD_BLOCK, self.client_limit_bytes
            elif status == Status.MOVED and after.client.flags & SPANS_SHARDS:
                after.client_bytes = self.client_limit_bytes
        store_u32(self.reply.data + start, <uint32_t>(self.reply.length - start - REPLY_HEADER_BYTES))
        self.reply.data[start + 4] = encode_status(status) if status else 0
        position[0] = Position(
            after.cursor, after.client, after.index + 1, after.client_bytes + self.reply.length - start, 0)
        return True

    cdef bint has_stopped(self, const Position* position) except -1:
        return is_stopped(self, position) and continues_client(position)

    cdef bint execute_local(self, Client* client, Command command, Arguments arguments) except -1:
        self.set_client(client)
        self.reply.length, self.reply.start, self.reply.limit_bytes = 0, 0, PY_SSIZE_T_MAX
        self.workspace.begin_request()
        self.workspace.next_check = PY_SSIZE_T_MAX
        cdef bint succeeded = self.context.run(command, arguments)
        client.db = self.context.db
        return succeeded

    cdef int set_client(self, const Client* client) except -1:
        cdef Context c = self.context
        cdef Key grants = Key(client.grants, client.grants_len)
        c.db, c.may_block, c.blocked = client.db, client.flags & (MAY_BLOCK | RESUMES) != 0, None
        self.reply.protocol, c.no_touch = client.protocol, client.flags & NO_TOUCH
        c.spans_shards = client.flags & SPANS_SHARDS
        if not grants.nbytes:
            c.grants = None
        elif (c.grants is None or self.last_users is not self.workspace.table.auth.document
              or not are_equal(grants, borrow(self.last_grants))):
            c.grants, self.last_grants, self.last_users = None, key_bytes(grants), self.workspace.table.auth.document
            c.grants = look_up_grants(grants.at, grants.nbytes, self.workspace.table.auth, c.shared.resolve_rules)
            c.grants = c.grants or self.known_grants.get(self.last_grants)
            if c.grants is None:
                if len(self.known_grants) >= MAX_KNOWN_GRANTS:
                    self.known_grants.clear()
                try:
                    c.grants = self.known_grants[self.last_grants] = decode_grants(self.last_grants)
                except ValueError as error:
                    log.error("denying a peer's Redis request access to all keys: %s", error)
                    c.grants = Grants()
        return 0

    cdef uint8_t run_request(self, Cursor* cursor, int kind, const uint8_t* ticket) except? 0xFF:
        """Execute a request, write its payload and return its status."""
        cdef Reply reply = self.reply
        cdef Py_ssize_t start = reply.length, begin
        cdef Cursor whole = cursor[0]
        cdef uint32_t _, count
        cdef uint8_t status = Status.OK
        self.workspace.begin_request()
        self.is_internal = self.context.is_nested = False
        self.context.slot = NO_SLOT
        if self.context.shared.activity.slow.threshold_us < EXACT_SLOW_US:
            self.workspace.start_timer()
        self.context.read_only = self.workspace.on_expired != DELETE_EXPIRED
        reply.limit = Limit.REPLY_SIZE if self.context.read_only else Limit.ENTRY_SIZE
        reply.limit_bytes = allowed(&self.workspace.limits, reply.limit)
        try:
            if ticket != NULL:
                self.copies.begin_request(ticket)
            if kind == RECORD_COMMAND:
                status = Status.OK if self.run_command(cursor, False) else Status.INVALID_REQUEST
            elif self.is_unchanged(cursor):
                count = read_count(cursor)
                reply.put_u32(count)
                for _ in range(count):
                    begin = reply.length
                    reply.extend(4)
                    self.run_command(cursor, True)
                    store_u32(reply.data + begin, <uint32_t>(reply.length - begin - 4))
            else:
                cursor[0] = whole
                skip_request(cursor, kind)
                status = Status.PRECONDITION_FAILED
            if self.limiter.is_active():
                self.limiter.admit_request(self.is_internal)
            if self.context.footprint is not None and self.context.blocked is None:
                leave_footprint(self.context)
            if ticket != NULL:
                self.copies.check_request(start, kind != RECORD_COMMAND)
            self.workspace.finish_request(reply.length - start)
            if (ticket != NULL or self.is_internal or self.context.deleted_keys) and self.copies.finish_request():
                return KEPT if status == Status.OK else status
            return status
        except (WouldBlock, TooLong, KeyExpired, NeedsDrain):
            raise
        except Abort as abort:
            status, text = abort.status, abort.text
        except Exception:           # a fault in one handler must not stop the leader
            log.exception("internal error while executing a Redis command")
            status, text = Status.INVALID_REQUEST, b"ERR internal error; nothing was changed, see the server's log"
        self.workspace.rollback_request()
        self.copies.rollback_request()
        reply.length = reply.start = start
        self.context.blocked = None
        if status == Status.PERMISSION_DENIED:
            reply.write(text)
        else:
            reply.error(text)
        cursor[0] = whole
        skip_request(cursor, kind)
        return status

    cdef bint run_command(self, Cursor* cursor, bint nested) except -1:
        cdef Arguments arguments = self.arguments
        borrow_in_steps(self.workspace, cursor, arguments)
        cdef Key name = arguments.at(0)
        cdef Command command = find_command(name.at, name.nbytes)
        if self.context.db >= self.context.databases:
            raise Abort(b"ERR DB index is out of range", Status.INVALID_DATABASE)
        if command is None or not command.accepts(arguments.count):
            return self.run_internal()
        return self.context.run_nested(command, arguments) if nested else self.context.run(command, arguments)

    cdef bint run_internal(self) except -1:
        """Execute a command that only nodes send."""
        if self.copies.try_run(self.arguments):
            self.is_internal = True             # a popped element must be returned even to a full database
            return True
        cdef list arguments = self.arguments[:]
        cdef bytes name = arguments[0]
        if name in INTERNAL_COMMANDS:
            self.is_internal = name != KEEP
            return self.kept_pops.run(self.context, arguments)
        if name == DIRECT_FLUSH:
            return flush_directly(self.context, arguments)
        if name == LOAD_SCRIPT:
            return load_script(self.context, arguments)
        if name == SWEEP:
            return sweep(self.context, arguments)
        if name == SET_QUOTA:
            return set_quota(self.context, arguments)
        if name == RENEW_LOGINS:
            self.is_internal = True             # an operator must be able to log in to a full cluster
            return renew_logins(self.context, arguments)
        raise Abort(b"ERR the leader does not support this command yet; upgrade all nodes", Status.UNSUPPORTED)

    cdef bint is_unchanged(self, Cursor* cursor) except -1:
        """Return whether no watched key has changed. Only the history knows whether a missing key has existed."""
        cdef Workspace workspace = self.workspace
        cdef Change* change
        cdef Key watch, key
        cdef Py_ssize_t i
        cdef Value value
        borrow_in_steps(workspace, cursor, self.arguments)
        workspace.no_touch = True
        cdef dict missing = {} if self.arguments.count else None
        for i in range(self.arguments.count):
            watch = self.arguments.at(i)
            if watch.nbytes <= WATCH_HEADER_BYTES:
                continue            # the empty key never exists
            key = skip(watch, WATCH_HEADER_BYTES)
            if workspace.table.slots is not None and not workspace.table.slots.has(hash_slot(key)):
                return False        # its new shard may have changed it
            key = to_internal(watch.at[8], key.at, key.nbytes, &self.context.key_buffer)
            value = workspace.locate(key)
            change = workspace.changes.find(key)
            if change != NULL and workspace.changes.is_in_flight(change):
                raise NeedsDrain()  # its revision is not known, and a follower may have applied it before the WATCH
            if change != NULL or value is not None and value.revision > load_u64(watch.at):
                return False
            if value is None:
                missing[key_bytes(key)] = load_u64(watch.at)
            if len(missing) == MISSING_WATCHES:
                if workspace.table.history.may_have_changed(missing):
                    return False
                missing.clear()
        return not missing or not workspace.table.history.may_have_changed(missing)

    cdef int prefetch(self, Position position) except -1:
        cdef Keyspace table = self.workspace.table
        cdef uint32_t[PREFETCH_BATCH] hashes
        cdef Key[PREFETCH_BATCH] arguments
        cdef uint32_t nbytes = 0
        cdef const uint8_t* argument
        cdef bint new_client = False
        cdef int kind, found = 0, count = PREFETCH_BATCH
        cdef Key key
        while count and cursor_left(&position.cursor):
            count -= 1
            kind = read_kind(&position.cursor, &position.client, &new_client)
            argument = peek_argument(position.cursor, &nbytes) if kind == RECORD_COMMAND else NULL
            if argument != NULL and 0 < nbytes <= MAX_KEY_BYTES:
                key = table.internal(position.client.db, argument, nbytes)
                arguments[found], hashes[found] = Key(argument, nbytes), hash_key(key.at, key.nbytes)
                found += 1
            skip_request(&position.cursor, kind)
        if found > 1:
            prefetch_keys(self.workspace, hashes, found)
            if self.workspace.has_found_pages:      # then the next requests probably need pages too
                self.workspace.has_found_pages = False
                prefetch_pages(self.workspace, position.client.db, arguments, found, position.cursor.end)
        return 0


cdef inline int borrow_some(Cursor* cursor, Arguments arguments, uint32_t count) except -1:
    """Append the next elements of a list."""
    cdef uint32_t _, nbytes = 0
    cdef Key argument
    for _ in range(count):
        if read_u32(cursor, &nbytes) < 0 or read_span(cursor, nbytes, &argument.at) < 0:
            raise ValueError("invalid Redis requests: they are truncated")
        argument.nbytes = nbytes
        arguments.add(argument)
    return 0


cdef inline int borrow_in_steps(Workspace workspace, Cursor* cursor, Arguments arguments) except -1:
    """Do what `borrow_arguments` does, but pause within a long list."""
    cdef uint32_t count = read_count(cursor)
    arguments.clear()
    while count > ARGUMENTS_PER_STEP:
        borrow_some(cursor, arguments, ARGUMENTS_PER_STEP)
        count -= ARGUMENTS_PER_STEP
        workspace.spend(ARGUMENTS_PER_STEP // 4)
    return borrow_some(cursor, arguments, count)


cdef int leave_footprint(Context c) except -1:
    """Log the footprint of a finished request after its changes, or report it if the client's node has executed it."""
    cdef Workspace workspace = c.workspace
    cdef Change* change
    cdef bytes encoded
    footprint = c.footprint
    workspace.finish_command()
    for change in workspace.changes.of_request()[:workspace.changes.request_count()]:
        if not is_private(key_of(change).at, change.key_len):
            footprint.has_changes = True
            break
    if not (footprint.has_changes or footprint.has_flushed or footprint.has_reads):
        return 0
    if workspace.on_expired == DELETE_EXPIRED:
        encoded = footprint.encode()
        workspace.hold(len(encoded))
        write_footprint(workspace.messages, encoded)
        return 0
    for part in footprint.split():
        if part is not footprint:
            workspace.spend(TRACKED_KEY_WORK * len(part.reads))
        if c.shared.on_footprint is not None:
            c.shared.on_footprint(workspace.table.revision, part)
    return 0


cdef int report_request(Engine engine, Position position) except -1:
    """Pass a request that has just been timed to MONITOR and the slow log. Scripts are always timed."""
    cdef Context c = engine.context
    cdef int64_t took_us = engine.workspace.elapsed_us()
    cdef bint new_client = False
    cdef list called = c.called, words
    c.called = None
    if called is not None and c.shared.activity.on_script_command is not None:
        for db, words in called:
            c.shared.activity.on_script_command(db, words)
    if took_us >= c.shared.activity.slow.threshold_us:
        words = describe_request(&position.cursor, read_kind(&position.cursor, &position.client, &new_client))
        if words:
            c.shared.activity.slow.on_slow(label_of(&position.client), position.client.db, words, took_us)
    return 0


cdef list describe_request(Cursor* cursor, int kind):
    """Abbreviate a command, or list the commands of a transaction with their first arguments. Omit internal ones."""
    cdef Arguments arguments = Arguments()
    cdef uint32_t _, count
    if kind == RECORD_COMMAND:
        count = read_count(cursor)
        borrow_some(cursor, arguments, min(count, <uint32_t>SLOW_ARGUMENTS))
        if find_command(arguments.at(0).at, arguments.at(0).nbytes) is None:
            return []
        words = abbreviate(arguments, SLOW_ARGUMENTS, SLOW_ARGUMENT_BYTES)
        if count > SLOW_ARGUMENTS:
            words[SLOW_ARGUMENTS - 1] = b"... (%d more arguments)" % (count - SLOW_ARGUMENTS + 1)
        return words
    borrow_arguments(cursor, arguments)
    words, count = [b"EXEC"], read_count(cursor)
    for _ in range(min(count, <uint32_t>SLOW_ARGUMENTS)):
        borrow_arguments(cursor, arguments)
        words.append(b" ".join(abbreviate(arguments, 3, SLOW_ARGUMENT_BYTES)[:2]))
    if count > SLOW_ARGUMENTS:
        words.append(b"... (%d more commands)" % (count - SLOW_ARGUMENTS))
    return words


cdef inline bint is_stopped(Engine engine, const Position* position) noexcept:
    return position.client_bytes * (EARLY_STOP if position.client.flags & RESUMES else 1) > engine.client_limit_bytes


cdef inline void prefetch_keys(Workspace workspace, const uint32_t* hashes, int count) noexcept:
    workspace.changes.prefetch_keys(hashes, count)
    workspace.table.prefetch_keys(hashes, count)


cdef void prefetch_pages(Workspace workspace, uint8_t db, const Key* keys, int count, const uint8_t* end) noexcept:
    """Prefetch pages of the collections at some keys, which lie in a batch. A wrong guess is harmless."""
    cdef uint32_t[PREFETCH_BATCH * MAX_LIKELY_PAGES] hashes
    cdef Key record, argument
    cdef Cursor rest
    cdef uint32_t nbytes = 0
    cdef int i, found = 0
    for i in range(count):
        record.at = workspace.table.peek(workspace.table.internal(db, keys[i].at, keys[i].nbytes), &record.nbytes)
        if record.at == NULL:
            continue
        prefetch_span(record.at, record.nbytes)
        cursor_init(&rest, keys[i].at + keys[i].nbytes, end - keys[i].at - keys[i].nbytes)
        argument.nbytes = 0 if read_u32(&rest, &nbytes) < 0 or read_span(&rest, nbytes, &argument.at) < 0 else nbytes
        found += likely_pages(record_type(record.at), record_value(record.at, record.nbytes), argument, hashes + found)
    while found:
        count = min(found, <int>PREFETCH_BATCH)
        found -= count
        prefetch_keys(workspace, hashes + found, count)
