r"""Redis glob patterns over bytes: `*`, `?`, `[a-c]`, `[^a]`, and `\` to escape a character.

Each part between two stars is matched once, from the left, in an atomic group (`(?>…)`). This rules out exponential
backtracking, so that a client cannot block a node with a pattern.
"""

from __future__ import annotations

import re
from itertools import groupby

from fastkv.api.redis.limits import MAX_LITERAL_PREFIX_BYTES, MAX_PATTERN_BYTES
from fastkv.api.redis.replies import CommandError


def check_pattern(pattern: bytes, free_prefix_bytes: int = MAX_LITERAL_PREFIX_BYTES) -> None:
    """Raise CommandError if a pattern is too long to compile, not counting `free_prefix_bytes` of a literal prefix."""
    limit_bytes = MAX_PATTERN_BYTES + len(literal_prefix(pattern[:free_prefix_bytes]))
    if len(pattern) > limit_bytes:
        raise CommandError(f"ERR pattern too long: {len(pattern)} bytes, the maximum is {limit_bytes}")


def glob(pattern: bytes, *, ignore_case: bool = False) -> re.Pattern[bytes]:
    """Compile a glob pattern into a regular expression for use with `fullmatch`."""
    check_pattern(pattern, 0 if ignore_case else MAX_LITERAL_PREFIX_BYTES)      # keys are case-sensitive
    first, *others = _parts(pattern)
    last = others.pop() if others else None
    text = first + b"".join(b"(?>.*?%b)" % part for part in others if part)
    if last is not None:
        text += b".*" + last
    return re.compile(text, re.DOTALL | (re.IGNORECASE if ignore_case else 0))


def literal_prefix(pattern: bytes) -> bytes:
    """Return the literal prefix that every match of the pattern starts with."""
    found = re.match(rb"[^*?\[\\]*", pattern)
    assert found is not None, "the expression also matches an empty prefix"
    return found[0]


def _parts(pattern: bytes) -> list[bytes]:
    """Return the regular expressions for the parts between the stars."""
    parts, at = [b""], 0
    while at < len(pattern):
        byte, at = pattern[at : at + 1], at + 1
        if byte == b"*":
            parts.append(b"")
        elif byte == b"?":
            parts[-1] += b"."
        elif byte == b"[":
            one, at = _character_class(pattern, at)
            parts[-1] += one
        elif byte == b"\\" and at < len(pattern):
            parts[-1] += re.escape(pattern[at : at + 1])
            at += 1
        else:
            parts[-1] += re.escape(byte)
    return parts


def _character_class(pattern: bytes, at: int) -> tuple[bytes, int]:
    """Return the regular expression for a bracket, and the position after it. As in Redis, `]` may be missing."""
    negated = pattern[at : at + 1] == b"^"
    at += negated
    members: set[int] = set()
    while at < len(pattern) and pattern[at] != ord("]"):
        if pattern[at] == ord("\\") and at + 1 < len(pattern):
            members.add(pattern[at + 1])
            at += 2
        elif pattern[at + 1 : at + 2] == b"-" and at + 2 < len(pattern):
            low, high = sorted((pattern[at], pattern[at + 2]))
            members.update(range(low, high + 1))
            at += 3
        else:
            members.add(pattern[at])
            at += 1
    if negated:
        members = set(range(256)) - members
    runs = [[byte for _, byte in run] for _, run in groupby(enumerate(sorted(members)), lambda pair: pair[1] - pair[0])]
    return b"[%b]" % b"".join(b"\\x%02x-\\x%02x" % (run[0], run[-1]) for run in runs) if members else b"(?!)", at + 1
