"""Imports the users of a Redis from the lines of ACL LIST or of an ACL file, with ACL SETUSER.

A rule that fastkv refuses is left out only if the user then has no more permissions than in Redis.
"""

import re
from codecs import BOM_UTF8
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from fastkv.import_export.records import BadImportError
from fastkv.wire.resp import ReplyError

WORD = re.compile(rb"\(.*?\)(?=\s|$)|\S+")
"""A selector, or any other rule."""
REFUSAL = re.compile(r"ERR Error in ACL SETUSER modifier '(.*?)': (.*?)(?:; nothing was changed)?", re.DOTALL)
SHOWN_BYTES = 128
"""A refusal quotes this much of a rule."""
UNKNOWN_COMMAND = "Unknown command or category name in ACL"
HARMLESS = (b"~", b"%", b"&", b"+", b"(", b"skip-sanitize-payload")
"""The starts of the rules that only allow something."""


class RedisUser(NamedTuple):
    """A user of Redis."""

    name: bytes
    rules: list[bytes]

    @property
    def label(self) -> str:
        """The name, quoted for a message."""
        return repr(self.name.decode(errors="backslashreplace"))

    @property
    def is_unconfigured(self) -> bool:
        """Whether it is the user `default` that every Redis has, without a password or disabled."""
        return self.name == b"default" and not {b"nopass", b"off"}.isdisjoint(self.rules)


@dataclass
class UserImport:
    """The result of an import."""

    imported: list[str] = field(default_factory=list)
    left_behind: list[str] = field(default_factory=list)
    """One sentence for each user or rule."""


def parse_users(lines: Iterable[bytes], source: str) -> list[RedisUser]:
    """Parse lines of the form `user NAME RULE …`. Raise BadImportError, without the line and its passwords."""
    users: dict[bytes, RedisUser] = {}
    for number, line in enumerate(lines, 1):
        words = WORD.findall(line.removeprefix(BOM_UTF8))
        if not words or words[0].startswith(b"#"):
            continue
        if len(words) < 2 or words[0] != b"user":
            raise BadImportError(f"{source}, line {number}: expected `user NAME RULE ...`, as in an ACL file")
        if words[1] in users:
            raise BadImportError(f"{source}, line {number}: user {users[words[1]].label} appears twice; keep one line")
        users[words[1]] = RedisUser(words[1], words[2:])
    if not users:
        raise BadImportError(f"{source} has no users")
    return list(users.values())


def import_user(user: RedisUser, set_user: Callable[..., object], result: UserImport) -> None:
    """Create or replace a user. `set_user` gets the arguments of ACL SETUSER, and raises ReplyError."""
    rules, left_out = list(user.rules), []
    while True:
        try:
            set_user(user.name, b"reset", *rules)
        except ReplyError as error:
            found = REFUSAL.fullmatch(str(error))
            shown, reason = found.groups() if found else ("", str(error).removeprefix("ERR "))
            rule = next((each for each in rules if each[:SHOWN_BYTES].decode(errors="replace") == shown), b"")
            if not rule or not (rule.startswith(HARMLESS) or reason == UNKNOWN_COMMAND):
                cause = f"its rule {shown!r}: {reason}" if shown else reason
                result.left_behind.append(f"user {user.label} is not imported: {cause}")
                return
            rules = [each for each in rules if each != rule]
            left_out.append(f"user {user.label} is imported without the rule {shown!r}: {reason}")
        else:
            result.imported.append(user.name.decode())
            result.left_behind += left_out
            return
