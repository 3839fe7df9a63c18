"""Finds the keys among a command's arguments, for COMMAND GETKEYS."""

from __future__ import annotations

from collections.abc import Sequence

from fastkv.api.redis.arguments import parse_int64, stream_option
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.replies import CommandError

INVALID_ARGUMENTS = "ERR Invalid arguments specified for command"
STORING = ("zdiffstore", "zinterstore", "zunionstore")
NUMKEYS_AT = {
    **dict.fromkeys(("lmpop", "sintercard", "zdiff", "zinter", "zintercard", "zmpop", "zunion"), 1),
    **dict.fromkeys(("blmpop", "bzmpop", "eval", "eval_ro", "evalsha", "evalsha_ro", *STORING), 2),
}
"""The position of the argument that counts the keys after it."""
MOVABLE = frozenset({*NUMKEYS_AT, "sort", "sort_ro", "xread", "xreadgroup"})
"""The commands whose keys are not all at fixed positions."""


def keys_of(command: Command, arguments: Sequence[bytes]) -> Sequence[bytes]:
    """Return the keys among `arguments`, which start with the command name. Raise CommandError if there are none."""
    if command.name in NUMKEYS_AT:
        return _counted_keys(command.name, arguments)
    if command.name in ("xread", "xreadgroup"):
        at = stream_option(arguments, b"streams")
        if at is None or len(arguments) - at < 3:
            raise CommandError(INVALID_ARGUMENTS)
        return arguments[at + 1 : (len(arguments) + at + 1) // 2]
    if command.name == "sort":
        return [arguments[1], *_sort_destination(arguments)]
    first, last, step = command.keys
    keys = arguments[first : (last + len(arguments) if last < 0 else last) + 1 : step] if first else ()
    if not keys:
        raise CommandError("ERR The command has no key arguments")
    return keys


def _counted_keys(name: str, arguments: Sequence[bytes]) -> Sequence[bytes]:
    at = NUMKEYS_AT[name]
    count = parse_int64(arguments[at], INVALID_ARGUMENTS)
    if not 0 < count < len(arguments) - at:
        if name.startswith("eval"):
            return []
        raise CommandError(INVALID_ARGUMENTS)
    return [*(arguments[1:2] if name in STORING else ()), *arguments[at + 1 : at + 1 + count]]


def _sort_destination(arguments: Sequence[bytes]) -> Sequence[bytes]:
    at = 2
    found: Sequence[bytes] = ()
    while at < len(arguments):
        option = arguments[at].lower()
        if option == b"store":
            found = arguments[at + 1 : at + 2]
        at += {b"limit": 3, b"by": 2, b"get": 2, b"store": 2}.get(option, 1)
    return found
