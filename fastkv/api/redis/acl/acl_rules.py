"""Describes a user's roles in the notation of Redis' ACL rules, with Valkey's `db=` and `alldbs` for the database."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from fastkv._core.key_set import EVERY_DB
from fastkv._core.log.command import prefix_end
from fastkv.kv.auth import ALL_KEYS, CHANNELS, Range, Role

EVERY_KEY: Range = (b"", b"", EVERY_DB)
KEY_PREFIXES = {"RW": "~", "R": "%R~", "W": "%W~"}


class Selector(NamedTuple):
    """A user's permissions in one database, or in all. Each field has rules separated by spaces, in Latin-1."""

    keys: str
    channels: str
    databases: str


def escape_name(name: str) -> str:
    """Return the name of a user or a role as one word, for a line whose fields are separated by spaces."""
    return name.replace(" ", r"\x20")


def as_in_redis(ranges: Iterable[Range]) -> list[Range]:
    """Return the ranges with ALL_KEYS in the form of the rule `~*`."""
    return [EVERY_KEY if each == ALL_KEYS else each for each in ranges]


def _escape(key: bytes) -> str:
    text = (chr(byte) if byte > 0x20 and byte != 0x7F else f"\\x{byte:02x}" for byte in key)
    return "".join(f"\\{each}" if each in ("*", "?", "[", "]", "\\") else each for each in text)


def _pattern(start: bytes, end: bytes) -> str:
    """Return the glob for a key or a prefix. Other ranges, which only etcd clients create, have none."""
    if end == start + b"\0":
        return _escape(start)
    return f"{_escape(start)}*" if end == prefix_end(start) else f"[{_escape(start)},{_escape(end)})"


def selectors_of(role: Role) -> list[Selector]:
    """Return at least one selector. Channels are listed if the user may both publish and subscribe."""
    by_db: dict[int, dict[str, str]] = {}
    for letter, ranges in ("R", role.reads), ("W", role.writes):
        for granted in dict.fromkeys(as_in_redis(ranges)):
            access = by_db.setdefault(granted[2] if len(granted) == 3 else 0, {})
            pattern = _pattern(granted[0], granted[1])
            access[pattern] = access.get(pattern, "") + letter
    selectors = []
    for db, access in sorted(by_db.items()):
        keys = " ".join(KEY_PREFIXES[letters] + pattern for pattern, letters in access.items())
        if db == EVERY_DB:
            selectors.append(Selector(keys, _channel_rules(by_db.get(CHANNELS, {})), "alldbs"))
        elif db != CHANNELS:
            selectors.append(Selector(keys, "", f"db={db}"))
        elif EVERY_DB not in by_db:
            selectors.append(Selector("", _channel_rules(access), "alldbs"))
    return selectors or [Selector("", "", "alldbs")]


def _channel_rules(access: Mapping[str, str]) -> str:
    return " ".join(f"&{pattern}" for pattern, letters in access.items() if letters == "RW")
