"""The databases that an importer writes, and its state, which is a hash in the first of them.

Each batch is one script, which also writes the state. The script runs only if the state names the previous batch, so a
batch can be resent until a reply arrives, and an importer that another one has replaced can write nothing.

The script also counts the keys, and applies nothing once one is missing: INCR would silently recreate an evicted key.
"""

import itertools
import json
import secrets
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any, Literal, NamedTuple

from fastkv.codec import PRIVATE_DB, escape_bytes
from fastkv.errors import NotDone, OutcomeUnknown
from fastkv.import_export.database_choice import DatabaseChoice
from fastkv.import_export.follow import stale_marks
from fastkv.import_export.follow.errors import (
    LOAD_AGAIN,
    FollowError,
    KeysLost,
    NeedsSnapshot,
    Rejected,
    Replaced,
    advise_against_eviction,
)
from fastkv.import_export.follow.primary import History, Position
from fastkv.import_export.follow.sentinels import Announcement
from fastkv.import_export.records import name_key
from fastkv.import_export.redis.resp_client import RespClient
from fastkv.wire.resp import Argument, Encoded, ReplyError, encode_arguments

STATE_KEY = b"fastkv/import/follow"
PAGE_KEYS = 1000
MAX_WORDS = 7000
"""The longest command in a batch. Lua's stack has 8,000 slots."""

Write = tuple[int, Sequence[bytes]]
"""A database and a command."""

DELIVER = b"deliver"
"""Not a Redis command: `deliver key group consumer ID` counts an entry as read, unless the group has reached the ID."""

EXPIRE_FIELDS_IF = b"expire_fields_if"
"""Not a Redis command: `expire_fields_if key deadline hold_ms conditions FIELDS n field…` is HPEXPIREAT with a held
deadline. It compares correctly with the deadlines that a cutover has released."""

Role = Literal["following", "ending", "resigned"]
"""What the process that wrote a batch is doing. A batch's name is `PROCESS.NUMBER.ROLE`."""

APPLY = """
local previous, batch, state, home, complete_until_ms, needs_all_keys = unpack(ARGV, 1, 6)
local stored = redis.call('HMGET', KEYS[1], 'batch', 'failed', 'error', 'counts')
if stored[1] == batch then return stored[2] and {'failed', stored[2], stored[3]} or {'applied'} end
if (stored[1] or '') ~= previous then return {'replaced'} end
local counts = cjson.decode(stored[4] or '{}')
if complete_until_ms ~= '' then
    local now = redis.call('TIME')
    if now[1] * 1000 + now[2] / 1000 >= tonumber(complete_until_ms) then
        if needs_all_keys == '1' then return {'late'} end
        counts = {}
    end
end

local function count_keys(db)
    redis.call('SELECT', db)
    return redis.call('DBSIZE') - (db == home and stored[1] and 1 or 0)
end

for db, count in pairs(counts) do
    if count_keys(db) < count then return {'lost', db} end
end

local before, selected = {}
local function enter(db)
    local reply = redis.pcall('SELECT', db)
    if not (reply.err or before[db]) then before[db] = count_keys(db) end
    selected = db
    return reply
end
""" + stale_marks.FUNCTIONS + """
local function expire_fields_if(key, deadline, hold_ms, conditions, ...)
    local fields, new, deadlines = {...}, tonumber(deadline), redis.pcall('HPEXPIRETIME', key, ...)
    local chosen = {}
    for i, old in ipairs(deadlines) do
        if old < 0 then old = math.huge elseif old < tonumber(hold_ms) then old = old + hold_ms end
        local holds, passes = {NX = old == math.huge, XX = old < math.huge, GT = new > old, LT = new < old}, true
        for condition in conditions:gmatch('%u+') do passes = passes and holds[condition] end
        if passes then chosen[#chosen + 1] = fields[i + 2] end
    end
    return #chosen == 0 and deadlines or redis.pcall('HPEXPIREAT', key, deadline, 'FIELDS', #chosen, unpack(chosen))
end

local function deliver(key, group, consumer, id)
    local groups = redis.pcall('XINFO', 'GROUPS', key)
    for _, info in ipairs(groups) do
        if info[2] == group and info[8] ~= id then
            return redis.pcall('XREADGROUP', 'GROUP', group, consumer, 'COUNT', 1, 'NOACK', 'STREAMS', key, '>')
        end
    end
end

local words, call, type, unpack = ARGV, redis.pcall, type, unpack
local own = {SELECT = enter, deliver = deliver, expire_fields_if = expire_fields_if}
own.mark_stale, own.mark_if_stale, own.unmark_stale = mark_stale, mark_if_stale, unmark_stale
local at, last = 7, #ARGV
while at <= last do
    local stop, handler, reply = at + words[at], own[words[at + 1]]
    if handler then
        reply = handler(unpack(words, at + 2, stop))
    else
        reply = call(unpack(words, at + 1, stop))
    end
    if type(reply) == 'table' and reply.err then
        if not handler then reply = retry_without_documents(reply, {unpack(words, at + 1, stop)}) end
        if type(reply) == 'table' and reply.err then
            redis.call('SELECT', home)
            redis.call('HSET', KEYS[1], 'batch', batch, 'failed', at - 7, 'error', reply.err)
            return {'failed', at - 7, reply.err}
        end
    end
    at = stop + 1
end
for db, count in pairs(before) do counts[db] = math.max(0, (counts[db] or count) + count_keys(db) - count) end
redis.call('SELECT', home)
redis.call('HDEL', KEYS[1], 'failed', 'error')
redis.call('HSET', KEYS[1], 'batch', batch, 'state', state, 'counts', cjson.encode(counts))
return {'applied'}
"""
"""A command that fails cannot roll back the earlier ones, so the script records it in case its reply is lost."""

TAKE_OVER = """
if (redis.call('HGET', KEYS[1], 'batch') or ''):match('^%x*') == ARGV[1] then
    redis.call('HSET', KEYS[1], 'batch', ARGV[2])
end
"""
"""Compares only the process in the batch's name, because a busy importer is always a batch further."""

SCAN_EXPIRING = """
local page, keys = redis.call('SCAN', ARGV[1], 'COUNT', ARGV[2]), {}
for _, key in ipairs(page[2]) do
    if redis.call('PEXPIRETIME', key) >= 0 or redis.call('TYPE', key).ok == 'hash'
        and redis.call('OBJECT', 'ENCODING', key) == 'listpackex' then keys[#keys + 1] = key end
end
return {page[1], keys}
"""


class State(NamedTuple):
    """What an importer needs to resume."""

    source_db: int | None
    """The only database that is followed, or None for all."""
    phase: Literal["incomplete", "following", "finished"] = "incomplete"
    replication_id: str = ""
    offset: int = 0
    """The position that the keys have reached, also if the copy is incomplete."""
    selected_db: int = 0
    """The database that the stream has selected at the offset."""
    first_deadline_ms: int | None = None
    """The earliest deadline that a cutover has released. From then on, keys that Redis still has may be missing."""
    libraries: Sequence[str] = ()
    """The function libraries that came from Redis."""
    sentinels: Sequence[Announcement] = ()
    """The Sentinels that a cutover may have suspended."""
    slots: str = ""
    """The hash slots that a shard of a Redis Cluster had at its cutover, for `fastkv shard init`."""
    server: str = ""
    """The address of the Redis that is followed."""
    run_id: str = ""
    """That Redis' ID, which is the same at all its addresses."""
    changed_offset: int | None = None
    """The offset of the last command that had an effect. Heartbeats and messages move only `offset`."""

    def invalidated(self) -> State:
        """Return the state of a copy that a new snapshot must replace."""
        return self._replace(phase="incomplete", selected_db=0, first_deadline_ms=None, slots="")


class Target:
    """Applies writes exactly once. Methods raise FollowError if they cannot."""

    def __init__(self, client: RespClient, choice: DatabaseChoice, role: Role, warn: Callable[[str], None]) -> None:
        self._role = role
        self._client = client
        self._choice = choice
        self._warn = warn
        self._home = choice.only or 0
        self._process = secrets.token_hex(8).encode()
        self._numbers = itertools.count()
        self._ignores_lost_keys = False
        self.batch = b""
        """The name of the last batch."""
        self.state = State(choice.source)
        self.state_key_name = name_key(STATE_KEY, self._home)
        self.has_applied = False
        """Whether this process has applied a batch."""
        self.may_replace = False
        """Whether to overwrite other libraries, and to discard a copy that Redis does not contain at the start."""
        self.waits_for_cluster = False
        """Whether to retry for as long as the cluster is unavailable."""

    def load_state(self) -> bool:
        """Read the stored state, and return whether there is one."""
        batch, text, failed = self.read(self._home, "HMGET", STATE_KEY, "batch", "state", "failed")
        if batch is None:
            return False
        try:
            state = State(**(fields := json.loads(text)))
        except (TypeError, ValueError):
            raise FollowError(f"invalid state in the key {self.state_key_name}: {self._start_over}") from None
        if state.source_db != self._choice.source:
            followed = "all databases" if state.source_db is None else f"database {state.source_db}"
            raise FollowError(f"fastkv has a copy of {followed} of Redis: select the same, or {self._start_over}")
        if "libraries" not in fields and self._choice.only is None:     # release 0.4 treated all as those of Redis
            state = state._replace(libraries=[each[1].decode() for each in self.read(0, "FUNCTION", "LIST")])
        self.batch, self.state = batch, state if failed is None else state.invalidated()
        return True

    @property
    def owner(self) -> str:
        """The role of the process that wrote the last batch."""
        return self.batch.rpartition(b".")[2].decode(errors="replace")

    def take_over(self) -> bool:
        """Make this process the only one that can apply batches, unless another has taken over since `load_state`."""
        batch = self._replace_owner(self.batch.partition(b".")[0], self._role)
        return self.load_state() and self.batch == batch

    def resign(self) -> None:
        """Invite the importer that this process has replaced to take over again."""
        self._replace_owner(self._process, "resigned")

    def _replace_owner(self, process: bytes, role: Role) -> bytes:
        batch = self._name_batch(role)
        try:
            self._call(self._home, ("EVAL", TAKE_OVER, 1, STATE_KEY, process, batch), writes=True)
        except ReplyError as error:
            raise FollowError(f"fastkv refused to write the key {self.state_key_name}: {error}") from None
        return batch

    def is_replaced(self) -> bool:
        """Return whether another process has taken over, or the state is gone."""
        return bool(self.read(self._home, "HGET", STATE_KEY, "batch") != self.batch)

    def warn_of_eviction(self) -> None:
        """Name the databases that evict keys once they reach a quota."""
        for db in self._databases():
            cells = self.read(db, "CONFIG", "GET", "maxmemory*")
            settings = dict(zip(cells[::2], cells[1::2], strict=True))
            if (policy := settings[b"maxmemory-policy"].decode()) != "noeviction" and int(settings[b"maxmemory"]):
                risk = f"database {db} has the eviction policy {policy}, and following stops if it evicts a key"
                self._warn(f"{risk}. {advise_against_eviction(db)}")

    @contextmanager
    def ignoring_lost_keys(self) -> Iterator[None]:
        """Apply the block's batches without raising KeysLost, and count the keys from scratch afterwards."""
        self._ignores_lost_keys = True
        try:
            yield
        finally:
            self._ignores_lost_keys = False

    def require_copy_of(self, server: str, ids: set[str]) -> None:
        """Raise FollowError if the copy is of another Redis, whose writers a cutover would not pause.

        A Redis that has restarted keeps its address. After a failover, `ids` has that of the stream so far.
        """
        state = self.state
        if state.server not in ("", server) and ids.isdisjoint([state.run_id, state.replication_id]):
            raise FollowError(
                f"fastkv has a copy of {state.server}, and {server} is another Redis: correct the URL or "
                "--endpoints, or discard the copy with --follow --replace"
            )

    def is_contained_in(self, history: History) -> bool:
        """Return whether a Redis has every change that the copy has, so that its snapshot loses nothing (ADR 156)."""
        state = self.state
        if not state.replication_id:        # the copy was discarded, has not begun, or comes from release 0.6
            return state.run_id == history.run_id or not self.batch
        offset = state.offset if state.changed_offset is None else state.changed_offset
        return history.contains(Position(state.replication_id, offset), state.run_id)

    def require_contained_in(self, server: str, history: History) -> None:
        """Raise FollowError if the copy may have the only version of some keys."""
        if not self.is_contained_in(history):
            keep = "run --detach" if self.state.phase == "following" else "save what it has with `fastkv export`"
            raise FollowError(
                f"{server} lacks changes that fastkv has copied, or cannot show that it has them: it has restarted, "
                "was replaced by a lagging replica, or is another Redis. Nothing was deleted. To keep the copy, "
                f"{keep}. To discard it and load this Redis, run --follow --replace"
            )

    def require_empty(self) -> None:
        """Raise FollowError if there are keys, which loading a snapshot would delete."""
        for db, keys in self.scan():
            raise FollowError(
                f"following needs empty databases, but fastkv has keys such as {name_key(keys[0], db)}: "
                "delete them, or follow one database with --source-db and --db"
            )

    def apply(self, writes: Sequence[Write], state: State | None = None, *, needs_all_keys: bool = False) -> None:
        """Apply writes and store a state, atomically.

        With `needs_all_keys`, raise NeedsSnapshot instead if a key may have expired.
        """
        self._apply(writes, _encode(writes), state, needs_all_keys=needs_all_keys)

    def _apply(self, writes: Sequence[Write], words: Encoded, state: State | None, *, needs_all_keys: bool) -> None:
        state, batch = state or self.state, self._name_batch(self._role)
        until_ms = 0 if self._ignores_lost_keys else self.state.first_deadline_ms
        checks = "" if until_ms is None else until_ms, int(needs_all_keys)
        header = (self.batch, batch, json.dumps(state._asdict()), self._home, *checks)
        try:
            reply = self._call(self._home, ("EVAL", APPLY, 1, STATE_KEY, *header, words), writes=True)
        except ReplyError as error:
            what = describe(writes[0]) if len(writes) == 1 else "a batch"
            remedy = f"Remove the cause and run the command again, or {self._start_over}"
            raise Rejected(f"fastkv refused {what}: {error}. {remedy}") from None
        match reply:
            case [b"applied"]:
                self.batch, self.state, self.has_applied = batch, state, True
            case [b"late"]:
                raise NeedsSnapshot("keys have expired in fastkv since a cutover began")
            case [b"lost", db]:
                raise KeysLost(int(db))
            case [b"failed", at, cause]:
                what = describe(_write_at(_flatten(writes), int(at)))
                raise FollowError(f"cannot apply {what}: {escape_bytes(cause)}. {LOAD_AGAIN}")
            case _:
                raise self.replaced_error()

    def apply_in_parts(self, writes: Sequence[Write], state: State | None = None) -> None:
        """Apply writes in as many batches as the cluster's limits require. Each batch stores the state."""
        self._apply_in_parts(writes, _encode(writes), state)

    def apply_all(self, batches: Iterable[Sequence[Write]], check: Callable[[], None]) -> None:
        """Apply batches in parts, and prepare the next one meanwhile. `check` is called while none is in flight."""
        in_flight: Future[None] | None = None
        for writes in batches:
            words = _encode(writes)
            if in_flight is not None:
                in_flight.result()
            check()
            in_flight = self._client.threads.submit(self._apply_in_parts, writes, words, None)
        if in_flight is not None:
            in_flight.result()

    def _apply_in_parts(self, writes: Sequence[Write], words: Encoded, state: State | None) -> None:
        try:
            self._apply(writes, words, state, needs_all_keys=False)
        except Rejected:
            if len(writes) <= 1:
                raise
            self.apply_in_parts(writes[: len(writes) // 2], state)
            self.apply_in_parts(writes[len(writes) // 2 :], state)

    def change_functions(self, arguments: Sequence[bytes]) -> None:
        """Execute FUNCTION, which no script may call. It must be safe to repeat."""
        try:
            self._call(self._home, ("FUNCTION", *arguments), writes=True)
        except ReplyError as error:
            if "Library not found" not in str(error):
                what = f"FUNCTION {escape_bytes(arguments[0])}"
                raise FollowError(f"cannot apply {what}: {error}. Remove the cause and run the command again") from None

    def clear(self, only_db: int | None = None) -> None:
        """Delete the keys, in batches. FLUSHDB would delete the state too, and fails in a script if it is large."""
        for db, keys in self.scan(only_db):
            self.apply_in_parts([(db, (b"DEL", key)) for key in keys])

    def scan(self, only_db: int | None = None) -> Iterator[tuple[int, list[bytes]]]:
        """Yield pages of keys with their database, without the state."""
        for db in self._databases() if only_db is None else [only_db]:
            cursor = None
            while cursor != b"0":
                cursor, keys = self.read(db, "SCAN", cursor or 0, "COUNT", PAGE_KEYS)
                if keys := [key for key in keys if not self.is_state_key(db, key)]:
                    yield db, keys

    def scan_expiring(self) -> Iterator[tuple[int, list[bytes]]]:
        """Yield pages of the keys with a deadline, also on a field, and their database. A page may be empty."""
        for db in self._databases():
            cursor = None
            while cursor != b"0":
                cursor, keys = self.read(db, "EVAL_RO", SCAN_EXPIRING, 0, cursor or 0, PAGE_KEYS)
                yield db, keys

    def scan_stale(self, cursor: bytes) -> tuple[bytes, list[tuple[int, bytes]]]:
        """Return the next cursor, and the database and key of documents that are marked as stale."""
        options = "MATCH", stale_marks.FIELD_PATTERN, "COUNT", PAGE_KEYS
        cursor, cells = self.read(self._home, "HSCAN", STATE_KEY, cursor, *options)
        return cursor, list(map(stale_marks.parse_field, cells[::2]))

    def is_state_key(self, db: int, key: bytes) -> bool:
        """Return whether a key holds the importer's state."""
        return key == STATE_KEY and db == self._home

    def count_keys(self) -> int:
        """Return the number of keys."""
        return sum(self.read(db, "DBSIZE") for db in self._databases())

    def now_ms(self) -> int:
        """Return the cluster time, by which keys expire."""
        seconds, microseconds = self.read(self._home, "TIME")
        return int(seconds) * 1000 + int(microseconds) // 1000

    def read(self, db: int, *command: Argument) -> Any:
        """Execute a command that changes nothing."""
        try:
            return self._call(db, command, writes=False)
        except ReplyError as error:
            raise FollowError(f"fastkv refused to read database {db}: {error}") from None

    def replaced_error(self) -> Replaced:
        """Return the error for a process that can apply no more batches."""
        return Replaced(f"another import has taken over, or the key {self.state_key_name} was deleted or evicted")

    def _name_batch(self, role: Role) -> bytes:
        return b"%b.%d.%b" % (self._process, next(self._numbers), role.encode())

    @property
    def _start_over(self) -> str:
        flush = "FLUSHALL" if self._choice.only is None else f"FLUSHDB in database {self._home}"
        return f"start over after {flush} on fastkv"

    def _databases(self) -> range:
        if self._choice.only is not None:
            return range(self._home, self._home + 1)
        return range(min(int(self.read(0, "CONFIG", "GET", "databases")[1]), PRIVATE_DB))

    def _call(self, db: int, command: Sequence[Argument], *, writes: bool) -> Any:
        while True:
            self._client.check_open()
            try:
                return self._client.run(db, lambda to: to.call(*command), writes=writes, what="the copy of Redis")
            except (NotDone, OutcomeUnknown) as error:
                if not self.waits_for_cluster:
                    raise
                self._client.check_open()
                self._warn(f"{error}; retrying")


def describe(write: Write) -> str:
    """Name a command and its first argument, which is usually its key."""
    db, command = write
    name = escape_bytes(command[0][:30].upper())
    return f"{name} {name_key(command[1], db)}" if len(command) > 1 else name


def _encode(writes: Sequence[Write]) -> Encoded:
    return encode_arguments(_flatten(writes))


def _flatten(writes: Sequence[Write]) -> list[bytes]:
    """Return the words of the commands, with each command's length before it."""
    words: list[bytes] = []
    selected = None
    for db, command in writes:
        if db != selected:
            selected = db
            words += (b"2", b"SELECT", b"%d" % db)
        if command[0] in (b"MOVE", b"COPY"):        # the script counts the keys of the databases that are selected
            words += (b"2", b"SELECT", command[2 if command[0] == b"MOVE" else 4], b"2", b"SELECT", b"%d" % db)
        words.append(b"%d" % len(command))
        words += command
    return words


def _write_at(words: list[bytes], index: int) -> Write:
    """Return the write that starts at an index of the flattened words."""
    at = db = 0
    while True:
        command = words[at + 1 : at + 1 + int(words[at])]
        if at == index:
            return db, command
        db, at = int(command[1]) if command[0] == b"SELECT" else db, at + 1 + len(command)
