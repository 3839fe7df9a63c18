"""The arithmetic of the revisions after a restore or a promotion."""

from datetime import UTC, datetime

import pytest

from fastkv.model.revision_jumps import promoted_revision, read_revision_clock, restored_revision, revision_clock_of
from fastkv.model.sites import MAX_SITES, next_timeline, untimed_first_revision

DAY_S = 86_400


def clock_in(year: int, day: int = 1) -> int:
    return read_revision_clock(int(datetime(year, 1, day, tzinfo=UTC).timestamp() * 1000))


def continue_at(revision: int, old_clock: int, clock: int, sites: int = 1) -> int:
    return restored_revision(revision, old_clock, 3, sites) + clock - old_clock


def test_fifty_restores_skip_days_of_a_million_writes_a_second_and_keep_14_digits() -> None:
    revision = old_clock = 0
    for number in range(50):
        backup, clock = revision + 10**10, clock_in(2027 + number * 15 // 50)
        revision, old_clock = continue_at(backup, old_clock, clock), clock
        assert revision > backup + 11 * DAY_S * 10**6
    assert revision < 10**14


def test_a_later_restore_of_an_older_backup_continues_higher() -> None:
    old_clock = clock_in(2027)
    first = continue_at(10**12 + old_clock + 10**11, old_clock, clock_in(2028, 1))
    assert continue_at(10**12 + old_clock, old_clock, clock_in(2028, 2)) == first + DAY_S * 100_000


def test_a_restore_passes_a_later_untimed_promotion_and_is_passed_by_its_own() -> None:
    promotions = [untimed_first_revision(next_timeline(3, site), 1000) for site in range(3)]
    revision = continue_at(1000, 0, 0, sites=3)
    assert revision >= max(promotions) + 10**12
    assert untimed_first_revision(next_timeline(3, 0), revision) > revision + 10**12


@pytest.mark.parametrize("kinds", ["p", "pr", "ppr", "pppr", "prr"])
def test_fifty_promotions_and_restores_keep_14_digits(kinds: str) -> None:
    revision = old_clock = 0
    for number in range(50):
        last, clock = revision + 10**10, clock_in(2027 + number * 15 // 50)
        jump = promoted_revision if kinds[number % len(kinds)] == "p" else continue_at
        revision, old_clock = jump(last, old_clock, clock), clock
        assert revision > last + DAY_S * 10**6
    assert revision < 10**14


@pytest.mark.parametrize("earlier", range(5))
def test_a_restore_passes_the_next_three_promotions(earlier: int) -> None:
    revisions, clock = [clock_in(2027)], clock_in(2027)
    for _ in range(earlier + 3):
        revisions.append(promoted_revision(revisions[-1], clock, clock))
    assert continue_at(revisions[earlier], clock, clock + 1) > revisions[-1]


def test_the_later_of_two_promotions_of_one_state_continues_higher() -> None:
    now_ms, starts = 1_800_000_000_000, []
    for second, site in [(0, site) for site in range(MAX_SITES)] + [(1, 0)]:
        clock = revision_clock_of(next_timeline(3, site, now_ms + 1000 * second))
        starts.append(promoted_revision(10**9 - 1000 * len(starts), 0, clock))
    assert starts == sorted(set(starts))
    assert revision_clock_of(next_timeline(3, 0, now_ms)) == read_revision_clock(now_ms)
