"""Generic key commands: DEL, EXISTS, TYPE, RENAME and COPY."""

from __future__ import annotations

from collections.abc import Sequence

from fastkv.api.redis.command_table import ALL_KEYS, ONE_KEY, TWO_KEYS, Command
from fastkv.api.redis.databases import SAME_OBJECT, parse_db
from fastkv.api.redis.replies import OK, SYNTAX_ERROR, CommandError, Reply, SimpleString
from fastkv.api.redis.txn_buffer import DbKey, TxnBuffer


def delete(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """DEL key …: delete keys and return how many existed."""
    keys.get_many(arguments)
    return sum(keys.delete(key) for key in arguments)


def exists(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """EXISTS key …: count the keys that exist. A repeated key counts each time."""
    return sum(value is not None for value in keys.get_many(arguments))


def type_of(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """TYPE key."""
    return SimpleString("none" if keys.get(arguments[0]) is None else "string")


def _rename(keys: TxnBuffer, source: bytes, target: bytes, *, only_new: bool = False) -> bool:
    value, existing = keys.get_many([source, target])
    if value is None:
        raise CommandError("ERR no such key")
    if existing is not None and only_new:
        return False
    if source != target:
        keys.put_all({target: value})
        keys.delete(source)
    return True


def rename(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """RENAME key newkey: rename a key, keeping its expiry."""
    _rename(keys, *arguments)
    return OK


def renamenx(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """RENAMENX key newkey: rename a key and return 1, or return 0 if newkey exists."""
    return int(_rename(keys, *arguments, only_new=True))


def copy(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """COPY source destination [DB index] [REPLACE]: copy a key. Return 1 if it was copied, otherwise 0."""
    source, target, *options = arguments
    replace, db = _copy_options(options, keys.db, keys.databases)
    if source == target and db == keys.db:
        raise CommandError(SAME_OBJECT)
    value = keys.get(source)
    with keys.in_db(db):
        if value is None or (not replace and keys.get(target) is not None):
            return 0
        keys.put_all({target: value})
    return 1


def _copy_options(options: Sequence[bytes], db: int, databases: int) -> tuple[bool, int]:
    """Return whether to replace the destination, and its database, which defaults to `db`."""
    replace = False
    rest = iter(options)
    for option in rest:
        database = next(rest, None) if option.lower() == b"db" else None
        if option.lower() == b"replace":
            replace = True
        elif database is None:
            raise CommandError(SYNTAX_ERROR)
        else:
            db = parse_db(database, databases)
    return replace, db


def _locate_copy(arguments: Sequence[bytes], db: int, databases: int) -> list[DbKey]:
    _, target_db = _copy_options(arguments[2:], db, databases)
    return [(db, arguments[0]), (target_db, arguments[1])]


COMMANDS = (
    Command("del", -2, delete, keys=ALL_KEYS, reads=True, writes=True),
    Command("unlink", -2, delete, keys=ALL_KEYS, reads=True, writes=True),
    Command("exists", -2, exists, keys=ALL_KEYS, reads=True),
    Command("touch", -2, exists, keys=ALL_KEYS, reads=True),
    Command("rename", 3, rename, keys=TWO_KEYS, reads=True, writes=True),
    Command("renamenx", 3, renamenx, keys=TWO_KEYS, reads=True, writes=True),
    Command("copy", -3, copy, keys=TWO_KEYS, reads=True, writes=True, locate=_locate_copy),
    Command("type", 2, type_of, keys=ONE_KEY, reads=True),
)
