"""The check of what watchers were told finds each way in which a watch can break its promise."""

import pytest

from fastkv.chaos.checks.watch_checker import WatchLog
from fastkv.chaos.operations import FOREVER, Operation

HISTORY = [
    Operation("c", "hot/a", "put", 1, 2, "one", outcome=True, revision=1),
    Operation("c", "hot/a", "put", 3, 4, "two", outcome=True, revision=2),
    Operation("c", "hot/b", "put", 3, 4, "two", outcome=True, revision=2),
    Operation("c", "once/c", "put", 5, 6, "elsewhere", outcome=True, revision=3),
    Operation("c", "hot/a", "cas", 7, 8, "refused", outcome=False, revision=2),
    Operation("c", "hot/a", "put", 9, 10, "failed", failed=True),
    Operation("c", "hot/a", "del", 11, 12, outcome=True, revision=4),
    Operation("c", "hot/b", "put", 13, FOREVER, "unknown"),
]
ONE, TWO_A, TWO_B, DELETED, UNKNOWN, EXPIRED = CHANGES = [
    (1, "hot/a", "one"), (2, "hot/a", "two"), (2, "hot/b", "two"), (4, "hot/a", None), (5, "hot/b", "unknown"),
    (6, "hot/b", None),
]  # fmt: skip


def watch_log(*spans):
    """Each stretch is the revision behind which it begins, and its changes."""
    found = WatchLog("hot/")
    for after, changes in spans:
        span = found.begin("w", after)
        for change in changes:
            found.record_event(span, *change)
    return found


def test_a_watch_may_begin_anew_further_on():
    assert watch_log((0, CHANGES), (0, [ONE]), (4, [UNKNOWN, EXPIRED])).violations(HISTORY) == []
    assert watch_log((0, [ONE]), (4, [UNKNOWN])).violations(HISTORY) == []


@pytest.mark.parametrize(
    ("spans", "violation"),
    [
        ([(0, [ONE, ONE])], "'hot/a' at revision 1 twice"),
        ([(1, [ONE])], "'hot/a' at revision 1 twice"),
        ([(0, [TWO_A, TWO_B, ONE])], "or out of order"),
        ([(0, [ONE, TWO_A, DELETED])], "no watcher received the put of 'hot/b' at revision 2"),
        ([(2, [UNKNOWN])], "no watcher received the del of 'hot/a' at revision 4"),
        ([(0, CHANGES), (4, [EXPIRED])], "w missed 1 of the changes from revision 5 to 6"),
        ([(0, [ONE]), (0, [(1, "hot/a", "other")])], "received both 'one' and 'other'"),
        ([(4, [(5, "hot/a", "failed")])], "no write matches"),
        ([(4, [(5, "hot/a", "refused")])], "no write matches"),
        ([(4, [(5, "hot/a", "two")])], "no write matches"),
        ([(4, [UNKNOWN, (6, "hot/b", "unknown")])], "at revision 6, but no write matches"),
    ],
)
def test_a_broken_promise_is_named(spans, violation):
    assert violation in watch_log(*spans).violations(HISTORY)[0]


def test_a_read_of_the_past_has_to_find_what_was_told():
    found = watch_log((0, CHANGES))
    found.record_read(*ONE)
    found.record_read(*DELETED)
    assert found.violations(HISTORY) == []
    found.record_read(1, "hot/a", "two")
    assert found.violations(HISTORY) == ["'hot/a' at revision 1 was read as 'two' but watched as 'one'"]
