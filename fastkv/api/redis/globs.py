"""Matches Redis glob patterns outside the engine, with a bound on the steps for which that can block the node."""

from __future__ import annotations

from collections.abc import Iterable

from fastkv._core.limits import Limit, refusal
from fastkv._core.redis.glob import match_within
from fastkv.api.redis.replies import CommandError
from fastkv.service.slices import pause

MAX_STEPS = 32 << 20
"""For one name, or for all patterns and one message: about a tenth of a second. The longest key needs 4 Mi steps."""
MIN_STEPS = 4096
"""A pattern gets at least this many for a message, however many patterns there are."""


def matches(pattern: bytes, name: bytes) -> bool:
    """Return whether a name matches. Raise CommandError if that takes too many steps."""
    if (outcome := match_within(pattern, name, MAX_STEPS)) is None:
        raise CommandError(f"ERR {refusal(Limit.MATCH_STEPS, MAX_STEPS + 1, MAX_STEPS).decode()}")
    return outcome


async def matching(pattern: bytes, names: Iterable[bytes]) -> list[bytes]:
    """Return the names that match, and let other clients run meanwhile."""
    found = []
    for name in names:
        if matches(pattern, name):
            found.append(name)
        await pause()
    return found


def steps_for_each(patterns: int) -> int:
    """Return the steps that each of this many patterns may take for one message."""
    return max(MAX_STEPS // max(patterns, 1), MIN_STEPS)
