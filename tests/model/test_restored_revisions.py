"""The arithmetic of the revisions after a restore."""

from datetime import UTC, datetime

from fastkv.model.restored_revisions import read_revision_clock, restored_revision
from fastkv.model.sites import first_revision, next_epoch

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


def test_a_restore_passes_a_later_promotion_and_is_passed_by_its_own() -> None:
    promotions = [first_revision(next_epoch(3, site), 1000) for site in range(3)]
    revision = continue_at(1000, 0, 0, sites=3)
    assert revision >= max(promotions) + 10**12
    assert first_revision(next_epoch(3, 0), revision) > revision + 10**12
