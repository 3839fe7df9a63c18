"""Commands on a whole database: KEYS, SCAN, RANDOMKEY, DBSIZE and flushes.

They see the applied keys merged with the workspace's changes. A flush logs each key. So if it is a request of its own
and has many, it leaves them to range deletions (`api/redis/commands/databases.py`).
"""

cimport cython
from libc.stdint cimport UINT64_MAX, int64_t, uint64_t, uint8_t

from fastkv._core.codes cimport MAX_KEYS_PER_ENTRY, MAX_KEY_BYTES, PRIVATE_DB, RECORD_HEADER_BYTES, Status
from fastkv._core.cursor cimport load_u32
from fastkv._core.internal_key cimport Key, KeyBuffer, db_of, key_bytes, to_internal, to_internal_end, to_user
from fastkv._core.limits cimport Limit, change_memory
from fastkv._core.operations cimport KeyAccess
from fastkv._core.record cimport record_lease, record_type
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.staging.changes cimport Change, Changes, DELETED
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.keys cimport type_name
from fastkv._core.redis.context cimport Context, NESTED, SCANS, WRITES, WRITE_ONLY, require_command
from fastkv._core.redis.helpers.arguments cimport to_cursor, to_integer
from fastkv._core.redis.helpers.glob cimport matches
from fastkv._core.redis.helpers.sampling cimport invalid_scan_option
from fastkv._core.redis.encoding.slices cimport borrow, empty, is_option
from fastkv._core.redis.staging.workspace cimport DELETE_EXPIRED, WAIT_FOR_EXPIRY, Workspace
from fastkv._core.state.changes.key_events cimport EVENT_DEL
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.shards.slots cimport UNCHECKED, hash_slot
from fastkv._core.state.store.trie cimport CHUNK_BYTES

from fastkv._core.log.command import prefix_end
from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import SYNTAX, Abort, KeyExpired, ReplyError
from fastkv._core.redis.footprint import Footprint
from fastkv._core.redis.helpers.glob import literal_prefix
from fastkv._core.redis.helpers.scan_cursors import cursor_for
from fastkv._core.state.store.store_lookup import Span, TooLong
from fastkv._core.state.views.range_view import read_now
from fastkv.model.shard_map import slot_of_range

cdef enum:
    PAGE_KEYS = 256
    MIN_CHUNK_KEYS = 16
    CHUNK_KEYS = 1024
    PAGE_BYTES = 1 << 20
    ITEM_HEADER_BYTES = 8           # of a chunk; see range_view.pyx
    UNLIMITED = 0x7FFF_FFFF
    MAX_SEARCHED_KEYS = 20_000      # for an unknown cursor, on the leader
    MAX_SCAN_COUNT = 100_000        # COUNT is a hint
    FOUND_KEY_BYTES = 48            # counted for each key besides its length
    DEFAULT_COUNT = 10
    DESCENTS = 3                    # in each tree, for one guess of RANDOMKEY
    MAX_GUESSES = 32
    MAX_DIRECT_FLUSH_BYTES = 4 << 20    # in the log, for which a full disk has little room

DIRECT_FLUSH = b"flush:direct"
"""The internal command that wraps a flush outside a transaction or script."""

cdef bytes FIRST_KEY = b"\0"
cdef bytes NEEDS_RANGES = b"ERR the keys must be deleted by range"
cdef bytes ON_OTHER_SHARDS = (
    b"CROSSSLOT %b in a script or a transaction cannot reach the other shards; nothing was changed, send it alone")


cdef inline bint is_lone_read(Context c) noexcept:
    """Return whether a command delays no write, so that only each of its pages has a time limit."""
    return c.workspace.on_expired != DELETE_EXPIRED and not c.in_script


cdef int require_whole_range(Context c, bytes start, bytes end) except -1:
    """Raise Abort if a script or a transaction would take this shard's keys in a range for all of them."""
    if not (c.spans_shards and c.is_nested) or c.workspace.table.slots is None:
        return 0
    slot = slot_of_range(start, end)
    if c.workspace.table.slots.is_partial if slot is None else not c.workspace.table.slots.has(slot):
        raise Abort(ON_OTHER_SHARDS % c.command.name.upper(), Status.CROSS_SLOT)
    return 0


cdef bytes internal(uint8_t db, bytes key):
    cdef KeyBuffer buffer
    return key_bytes(to_internal(db, key, len(key), &buffer))


@cython.final
cdef class Search:
    """Collects the keys of the selected database that match a pattern, in order."""

    cdef Context c
    cdef bytes pattern
    cdef bytes start                # of the range that the pattern can match
    cdef bytes end                  # empty if that is unbounded
    cdef bytes wanted_type          # None for any
    cdef bint with_expired
    cdef bint is_direct_flush
    cdef list found
    cdef Py_ssize_t found_bytes

    def __init__(self, Context c, bytes pattern):
        cdef bytes prefix = literal_prefix(pattern[:MAX_KEY_BYTES])
        self.c, self.pattern, self.found = c, pattern, []
        self.start, self.end = prefix or FIRST_KEY, prefix_end(prefix)
        c.authorize_range(c.db, self.start, self.end, c.access)
        require_whole_range(c, self.start, self.end)
        c.workspace.require_applied()
        if c.workspace.table.slots is not None and c.workspace.table.slots.is_restored:
            raise Abort(c.shared.redirect(0), Status.NO_SLOTS)

    cdef bytes internal_end(self):
        cdef KeyBuffer buffer
        return key_bytes(to_internal_end(self.c.db, self.end, len(self.end), &buffer))

    cdef bytes read(self, bytes start, int64_t limit):
        """Examine `limit` applied keys from `start`, and changed ones among them. Return the last if more follow."""
        cdef Workspace workspace = self.c.workspace
        cdef bytes chunk, last = None, first = internal(self.c.db, start), position = first, end = self.internal_end()
        cdef bint is_page = limit < UNLIMITED
        cdef Py_ssize_t count
        while position < end and limit > 0:
            # One key more shows whether the range ends here. The least size passes deleted keys quickly.
            count = min(max(limit + 1, <int64_t>MIN_CHUNK_KEYS), <int64_t>CHUNK_KEYS)
            span = Span(position, end, False, count, PAGE_BYTES, RECORD_HEADER_BYTES)
            chunk, count, position = read_now(workspace.table, span, limit)
            last = self.add_applied(chunk) or last
            limit -= max(count, len(chunk) * PAGE_KEYS // PAGE_BYTES)       # a very long key counts as several
            workspace.check_time()  # a scan may pass many deleted keys
            if is_lone_read(self.c):
                workspace.began_s = 0
            if is_page and last is not None and self.found_bytes > self.c.reply.limit_bytes // 2:
                break
        self.add_changed(first, last + b"\0" if position < end else end)
        return key_bytes(to_user(last, len(last))) if position < end else None

    cdef bytes add_applied(self, bytes chunk):
        """Add the keys of a chunk that have not changed since, and return its last internal key, if it has one."""
        cdef Changes changes = self.c.workspace.changes
        cdef const uint8_t* at = chunk
        cdef const uint8_t* end = at + len(chunk)
        cdef const uint8_t* record
        cdef Key key = empty()
        while at < end:
            key = Key(at + ITEM_HEADER_BYTES, load_u32(at))
            record = key.at + key.nbytes
            at = record + load_u32(at + 4)
            if changes.find(key) == NULL:
                self.add(to_user(key.at, key.nbytes), record_type(record), record_lease(record))
        return key_bytes(key)

    cdef int add_guess(self, bytes key, bint is_cold) except -1:
        """Add an internal key if it exists. If it is long or begins a page on disk, add those from its start on."""
        cdef Key record
        if is_cold or len(key) > CHUNK_BYTES:
            self.read(key_bytes(to_user(key, min(len(key), <Py_ssize_t>CHUNK_BYTES))), MIN_CHUNK_KEYS)
        elif self.c.workspace.changes.find(borrow(key)) != NULL:
            self.add_changed(key, key + b"\0")
        elif self.c.workspace.table.locate_record(key, len(key), &record.at, &record.nbytes):
            self.add(to_user(key, len(key)), record_type(record.at), record_lease(record.at))
        return 0

    cdef int add_changed(self, bytes start, bytes end) except -1:
        cdef Py_ssize_t before = len(self.found)
        cdef bytes name
        cdef Change* change
        self.c.workspace.spend(self.c.workspace.changes.count)
        for name in self.c.workspace.changes.keys():
            change = self.c.workspace.changes.find(borrow(name)) if start <= name < end else NULL
            if change != NULL and change.kind != DELETED:
                self.add(to_user(name, len(name)), change.key_type, change.lease)
        if len(self.found) > before:
            self.found.sort()
        return 0

    cdef int add(self, Key key, uint8_t key_type, uint64_t lease) except -1:
        if self.c.workspace.table.slots is not None and not self.c.workspace.table.slots.has(hash_slot(key)):
            return 0
        if lease and not self.with_expired and self.c.workspace.is_expired(lease):
            if self.c.workspace.on_expired == WAIT_FOR_EXPIRY:
                # A long read keeps its time when it is retried, so the log catches up although keys keep expiring.
                raise TooLong() if self.c.workspace.table.may_restart else KeyExpired(key_bytes(key))
            self.c.workspace.uses_time = True
        elif matches(self.c.workspace, self.pattern, key) and (
                self.wanted_type is None or self.wanted_type == type_name(key_type).lower()):
            self.found_bytes += key.nbytes
            if self.is_direct_flush and self.found_bytes > MAX_DIRECT_FLUSH_BYTES:
                raise Abort(NEEDS_RANGES)
            self.c.reply.check_limit(self.found_bytes)
            self.c.workspace.check(Limit.INTERMEDIATE_MEMORY, self.found_bytes + FOUND_KEY_BYTES * len(self.found))
            self.found.append(key_bytes(key))
        return 0

    cdef int write_found(self) except -1:
        self.c.reply.array(len(self.found))
        for key in self.found:
            self.c.workspace.spend(1)
            self.c.reply.bulk(key)
        return 0


# -- listing keys ------------------------------------------------------------------------------------------------------

cdef int keys(Context c, Arguments arguments) except -1:
    cdef Search search = Search(c, arguments[1])
    search.read(search.start, UNLIMITED)
    return search.write_found()


cdef bytes key_of_cursor(Context c, bytes pattern, uint64_t cursor):
    """Return the key after which a scan continues. If it cannot be found, restart so that no key is missed."""
    cdef Py_ssize_t left = UNLIMITED if is_lone_read(c) else MAX_SEARCHED_KEYS
    cdef bytes last = c.shared.cursors.keys.get(cursor)
    if last is not None:
        return last
    cdef Search search = Search(c, pattern)
    search.pattern, search.with_expired, last = b"*", True, b""
    while last is not None and left > 0:
        search.found, search.found_bytes, left = [], 0, left - PAGE_KEYS
        last = search.read(max(search.start, last + b"\0"), PAGE_KEYS)
        for key in search.found:
            c.workspace.spend(10)
            if cursor_for(key) == cursor:
                return key
    return b""


cdef int scan(Context c, Arguments arguments) except -1:
    cdef uint64_t cursor = to_cursor(arguments[1])
    cdef bytes last, pattern = b"*", wanted_type = None
    cdef int64_t count = DEFAULT_COUNT
    cdef Py_ssize_t i
    for i in range(2, arguments.count, 2):
        if i + 1 == arguments.count:
            raise invalid_scan_option(arguments.at(i))
        if is_option(arguments.at(i), "match"):
            pattern = arguments[i + 1]
        elif is_option(arguments.at(i), "type"):
            wanted_type = arguments[i + 1].lower()
        elif is_option(arguments.at(i), "count") and to_integer(arguments.at(i + 1)) >= 1:
            count = min(to_integer(arguments.at(i + 1)), <int64_t>MAX_SCAN_COUNT)
        else:
            raise invalid_scan_option(arguments.at(i))
    cdef Search search = Search(c, pattern)
    search.wanted_type = wanted_type
    last = search.read(max(search.start, key_of_cursor(c, pattern, cursor) + b"\0") if cursor else search.start, count)
    c.reply.array(2)
    c.reply.bulk(b"0" if last is None else c.shared.cursors.issue(last))
    return search.write_found()


cdef tuple guess_key(Context c, bytes start, bytes end):
    """Return the arguments of `add_guess` for a random key. The key may be None, deleted, or outside [start, end).

    Sparse subtrees get too many descents. So each descent is weighted by the number of keys that it stands for.
    """
    cdef Keyspace table = c.workspace.table
    cdef double weight, total = 0
    cdef tuple chosen = (None, False)
    cdef int _
    for _ in range(DESCENTS):
        samples = [] if table.store_lookup is None else table.store_lookup.sample(start, end, c.random())
        for memtable in table.active, table.flushing:
            if memtable is not None and (sample := memtable.sample(start, end, c.random())):
                samples.append((*sample, False))
        for weight, key, is_cold in samples:
            total += weight
            if c.random() / <double>UINT64_MAX * total <= weight:
                chosen = key, is_cold
    return chosen


cdef int randomkey(Context c, Arguments arguments) except -1:
    """Guess until a key exists. If there are few keys, or most are deleted, choose among the first ones."""
    cdef Search search = Search(c, b"*")
    cdef bytes key, last = b"", start = internal(c.db, FIRST_KEY), end = search.internal_end()
    cdef int guesses = MAX_GUESSES if count_keys(c) > MIN_CHUNK_KEYS else 0
    while guesses and not search.found:
        key, is_cold = guess_key(c, start, end)
        guesses -= 1
        if key is not None and start <= key < end:
            search.add_guess(key, is_cold)
    while last is not None and not search.found:
        last = search.read(last + b"\0", PAGE_KEYS)
    return c.reply.bulk(search.found[c.random() % <uint64_t>len(search.found)] if search.found else None)


# -- counting and deleting keys ----------------------------------------------------------------------------------------

cdef int64_t count_keys(Context c) except -1:
    """Count the keys of the selected database. As in Redis, that includes expired keys until they are deleted."""
    cdef Keyspace table = c.workspace.table
    cdef int64_t count = table.key_counts.counts[c.db] if c.db else table.key_count - table.key_counts.total
    cdef const uint8_t* record = NULL
    cdef Py_ssize_t nbytes = 0
    cdef bytes name
    c.workspace.require_applied()
    c.workspace.spend(c.workspace.changes.count)
    for name in sorted([each for each in c.workspace.changes.keys() if db_of(<bytes>each, len(each)) == c.db]):
        count += c.workspace.changes.find(borrow(name)).kind != DELETED
        count -= table.lookup(name, len(name), &record, &nbytes)
    return count


cdef int dbsize(Context c, Arguments arguments) except -1:
    require_whole_range(c, FIRST_KEY, b"")
    return c.reply.integer(count_keys(c))


cdef int flush(Context c, Arguments arguments, int first_db, int stop_db) except -1:
    cdef uint8_t selected = c.db
    cdef int64_t count = 0
    cdef list searches = []
    cdef Search search
    cdef int db, slot = c.slot
    if arguments.count > 2 or (arguments.count == 2 and arguments[1].lower() not in (b"sync", b"async")):
        raise ReplyError(SYNTAX)
    for db in range(first_db, stop_db):
        c.db = db
        search = Search(c, b"*")
        search.with_expired = True
        search.is_direct_flush = not c.is_nested
        count += count_keys(c)
        if count > MAX_KEYS_PER_ENTRY and not c.is_nested:
            raise Abort(NEEDS_RANGES)
        c.workspace.check(Limit.REQUEST_MEMORY, change_memory(count, 0))
        search.read(FIRST_KEY, UNLIMITED)
        searches.append(search)
    for db, search in enumerate(searches, first_db):        # only now, because each search visits all changed keys
        c.db, c.slot = db, UNCHECKED
        for key in search.found:
            if c.delete(borrow(key)) and not c.is_nested:      # the same events as from a range deletion
                c.notify(borrow(key), EVENT_DEL)
                if c.workspace.held_bytes - c.workspace.request_bytes > MAX_DIRECT_FLUSH_BYTES:
                    raise Abort(NEEDS_RANGES)
    for key in c.copied_keys or ():         # also those that pops have emptied
        if first_db <= db_of(<bytes>key, len(key)) < stop_db:
            c.deleted_keys.append(key)
    c.db, c.slot, c.footprint = selected, slot, c.footprint or Footprint()
    c.footprint.has_flushed = True
    return c.reply.ok()


cdef int flushdb(Context c, Arguments arguments) except -1:
    return flush(c, arguments, c.db, c.db + 1)


cdef int flushall(Context c, Arguments arguments) except -1:
    return flush(c, arguments, 0, c.databases)


def flush_directly(Context c not None, list arguments not None):
    """Execute `DIRECT_FLUSH first stop FLUSHDB|FLUSHALL …` on a range of databases."""
    c.access, c.counts_reads = KeyAccess.WRITES, False
    require_command(c, arguments[3].lower())
    try:
        flush(c, Arguments(arguments[3:]), int(arguments[1]), min(int(arguments[2]), <int>PRIVATE_DB))
    except ReplyError as error:
        raise Abort(error.text, Status.INVALID_REQUEST) from None
    return True


cdef CommandGroup commands = CommandGroup("generic")
commands.add(
    keys, 2, SCANS,
    Spec(flags="", tips="nondeterministic_output_order request_policy:all_shards", categories="keyspace dangerous"),
    "KEYS pattern: return all matching keys.")
commands.add(
    scan, -2, SCANS, Spec(flags="", tips="nondeterministic_output request_policy:special response_policy:special"),
    "SCAN cursor [MATCH pattern] [COUNT count] [TYPE type].")
commands.add(
    randomkey, 1, SCANS,
    Spec(flags="", tips="nondeterministic_output request_policy:all_shards response_policy:special"),
    "RANDOMKEY: return a random key.")
commands.add(
    dbsize, 1, SCANS, Spec(flags="fast", tips="request_policy:all_shards response_policy:agg_sum"),
    "DBSIZE: count the keys of the selected database.")
commands.add(
    flushdb, -1, NESTED | WRITES | WRITE_ONLY,
    Spec(flags="", tips="request_policy:all_shards response_policy:all_succeeded", categories="keyspace dangerous"),
    "FLUSHDB [ASYNC|SYNC].")
commands.add(
    flushall, -1, NESTED | WRITES | WRITE_ONLY,
    Spec(flags="", tips="request_policy:all_shards response_policy:all_succeeded", categories="keyspace dangerous"),
    "FLUSHALL [ASYNC|SYNC].")
