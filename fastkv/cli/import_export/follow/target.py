"""The databases that a follower writes, and its state, which is a hash in the first of them.

Each batch is one script, which also writes the state. The script runs only if the state names the previous batch, so a
batch can be resent until a reply arrives, and a follower that another one has replaced can write nothing.
"""

from __future__ import annotations

import itertools
import json
import secrets
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from typing import Any, Literal, NamedTuple

from fastkv.cli.import_export.collection_reader import Argument, ReplyError
from fastkv.cli.import_export.database_choice import DatabaseChoice
from fastkv.cli.import_export.follow.errors import LOAD_AGAIN, FollowError, NeedsSnapshot, Rejected
from fastkv.cli.import_export.records import name_key
from fastkv.cli.import_export.resp_client import Encoded, RespClient, encode_arguments
from fastkv.cli.output import escape_bytes
from fastkv.codec import PRIVATE_DB
from fastkv.errors import NotDone, OutcomeUnknown

STATE_KEY = b"fastkv/import/follow"
PAGE_KEYS = 1000
MAX_WORDS = 7000
"""The longest command in a batch. Lua's stack has 8,000 slots."""

Write = tuple[int, Sequence[bytes]]
"""A database and a command."""

DELIVER = b"deliver"
"""Not a Redis command: `deliver key group consumer ID` counts an entry as read, unless the group has reached the ID."""

APPLY = """
local previous, batch, state, home, before_ms = unpack(ARGV, 1, 5)
local stored = redis.call('HMGET', KEYS[1], 'batch', 'failed', 'error')
if stored[1] == batch then return stored[2] and {'failed', stored[2], stored[3]} or {'applied'} end
if (stored[1] or '') ~= previous then return {'replaced'} end
if before_ms ~= '' then
    local now = redis.call('TIME')
    if now[1] * 1000 + now[2] / 1000 >= tonumber(before_ms) then return {'late'} end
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
local at, last = 6, #ARGV
while at <= last do
    local stop, reply = at + words[at]
    if words[at + 1] == 'deliver' then
        reply = deliver(unpack(words, at + 2, stop))
    else
        reply = call(unpack(words, at + 1, stop))
    end
    if type(reply) == 'table' and reply.err then
        redis.call('SELECT', home)
        redis.call('HSET', KEYS[1], 'batch', batch, 'failed', at - 6, 'error', reply.err)
        return {'failed', at - 6, reply.err}
    end
    at = stop + 1
end
redis.call('SELECT', home)
redis.call('HDEL', KEYS[1], 'failed', 'error')
redis.call('HSET', KEYS[1], 'batch', batch, 'state', state)
return {'applied'}
"""
"""A command that fails cannot roll back the earlier ones, so the script records it in case its reply is lost."""

TAKE_OVER = """
if (redis.call('HGET', KEYS[1], 'batch') or ''):match('^%x*') == ARGV[1] then
    redis.call('HSET', KEYS[1], 'batch', ARGV[2])
end
"""
"""Compares only the process in the batch's name, because a busy follower is always a batch further."""

SCAN_EXPIRING = """
local page, keys = redis.call('SCAN', ARGV[1], 'COUNT', ARGV[2]), {}
for _, key in ipairs(page[2]) do
    if redis.call('PEXPIRETIME', key) >= 0 or redis.call('TYPE', key).ok == 'hash'
        and redis.call('OBJECT', 'ENCODING', key) == 'listpackex' then keys[#keys + 1] = key end
end
return {page[1], keys}
"""


class State(NamedTuple):
    """What a follower needs to resume."""

    source_db: int | None
    """The only database that is followed, or None for all."""
    phase: Literal["incomplete", "following", "finished"] = "incomplete"
    replication_id: str = ""
    offset: int = 0
    selected_db: int = 0
    """The database that the stream has selected at the offset."""
    first_deadline_ms: int | None = None
    """The earliest deadline that a cutover has released. From then on, keys that Redis still has may be missing."""


class Target:
    """Applies writes exactly once. Methods raise FollowError if they cannot."""

    def __init__(self, client: RespClient, choice: DatabaseChoice, warn: Callable[[str], None]) -> None:
        self._client = client
        self._choice = choice
        self._warn = warn
        self._home = choice.only or 0
        self._process = secrets.token_hex(8).encode()
        self._numbers = itertools.count()
        self._batch = b""
        self.state = State(choice.source)
        self.state_key_name = name_key(STATE_KEY, self._home)
        self.waits_for_cluster = False
        """Whether to retry for as long as the cluster is unavailable."""

    def load_state(self) -> bool:
        """Read the stored state, and return whether there is one."""
        batch, text, failed = self.read(self._home, "HMGET", STATE_KEY, "batch", "state", "failed")
        if batch is None:
            return False
        try:
            state = State(**json.loads(text))
        except (TypeError, ValueError):
            raise FollowError(f"invalid state in the key {self.state_key_name}: {self._start_over}") from None
        if state.source_db != self._choice.source:
            followed = "all databases" if state.source_db is None else f"database {state.source_db}"
            raise FollowError(f"fastkv has a copy of {followed} of Redis: select the same, or {self._start_over}")
        self._batch, self.state = batch, state if failed is None else State(state.source_db)
        return True

    def take_over(self) -> None:
        """Make this process the only one that can apply batches. `load_state` must have found a state."""
        process, batch = self._batch.partition(b".")[0], self._name_batch()
        try:
            self._call(self._home, ("EVAL", TAKE_OVER, 1, STATE_KEY, process, batch), writes=True)
        except ReplyError as error:
            raise FollowError(f"fastkv refused to write the key {self.state_key_name}: {error}") from None
        if not self.load_state() or self._batch != batch:
            raise self._replaced()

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
        self._apply(writes, _encode(writes), state, self.state.first_deadline_ms if needs_all_keys else None)

    def _apply(self, writes: Sequence[Write], words: Encoded, state: State | None, before_ms: int | None) -> None:
        state, batch = state or self.state, self._name_batch()
        header = (self._batch, batch, json.dumps(state._asdict()), self._home, "" if before_ms is None else before_ms)
        try:
            reply = self._call(self._home, ("EVAL", APPLY, 1, STATE_KEY, *header, words), writes=True)
        except ReplyError as error:
            what = describe(writes[0]) if len(writes) == 1 else "a batch"
            remedy = f"Remove the cause and run the command again, or {self._start_over}"
            raise Rejected(f"fastkv refused {what}: {error}. {remedy}") from None
        match reply:
            case [b"applied"]:
                self._batch, self.state = batch, state
            case [b"late"]:
                raise NeedsSnapshot("keys have expired in fastkv since a cutover began")
            case [b"failed", at, cause]:
                what = describe(_write_at(_flatten(writes), int(at)))
                raise FollowError(f"cannot apply {what}: {escape_bytes(cause)}. {LOAD_AGAIN}")
            case _:
                raise self._replaced()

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
            self._apply(writes, words, state, None)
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

    def is_state_key(self, db: int, key: bytes) -> bool:
        """Return whether a key holds the follower's state."""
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

    def _name_batch(self) -> bytes:
        return b"%b.%d" % (self._process, next(self._numbers))

    def _replaced(self) -> FollowError:
        return FollowError(f"another import has taken over, or the key {self.state_key_name} was deleted")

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
