"""Matches Redis glob patterns outside the engine, with a bound on the steps for which that can block the node."""

from collections.abc import Iterable

from fastkv._core.limits import Limit, refusal
from fastkv._core.redis.helpers.glob import match_within
from fastkv.api.redis.replies import CommandError
from fastkv.config.settings import DEFAULT_PATTERN_STEPS
from fastkv.service.requests.slices import pause

MIN_STEPS = 4096
"""A pattern gets at least this many for a message, however many patterns there are."""

_max_steps = DEFAULT_PATTERN_STEPS


def set_max_steps(steps: int) -> None:
    """Set this process's steps for one name, or for all patterns and one message."""
    global _max_steps
    _max_steps = steps


def matches(pattern: bytes, name: bytes) -> bool:
    """Return whether a name matches. Raise CommandError if that takes too many steps."""
    if (outcome := match_within(pattern, name, _max_steps)) is None:
        raise CommandError(f"ERR {refusal(Limit.MATCH_STEPS, _max_steps + 1, _max_steps).decode()}")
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
    return max(_max_steps // max(patterns, 1), MIN_STEPS)
