"""Turns the commands of the replication stream into writes for fastkv.

Redis replicates only commands that succeeded, and rewrites most of those that depend on time or chance. So conditions
can be dropped, and a command without a rule here is passed on: fastkv either executes it, or stops the importer.
Every write command of fastkv is in one of IGNORED, REWRITES, SPECIAL, VERBATIM and NEVER_REPLICATED, or is a JSON
command. Those are never replayed, because their effect differs between modules and versions.
"""

import time
from collections.abc import Callable, Sequence
from io import BytesIO
from itertools import pairwise
from typing import NamedTuple

from fastkv.import_export.collections.collection_commands import add_commands
from fastkv.import_export.database_choice import DatabaseChoice
from fastkv.import_export.follow.deadlines import FIELD_HOLD_MS, held, held_field
from fastkv.import_export.follow.errors import Unsupported
from fastkv.import_export.follow.stale_marks import MARK_IF_STALE, mark_changed
from fastkv.import_export.follow.target import DELIVER, EXPIRE_FIELDS_IF, MAX_WORDS, Write
from fastkv.rdb import kinds
from fastkv.rdb.cursor import Cursor
from fastkv.rdb.values import DECODERS, INVALID_DATA

Commands = Sequence[Sequence[bytes]]

IGNORED = {b"PING", b"REPLCONF", b"PUBLISH", b"SPUBLISH", b"SCRIPT"}
"""These change no key. Subscribers stay on Redis until the cutover."""
EXPIRING_HASHES = (kinds.VALKEY_EXPIRING_HASH, kinds.EXPIRING_HASH, kinds.PACKED_EXPIRING_HASH)
"""The first byte of their payloads."""
TIME_OPTIONS = {b"EX": (1000, True), b"PX": (1, True), b"EXAT": (1000, False), b"PXAT": (1, False)}
"""The unit in milliseconds, and whether the time is relative. Only Redis before 7.0 replicates relative times."""
EXPIRE_COMMANDS = {b"EXPIRE": b"EX", b"PEXPIRE": b"PX", b"EXPIREAT": b"EXAT", b"PEXPIREAT": b"PXAT"}
ZADD_OPTIONS = {b"NX", b"XX", b"GT", b"LT", b"CH"}
INEXACT_TRIM = (
    "Redis does not replicate exactly which entries XADD and XTRIM delete with ACKED, or with MINID ~ and DELREF: "
    "fastkv may keep entries that Redis has trimmed, or trim more of those that all groups have acknowledged"
)
FIXED_WORDS = {
    **dict.fromkeys((b"DEL", b"UNLINK", b"MSET"), 1),
    **dict.fromkeys(b"LPUSH LPUSHX RPUSH RPUSHX SADD SREM HSET HMSET HDEL ZADD ZREM XDEL PFADD".split(), 2),
    b"XACK": 3,
}
"""The commands that can be split, and the number of words before their elements."""
PART_WORDS = 1998
"""Even, so that pairs stay together."""


class Change(NamedTuple):
    """The effect of one command, and the state of the stream after it."""

    writes: list[Write]
    offset: int
    selected_db: int
    in_transaction: bool
    flushes: bool = False
    flushed_db: int | None = None
    """None if `flushes` applies to all databases that the importer writes."""
    function: Sequence[bytes] = ()
    """The arguments of a FUNCTION command."""
    warning: str = ""

    @property
    def has_effect(self) -> bool:
        """Whether it changes anything in fastkv."""
        return bool(self.writes or self.flushes or self.function)


class Translator:
    """Translates the commands of one stream, in order."""

    def __init__(self, choice: DatabaseChoice, selected_db: int) -> None:
        self._choice = choice
        self.selected_db = selected_db
        self._in_transaction = False

    def translate(self, command: list[bytes], offset: int) -> Change:
        """Return the effect of a command that ends at an offset. Raises Unsupported."""
        try:
            return self._translate(command, offset)
        except INVALID_DATA as error:
            raise Unsupported("its arguments are invalid") from error

    def _translate(self, command: list[bytes], offset: int) -> Change:
        name = command[0] = command[0].upper()
        db = self._target_of(self.selected_db)
        writes: list[Write] = []
        warning = ""
        if name == b"SELECT":
            self.selected_db = int(command[1])
        elif name in (b"MULTI", b"EXEC"):
            self._in_transaction = name == b"MULTI"
        elif name == b"FLUSHALL" or (name == b"FLUSHDB" and db is not None):
            return Change([], offset, self.selected_db, self._in_transaction, True, db if name == b"FLUSHDB" else None)
        elif name == b"SWAPDB":
            if any(self._target_of(int(number)) is not None for number in command[1:]):
                raise Unsupported("fastkv cannot swap databases")
        elif name in (b"MOVE", b"COPY"):
            writes = self._move_or_copy(command, db)
        elif name == b"FUNCTION":
            return Change([], offset, self.selected_db, self._in_transaction, function=command[1:])
        elif name in (b"EVAL", b"EVALSHA") and db is not None:
            raise Unsupported("Redis replicates scripts verbatim; set lua-replicate-commands to yes")
        elif db is not None and name.startswith(b"JSON."):
            writes = [(db, mark) for mark in mark_changed(command)]
        elif db is not None and name in (b"RENAME", b"RENAMENX"):
            writes = [(db, (MARK_IF_STALE, command[1], b"%d" % db, command[2])), (db, (b"RENAME", *command[1:]))]
        elif db is not None and name not in IGNORED:
            commands = REWRITES[name](command) if name in REWRITES else [command]
            for rewritten in commands:
                writes += [(db, rewritten)] if len(rewritten) <= MAX_WORDS else [(db, c) for c in _split(rewritten)]
            if name in (b"XADD", b"XTRIM") and _is_inexact(command):
                warning = INEXACT_TRIM
        return Change(writes, offset, self.selected_db, self._in_transaction, warning=warning)

    def _target_of(self, db: int) -> int | None:
        """Return where the keys of a database of Redis go, or None if it is not followed."""
        if self._choice.source is None:
            return db
        return self._choice.only if db == self._choice.source else None

    def _move_or_copy(self, command: list[bytes], db: int | None) -> list[Write]:
        is_move, destination = command[0] == b"MOVE", self.selected_db
        for at in range(2, len(command)):
            if is_move or (at > 3 and command[at - 1].upper() == b"DB"):
                destination = int(command[at])
        other = self._target_of(destination)
        if other is None:
            return [(db, (b"DEL", command[1]))] if is_move and db is not None else []
        if db is None:
            raise Unsupported("the key comes from a database that is not followed")
        mark = db, (MARK_IF_STALE, command[1], b"%d" % other, command[1 if is_move else 2])
        if is_move:     # a stale document may be in the way
            return [mark, (other, (b"DEL", command[1])), (db, command)]
        return [mark, (db, (*command[:3], b"DB", b"%d" % other, b"REPLACE"))]


def key_with_deadline(write: Write) -> tuple[int, bytes] | None:
    """Return the database and the key to which a translated write may give a held deadline."""
    db, command = write
    name = command[0]
    if name in (b"PEXPIREAT", b"HPEXPIREAT", EXPIRE_FIELDS_IF, b"RESTORE") or (name == b"SET" and len(command) == 5):
        return db, command[1]
    if name == b"RENAME":
        return db, command[2]
    if name == b"MOVE":
        return int(command[2]), command[1]
    return (int(command[4]), command[2]) if name == b"COPY" else None


def _deadline(option: bytes, number: bytes, hold: Callable[[int], bytes] = held) -> bytes:
    unit_ms, is_relative = TIME_OPTIONS[option]
    return hold(int(number) * unit_ms + (time.time_ns() // 1_000_000 if is_relative else 0))


def _expiry_options(options: Sequence[bytes]) -> Sequence[bytes]:
    """Return the last option of SET that concerns the expiry, with a held deadline."""
    words = (word.upper() for word in options)
    found: Sequence[bytes] = ()
    for option in words:
        if option in TIME_OPTIONS:
            found = b"PXAT", _deadline(option, next(words, b""))
        elif option == b"KEEPTTL":
            found = (option,)
        # Skip the value of IFEQ or a relative. If that is `get`, Redis may have removed it along with the option GET.
        elif option.startswith(b"IF") and next(words, None) == b"KEEPTTL":
            raise Unsupported(f"{option.decode()} KEEPTTL is ambiguous, because Redis omits a compared value of 'get'")
    return found


def _within(words: list[bytes], end: int) -> int:
    if not 0 <= end <= len(words):
        raise ValueError("a count exceeds the number of arguments")
    return end


def _set(command: list[bytes]) -> Commands:
    return [command if len(command) == 3 else (*command[:3], *_expiry_options(command[3:]))]


def _setex(command: list[bytes]) -> Commands:
    name, key, number, value = command
    return [(b"SET", key, value, b"PXAT", _deadline(b"EX" if name == b"SETEX" else b"PX", number))]


def _msetex(command: list[bytes]) -> Commands:
    end = _within(command, 2 + 2 * int(command[1]))
    options = _expiry_options(command[end:])
    return [(b"SET", *command[at : at + 2], *options) for at in range(2, end, 2)]


def _expire(command: list[bytes]) -> Commands:
    return [(b"PEXPIREAT", command[1], _deadline(EXPIRE_COMMANDS[command[0]], command[2]))]


def _restore(command: list[bytes]) -> Commands:
    _, key, number, payload, *options = command
    is_absolute = any(option.upper() == b"ABSTTL" for option in options)
    deadline = _deadline(b"PXAT" if is_absolute else b"PX", number) if int(number) else b"0"
    if payload[0] not in EXPIRING_HASHES:
        return [(b"RESTORE", key, deadline, payload, b"REPLACE", b"ABSTTL")]
    rows = list(DECODERS[payload[0]][1](Cursor(BytesIO(payload[1:]))))      # to hold the deadlines of its fields
    expire = [(b"PEXPIREAT", key, deadline)] if int(number) else []
    return [(b"DEL", key), *add_commands("hash", key, rows, FIELD_HOLD_MS), *expire]


def _on_fields(command: list[bytes]) -> Commands:
    """Rewrite HSETEX, HGETEX, HPERSIST or one of the HEXPIRE family, whose options may precede or follow FIELDS."""
    name, key, *rest = command
    width = 2 if name == b"HSETEX" else 1
    start = [word.upper() for word in rest].index(b"FIELDS") + 2
    stop = _within(rest, start + width * int(rest[start - 1]))
    options = [word.upper() for word in (*rest[: start - 2], *rest[stop:])]
    if name[1:] in EXPIRE_COMMANDS:
        options.insert(0, EXPIRE_COMMANDS[name[1:]])
    then: list[Sequence[bytes]] = [(b"HPERSIST", key)] if name == b"HPERSIST" or b"PERSIST" in options else []
    for option, number in pairwise(options):
        if option in TIME_OPTIONS:
            deadline = _deadline(option, number, held_field)
            then = [(b"HPEXPIREAT", key, deadline)]
            # These conditions are replicated, and may have failed for some of the fields.
            if conditions := [word for word in options if width == 1 and word in (b"NX", b"XX", b"GT", b"LT")]:
                then = [(EXPIRE_FIELDS_IF, key, deadline, b"%d" % FIELD_HOLD_MS, b",".join(conditions))]
    commands: list[Sequence[bytes]] = []
    for at in range(start, stop, PART_WORDS):
        cells = rest[at : min(at + PART_WORDS, stop)]
        count = b"%d" % (len(cells) // width)
        if width == 2:
            commands.append((name, key, *{b"KEEPTTL"}.intersection(options), b"FIELDS", count, *cells))
        commands += [(*head, b"FIELDS", count, *cells[::width]) for head in then]
    return commands


def _trim_options(command: list[bytes]) -> dict[bytes, list[slice]]:
    """Return where each option of XADD or XTRIM is, with its values."""
    found: dict[bytes, list[slice]] = {}
    at = 2
    while at < len(command):
        option = command[at].upper()
        if option in (b"MAXLEN", b"MINID", b"LIMIT"):
            width = 3 if command[at + 1] in (b"=", b"~") else 2
        elif option in (b"NOMKSTREAM", b"KEEPREF", b"DELREF", b"ACKED"):
            width = 1
        elif option.isalpha():      # such as IDMP, with which Redis also replicates the duplicates that it has dropped
            raise Unsupported(f"fastkv does not support the option {option.decode()}")
        else:
            break
        found.setdefault(option, []).append(slice(at, at + width))
        at += width
    return found


def _is_inexact(command: list[bytes]) -> bool:
    """Return whether the result of XADD or XTRIM in Redis may have depended on the boundaries of its nodes."""
    options = _trim_options(command)
    if b"DELREF" in options:        # Redis replaces ~ with =, and the ID with that of its first node
        return any(b"=" in command[words] for words in options.get(b"MINID", ()))
    return b"ACKED" in options and (b"MAXLEN" in options or b"MINID" in options)


def _without_limit(command: list[bytes]) -> Commands:
    """Drop LIMIT from XADD or XTRIM. Redis makes the threshold exact, after which only a replica accepts LIMIT."""
    for words in reversed(_trim_options(command).get(b"LIMIT", ())):
        del command[words]
    return [command]


def _delete_entries(command: list[bytes]) -> Commands:
    """Split XDELEX or XACKDEL, whose option may precede or follow IDS."""
    at = 2 if command[0] == b"XDELEX" else 3
    head, ids = command[:at], []
    while at < len(command):
        if command[at].upper() == b"IDS":
            ids = command[at + 2 : at + 2 + int(command[at + 1])]
            at += 2 + len(ids)
        else:
            head.append(command[at])
            at += 1
    parts = (ids[start : start + PART_WORDS] for start in range(0, len(ids), PART_WORDS))
    return [(*head, b"IDS", b"%d" % len(part), *part) for part in parts]


def _xclaim(command: list[bytes]) -> Commands:
    """Count a first delivery in the group's entries-read, which Redis 7.0 does not replicate, so its lag stays true."""
    if command[-2].upper() == b"LASTID" and command[-1] == command[5]:
        return [(DELIVER, *command[1:4], command[5]), command]
    return [command]


def _split(command: Sequence[bytes]) -> Commands:
    if command[0] not in FIXED_WORDS:
        raise Unsupported(f"it has over {MAX_WORDS:,} arguments")
    fixed = FIXED_WORDS[command[0]]
    while command[0] == b"ZADD" and command[fixed].upper() in ZADD_OPTIONS:
        fixed += 1
    return [(*command[:fixed], *command[at : at + PART_WORDS]) for at in range(fixed, len(command), PART_WORDS)]


REWRITES: dict[bytes, Callable[[list[bytes]], Commands]] = {
    b"SET": _set,
    b"SETEX": _setex,
    b"PSETEX": _setex,
    b"MSETEX": _msetex,
    b"SETNX": lambda command: [(b"SET", *command[1:])],
    b"MSETNX": lambda command: [(b"MSET", *command[1:])],
    **dict.fromkeys((b"DELEX", b"DELIFEQ"), lambda command: [(b"DEL", command[1])]),
    **dict.fromkeys(EXPIRE_COMMANDS, _expire),
    b"RESTORE": _restore,
    b"RESTORE-ASKING": _restore,
    b"HGETDEL": lambda command: [(b"HDEL", command[1], *command[4:])],
    **dict.fromkeys((b"HSETEX", b"HGETEX", b"HPERSIST", *(b"H" + name for name in EXPIRE_COMMANDS)), _on_fields),
    b"XADD": _without_limit,
    b"XTRIM": _without_limit,
    b"XDELEX": _delete_entries,
    b"XACKDEL": _delete_entries,
    b"XCLAIM": _xclaim,
}
"""The commands that fastkv must execute in another form."""
SPECIAL = set(b"FLUSHALL FLUSHDB SWAPDB MOVE COPY RENAME RENAMENX FUNCTION EVAL EVALSHA".split())
"""The writes for which `Translator` has a branch, because they need the number of a database, or concern none."""
VERBATIM = set(b"""
    APPEND DECR DECRBY GETSET INCR INCRBY MSET SETRANGE BITFIELD BITOP SETBIT PFADD PFMERGE
    DEL UNLINK PERSIST SORT HDEL HINCRBY HMSET HSET HSETNX
    LINSERT LMOVE LPOP LPUSH LPUSHX LREM LSET LTRIM RPOP RPOPLPUSH RPUSH RPUSHX
    SADD SDIFFSTORE SINTERSTORE SMOVE SREM SUNIONSTORE GEORADIUS GEORADIUSBYMEMBER GEOSEARCHSTORE
    ZADD ZDIFFSTORE ZINCRBY ZINTERSTORE ZPOPMAX ZPOPMIN ZRANGESTORE ZREM ZREMRANGEBYLEX ZREMRANGEBYRANK
    ZREMRANGEBYSCORE ZUNIONSTORE XACK XDEL XGROUP XSETID
""".split())  # fmt: skip
"""The writes that are safe to pass on: they set no deadline, never block, and depend on neither time nor chance."""
NEVER_REPLICATED = {
    **dict.fromkeys((b"BLPOP", b"BRPOP", b"BLMPOP", b"LMPOP"), "LPOP or RPOP of the list that it chose"),
    **dict.fromkeys((b"BZPOPMIN", b"BZPOPMAX", b"BZMPOP", b"ZMPOP"), "ZPOPMIN or ZPOPMAX of the set that it chose"),
    **dict.fromkeys((b"BLMOVE", b"BRPOPLPUSH"), "LMOVE or RPOPLPUSH, which do not block"),
    **dict.fromkeys((b"XREADGROUP", b"XAUTOCLAIM"), "XCLAIM and XGROUP, with the time of each delivery"),
    b"SPOP": "SREM of the members that it chose, or the deletion of the set",
    b"INCRBYFLOAT": "SET of the result, because rounding differs between machines",
    b"HINCRBYFLOAT": "HSET or HSETEX of the result, because rounding differs between machines",
    b"GETDEL": "the deletion of the key",
    b"GETEX": "PEXPIREAT, PERSIST or the deletion of the key",
    b"GEOADD": "ZADD with the geohashes",
    b"FCALL": "the writes of the function",
}
"""The writes that never appear in the stream, each with what Redis replicates instead."""
