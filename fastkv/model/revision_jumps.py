"""The revision at which a cluster continues after a restore or a promotion (docs/adr/0158 and 0172).

Either skips to the next multiple of its step, past the writes that it has lost. The same state may be continued more
than once, so the new leader also adds the time, as a *revision clock*. The membership keeps that reading, so that the
next jump adds only the time since.
"""

from typing import Final

from fastkv.model.sites import CLOCK_START_MS, MAX_SITES, REVISION_BLOCK, next_timeline, untimed_first_revision

REVISIONS_PER_MS: Final = 100
"""At this rate, revisions stay below 10^14 after 50 restores until 2041. Lua's JSON keeps only 14 digits."""
PROMOTION_STEP: Final = REVISION_BLOCK // 5
"""A restore skips a whole block, and so also passes the next three promotions of its source."""


def read_revision_clock(wall_ms: int) -> int:
    """Return the revision clock at a Unix time."""
    return max(0, wall_ms - CLOCK_START_MS) * REVISIONS_PER_MS


def revision_clock_of(timeline: int) -> int:
    """Return the revision clock at the start of a timed timeline. No two timelines have the same one."""
    return timeline * (1000 * REVISIONS_PER_MS // MAX_SITES)


def promoted_revision(revision: int, old_clock: int, clock: int, *, steps: int = 1) -> int:
    """Return the revision with which a timed timeline starts, after `revision`."""
    return _advance(revision - old_clock, PROMOTION_STEP, steps) + clock


def restored_revision(revision: int, revision_clock: int, term: int, untimed_sites: int) -> int:
    """Return the revision of a restored store, from the state of its source.

    `untimed_sites` is the source's number of sites if its timelines are not timed, and otherwise 0.
    """
    start = _advance(revision - revision_clock, REVISION_BLOCK, 1)
    if untimed_sites > 1:       # any site may have been promoted since
        start = max(start, untimed_first_revision(next_timeline(term, untimed_sites - 1), 0) + REVISION_BLOCK)
    return start + revision_clock


def _advance(revision: int, step: int, steps: int) -> int:
    """Round first, so that older and newer copies of a cluster give the same result, and only the time orders them."""
    return ((revision + step // 2) // step + steps) * step
