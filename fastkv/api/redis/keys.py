"""The commands about keys, whatever they hold."""

from __future__ import annotations

from collections.abc import Sequence

from fastkv.api.redis.command_table import ALL, BOTH, ONE, Command
from fastkv.api.redis.counters import whole
from fastkv.api.redis.replies import OK, SYNTAX, Answer, Refused, Status
from fastkv.api.redis.txn_buffer import Keyspace


def delete(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """DEL key …: how many there were."""
    keys.get_many(arguments)
    return sum(keys.delete(key) for key in arguments)


def exists(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """EXISTS key …: how many there are, each counted as often as it is named."""
    return sum(value is not None for value in keys.get_many(arguments))


def type_of(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """TYPE key."""
    return Status("none" if keys.get(arguments[0]) is None else "string")


def _rename(keys: Keyspace, source: bytes, target: bytes, *, only_new: bool = False) -> bool:
    value, there = keys.get_many([source, target])
    if value is None:
        raise Refused("ERR no such key")
    if there is not None and only_new:
        return False
    if source != target:
        keys.put_all({target: value})
        keys.delete(source)
    return True


def rename(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """RENAME key newkey: a key takes its deadline with it."""
    _rename(keys, *arguments)
    return OK


def renamenx(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """RENAMENX key newkey: 1, or 0 and nothing done if that is there."""
    return int(_rename(keys, *arguments, only_new=True))


def copy(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """COPY source destination [DB 0] [REPLACE]: 1, or 0 and nothing done."""
    source, target, *options = arguments
    replace = False
    rest = iter(options)
    for option in rest:
        database = next(rest, None) if option.lower() == b"db" else None
        if option.lower() == b"replace":
            replace = True
        elif database is None:
            raise Refused(SYNTAX)
        elif whole(database):
            raise Refused("ERR DB index is out of range")
    if source == target:
        raise Refused("ERR source and destination objects are the same")
    value, there = keys.get_many([source, target])
    if value is None or (there is not None and not replace):
        return 0
    keys.put_all({target: value})
    return 1


COMMANDS = (
    Command("del", -2, delete, keys=ALL, reads=True, writes=True),
    Command("unlink", -2, delete, keys=ALL, reads=True, writes=True),
    Command("exists", -2, exists, keys=ALL, reads=True),
    Command("touch", -2, exists, keys=ALL, reads=True),
    Command("rename", 3, rename, keys=BOTH, reads=True, writes=True),
    Command("renamenx", 3, renamenx, keys=BOTH, reads=True, writes=True),
    Command("copy", -3, copy, keys=BOTH, reads=True, writes=True),
    Command("type", 2, type_of, keys=ONE, reads=True),
)
