"""Sites and timelines (docs/architecture/sites.md).

The voters of a cluster are all in one *site*. Each forced promotion of a site starts a *timeline*, in which the log
continues from that site's copy. A term contains its timeline, so whatever records or sends a term also names the
timeline.

A timeline's number consists of a generation and the site's number. In a *timed* timeline, the generation is the second
of the promotion, so that the last promotion has the highest terms (docs/adr/0171). Below protocol version 12, it only
counts the promotions that the site knows of.
"""

from typing import Final, NamedTuple

DEFAULT_SITE: Final = "default"
PASSIVE: Final = "standby"
"""The state of a site that is not active, as the status reports it. Elsewhere, a standby is the target of a split."""
MAX_SITES: Final = 8
CLOCK_START_MS: Final = 1_767_225_600_000
"""The start of 2026 in Unix time."""
TIMED_PROMOTIONS_MIN_VERSION: Final = 12
TERMS_PER_TIMELINE: Final = 1_000_000_000
TERMS_PER_TIMED_TIMELINE: Final = 1_000_000
"""Terms stay below 2^53, the integers that JavaScript and Prometheus represent exactly, until 2061."""
FIRST_TIMED_TIMELINE: Final = 10_000_000
FIRST_TIMED_TERM: Final = FIRST_TIMED_TIMELINE * TERMS_PER_TIMED_TIMELINE
REVISION_BLOCK: Final = 1_000_000_000_000


class Promotion(NamedTuple):
    """The start of a timeline."""

    site: str
    timeline: int
    revision: int
    """The old and the new log have the same changes at least up to this revision."""
    overrides: int = 0
    """If it is timed, the latest timeline of another log that the site knew of, and that the operator has rejected."""
    first_revision: int = 0
    """In a timed timeline, the revision to which its first entry skips; see `revision_jumps`."""

    @property
    def time_ms(self) -> int | None:
        """The Unix time of the promotion, rounded down to a second; None unless the timeline is timed."""
        return CLOCK_START_MS + self.timeline // MAX_SITES * 1000 if is_timed(self.timeline) else None

    @property
    def start(self) -> int:
        """The revision with which the timeline starts, timed or not."""
        return self.first_revision or untimed_first_revision(self.timeline, self.revision)

    def to_json(self) -> list[object]:
        """Return the fields. Protocol version 11 accepts exactly three."""
        shared: list[object] = [self.site, self.timeline, self.revision]
        return [*shared, self.overrides, self.first_revision] if is_timed(self.timeline) else shared


def is_timed(timeline: int) -> bool:
    """Return whether a timeline's number tells the time of its promotion."""
    return timeline >= FIRST_TIMED_TIMELINE


def timeline_of(term: int) -> int:
    """Return the timeline of a term. It is 0 before the first promotion."""
    return term // (TERMS_PER_TIMELINE if term < FIRST_TIMED_TERM else TERMS_PER_TIMED_TIMELINE)


def first_term(timeline: int) -> int:
    """Return the term with which a timeline starts."""
    return timeline * (TERMS_PER_TIMED_TIMELINE if is_timed(timeline) else TERMS_PER_TIMELINE)


def next_timeline(term: int, site_number: int, wall_ms: int | None = None) -> int:
    """Return a site's next timeline after a term; a timed one if the Unix time is given.

    Two sites never start the same one, even if neither knows of the other.
    """
    generation = timeline_of(term) // MAX_SITES + 1
    if wall_ms is not None:
        generation = max(generation, (wall_ms - CLOCK_START_MS) // 1000, FIRST_TIMED_TIMELINE // MAX_SITES)
    return generation * MAX_SITES + site_number


def untimed_first_revision(timeline: int, revision: int) -> int:
    """Return the revision with which a timeline that is not timed starts, after `revision`."""
    return max(revision // REVISION_BLOCK + 2, 2 * timeline) * REVISION_BLOCK


def are_unordered(one: tuple[Promotion, ...], other: tuple[Promotion, ...], *, now_ms: int, skew_ms: int) -> bool:
    """Return whether two logs end in different timelines, and it is unknown which of them the operator began last.

    `skew_ms` is the difference between the clocks of their sites, and `now_ms` the earlier of their times.
    """
    if not one or not other or one[-1].site == other[-1].site:      # two majorities of one site overlap
        return False
    earlier, later = (one, other) if one[-1].timeline <= other[-1].timeline else (other, one)
    if any(each == earlier[-1] or each.overrides >= earlier[-1].timeline for each in later):
        return False
    earlier_ms, later_ms = earlier[-1].time_ms, later[-1].time_ms
    if earlier_ms is None or later_ms is None:
        return True
    return later_ms - earlier_ms <= 1000 + skew_ms or later_ms > now_ms + 1000
