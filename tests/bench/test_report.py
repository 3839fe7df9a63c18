"""The published figures are those of the recorded run."""

import json

from bench.report.tables import BLOCK, PAGES, RESULTS, TABLES, figure, fill_in, with_range


def test_each_table_stands_once_and_shows_the_recorded_results():
    text = "".join(page.read_text() for page in PAGES)
    assert sorted(name for _, name in BLOCK.findall(text)) == sorted(TABLES)
    assert fill_in(text, json.loads(RESULTS.read_text())) == text, "run python -m bench.report --tables-only"


def test_a_figure_has_two_significant_digits():
    assert list(map(figure, [0, 0.0449, 0.7, 1.04, 9.96, 149_600])) == ["0", "0.045", "0.70", "1.0", "10", "150,000"]


def test_a_spread_is_the_median_with_the_lowest_and_highest_round():
    assert with_range([4.46, 2.65, 4.93, 4.0, 4.6]) == "4.5 (2.6–4.9)"
