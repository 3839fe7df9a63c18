"""The numbers of timelines, and the order of promotions."""

import pytest

from fastkv.model.sites import (
    MAX_SITES,
    REVISION_BLOCK,
    TERMS_PER_TIMELINE,
    Promotion,
    are_unordered,
    first_term,
    next_timeline,
    timeline_of,
    untimed_first_revision,
)

NOW_MS = 1_800_000_000_000
YEAR_MS = 365 * 86_400_000


def at(site, second, overrides=0):
    """Return a site's promotion at a second before or after NOW_MS; with None, one that is not timed."""
    wall_ms = None if second is None else NOW_MS + 1000 * second
    return Promotion(site, next_timeline(3, "abc".index(site), wall_ms), 10, overrides)


def test_sites_share_no_timeline_and_untimed_promotions_no_revision():
    timelines = {next_timeline(term, site) for term in (7, 9 * TERMS_PER_TIMELINE + 7) for site in range(MAX_SITES)}
    assert len(timelines) == 2 * MAX_SITES
    assert min(timelines) > timeline_of(7)
    assert len({untimed_first_revision(timeline, 1000) // REVISION_BLOCK for timeline in timelines}) == len(timelines)
    assert untimed_first_revision(8, 100 * REVISION_BLOCK - 1) >= 101 * REVISION_BLOCK


def test_terms_increase_with_each_promotion_whatever_the_clock_says():
    term = 7
    for wall_ms in None, None, 0, NOW_MS, NOW_MS, NOW_MS - YEAR_MS, None, NOW_MS + 34 * YEAR_MS:
        timeline = next_timeline(term, 3, wall_ms)
        assert term < first_term(timeline) < 2**53
        term = first_term(timeline) + 999_999
        assert timeline_of(term) == timeline


def test_an_untimed_promotion_has_the_fields_that_release_0_6_reads():
    assert at("b", None).to_json() == ["b", 9, 10]


@pytest.mark.parametrize(
    ("one", "other", "skew_ms", "expected"),
    [
        ([], [at("b", 0)], 0, False),
        ([at("b", -2)], [at("a", 0)], 500, False),
        ([at("b", -1)], [at("a", 0)], 0, True),
        ([at("b", -9)], [at("a", 0)], 9000, True),
        ([at("b", 60)], [at("a", 0)], 0, True),
        ([at("b", 60)], [at("a", 0), at("a", 61, overrides=at("b", 60).timeline)], 60_000, False),
        ([at("b", 0)], [at("b", 0), at("c", 0)], 0, False),
        ([at("b", -1)], [at("b", 0)], 0, False),
        ([at("b", None)], [at("c", None)], 0, True),
        ([at("b", None)], [at("c", 0)], 0, True),
    ],
)
def test_the_order_is_unknown_unless_one_side_knew_or_the_clocks_are_clear(one, other, skew_ms, expected):
    for pair in (one, other), (other, one):
        assert are_unordered(*map(tuple, pair), now_ms=NOW_MS, skew_ms=skew_ms) == expected
