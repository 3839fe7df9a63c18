"""The revision at which a restored cluster continues (docs/adr/0158).

A restore skips to the next block, past the writes that the source lacks. The same source may be restored again, so the
new cluster's first leader also adds the time, as a *revision clock*. The membership keeps that reading, so that the
next restore adds only the time since.
"""

from typing import Final

from fastkv.model.sites import REVISION_BLOCK, first_revision, next_epoch

CLOCK_START_MS: Final = 1_767_225_600_000
"""The start of 2026 in Unix time."""
REVISIONS_PER_MS: Final = 100
"""At this rate, revisions stay below 10^14 after 50 restores until 2041. Lua's JSON keeps only 14 digits."""


def read_revision_clock(wall_ms: int) -> int:
    """Return the revision clock at a Unix time."""
    return max(0, wall_ms - CLOCK_START_MS) * REVISIONS_PER_MS


def restored_revision(revision: int, revision_clock: int, term: int, site_count: int) -> int:
    """Return the revision of a restored store, from the state of its source.

    It is rounded, so that older and newer backups of a cluster give the same result, and only the time orders them.
    """
    block = (revision - revision_clock + REVISION_BLOCK // 2) // REVISION_BLOCK + 1
    if site_count > 1:      # any site may have been promoted since
        block = max(block, first_revision(next_epoch(term, site_count - 1), 0) // REVISION_BLOCK + 1)
    return block * REVISION_BLOCK + revision_clock
