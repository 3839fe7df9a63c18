"""Describes a user's roles in the notation of Redis' ACL rules, with Valkey's `db=` and `alldbs` for the database."""

from __future__ import annotations

from typing import NamedTuple

from fastkv._core.log.command import prefix_end
from fastkv.kv.auth import ALL_KEYS, CHANNELS, Range, Role

EVERY_DB = -1
KEY_PREFIXES = {"RW": "~", "R": "%R~", "W": "%W~"}


class Selector(NamedTuple):
    """A user's permissions in one database, or in all. Each field has rules separated by spaces."""

    keys: str
    channels: str
    databases: str


def escape_name(name: str) -> str:
    """Return the name of a user or a role as one word, for a line whose fields are separated by spaces."""
    return name.replace(" ", r"\x20")


def _db_of(granted: Range) -> int:
    return granted[2] if len(granted) == 3 else EVERY_DB if granted == ALL_KEYS else 0


def _escape(key: bytes) -> str:
    text = (chr(byte) if 0x20 < byte < 0x7F else f"\\x{byte:02x}" for byte in key)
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
        for granted in dict.fromkeys(ranges):
            access, pattern = by_db.setdefault(_db_of(granted), {}), _pattern(granted[0], granted[1])
            access[pattern] = access.get(pattern, "") + letter
    selectors = []
    for db, access in sorted(by_db.items()):
        keys = (KEY_PREFIXES[letters] + pattern for pattern, letters in access.items())
        channels = " ".join(f"&{pattern}" for pattern, letters in access.items() if letters == "RW")
        databases = "alldbs" if db in (EVERY_DB, CHANNELS) else f"db={db}"
        if db == CHANNELS:
            selectors.append(Selector("", channels, databases))
        else:
            selectors.append(Selector(" ".join(keys), channels if db <= 0 else "", databases))
    return selectors or [Selector("", "", "alldbs")]
