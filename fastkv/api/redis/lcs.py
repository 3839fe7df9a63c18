"""The LCS command: the longest common subsequence of two strings, by dynamic programming."""

from __future__ import annotations

from collections.abc import Sequence

from fastkv.api.redis.command_table import TWO_KEYS, Command
from fastkv.api.redis.counters import parse_int64
from fastkv.api.redis.replies import SYNTAX_ERROR, CommandError, Reply
from fastkv.api.redis.txn_buffer import StorageLimitError, TxnBuffer, Value

MAX_CELLS = 250_000
"""The limit on the table size (one cell per pair of bytes), because filling it blocks the event loop."""

Match = tuple[int, int, int]
"""A common run: its start in the first string, its start in the second, and its length."""


def lcs(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """LCS key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]."""
    names, rest = arguments[:2], iter(arguments[2:])
    options, min_length = set(), 0
    for option in rest:
        options.add(name := option.lower())
        length = next(rest, None) if name == b"minmatchlen" else b"0"
        if name not in (b"len", b"idx", b"minmatchlen", b"withmatchlen") or length is None:
            raise CommandError(SYNTAX_ERROR)
        min_length = parse_int64(length) if name == b"minmatchlen" else min_length
    if {b"len", b"idx"} <= options:
        raise CommandError("ERR If you want both the length and indexes, please just use IDX.")
    first, second = ((value or Value(b"")).data for value in keys.get_many(names))
    if len(first) * len(second) > MAX_CELLS:
        raise StorageLimitError("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")
    matches = _matches(first, second) if second else []     # the table would have a row for each byte of `first`
    total_length = sum(length for _, _, length in matches)
    if b"len" in options:
        return total_length
    if b"idx" not in options:
        return b"".join(first[at : at + length] for at, _, length in reversed(matches))
    with_length = b"withmatchlen" in options
    shown = [_format_match(match, with_length=with_length) for match in matches if match[2] >= min_length]
    return {b"matches": shown, b"len": total_length}


def _format_match(match: Match, *, with_length: bool) -> Sequence[Reply]:
    first, second, length = match
    ranges = [[first, first + length - 1], [second, second + length - 1]]
    return [*ranges, length] if with_length else ranges


def _matches(first: bytes, second: bytes) -> list[Match]:
    """Return the common runs from last to first, breaking ties as Redis does."""
    longest = [[0] * (len(second) + 1)]     # [i][j] is the LCS length of first[:i] and second[:j]
    for byte in first:
        above, row = longest[-1], [0]
        for j, other in enumerate(second):
            row.append(above[j] + 1 if byte == other else max(above[j + 1], row[j]))
        longest.append(row)
    found: list[Match] = []
    i, j = len(first), len(second)
    while i and j:
        if first[i - 1] == second[j - 1]:
            i, j = i - 1, j - 1
            if found and found[-1][:2] == (i + 1, j + 1):
                found[-1] = i, j, found[-1][2] + 1
            else:
                found.append((i, j, 1))
        elif longest[i - 1][j] > longest[i][j - 1]:
            i -= 1
        else:
            j -= 1
    return found


COMMANDS = (Command("lcs", -3, lcs, keys=TWO_KEYS, reads=True),)
