"""Finding the entry for a time in an archive whose clock was wrong for a while."""

from pathlib import Path

import pytest

from fastkv.errors import RestoreRefused
from fastkv.storage.backup.archive import CLOCKS_FILE, TIMES_FILE
from fastkv.storage.backup.archive_times import ArchiveTimes
from tests.storage.archived import archived, the_run

START = 1_800_000_000
HOUR_S = 3600
ERRORS_S = [9 * HOUR_S, -9 * HOUR_S, 30_000 * HOUR_S, -START, 60]


def times_of(run: Path, *periods: tuple[str | None, int, int]) -> ArchiveTimes:
    """Write periods of (boot, error of the clock, hours). Entry N was committed N hours after START."""
    times = clocks = ""
    index = 0
    for boot, error_s, hours in periods:
        if boot is not None:
            clocks += f"{len(times)} {boot} {START + error_s}\n"
        for _ in range(hours):
            index += 1
            times += f"{START + index * HOUR_S + error_s} {index}\n"
    (run / TIMES_FILE).write_text(times)
    (run / CLOCKS_FILE).write_text(clocks)
    return ArchiveTimes(run)


def refused_hours(times: ArchiveTimes) -> set[int]:
    """Try a time just after each entry, and require that entry unless the time is refused."""
    refused = set()
    for index in range(1, times.last_commit + 1):
        try:
            assert times.index_at(START + index * HOUR_S + 1) == index
        except RestoreRefused:
            refused.add(index)
    return refused


@pytest.mark.parametrize("error_s", ERRORS_S)
@pytest.mark.parametrize("hours", [1, 3, 30])
@pytest.mark.parametrize("boots", ["aaa", "abb"])
def test_a_corrected_clock_affects_only_the_times_that_it_skipped_or_repeated(
    tmp_path: Path, boots: str, hours: int, error_s: int
) -> None:
    times = times_of(tmp_path, (boots[0], 0, 20), (boots[1], error_s, hours), (boots[2], 0, 20))
    wrong = range(21, 21 + hours)
    assert refused_hours(times) <= {*wrong, *(hour + error_s // HOUR_S for hour in wrong)}


@pytest.mark.parametrize("error_s", ERRORS_S[:-1])
@pytest.mark.parametrize("hours", [1, 3, 30])
def test_a_boot_that_was_wrong_throughout_gives_no_wrong_entry(tmp_path: Path, hours: int, error_s: int) -> None:
    times = times_of(tmp_path, ("a", 0, 20), ("b", error_s, hours), ("c", 0, 20))
    assert times.last_commit not in refused_hours(times)


@pytest.mark.parametrize("boot", ["a", "b", None])
def test_a_first_boot_in_1970_gives_no_wrong_entry(tmp_path: Path, boot: str | None) -> None:
    assert refused_hours(times_of(tmp_path, (boot and "a", -START, 3), (boot, 0, 3))) == {1, 2, 3}


@pytest.mark.parametrize("error_s", ERRORS_S[:-1])
def test_the_marks_of_an_older_release_give_no_wrong_entry(tmp_path: Path, error_s: int) -> None:
    assert refused_hours(times_of(tmp_path, (None, 0, 20), (None, error_s, 3), (None, 0, 20))) >= {21, 22, 23}


def test_a_clock_that_stays_wrong_does_not_move_the_earlier_times(tmp_path: Path) -> None:
    times = times_of(tmp_path, ("a", 0, 20), ("a", -9 * HOUR_S, 2))
    with pytest.raises(RestoreRefused, match=r"jumped by -32,400 s after entry 20\. It may mean entry 14 or 5: pass"):
        times.index_at(START + 5 * HOUR_S)


def test_a_torn_line_does_not_become_a_mark(tmp_path: Path) -> None:
    log, root = tmp_path / "wal", tmp_path / "archive"
    with archived(log, root) as kept:
        kept.fill(5)
    with (the_run(root) / TIMES_FILE).open("a") as file:
        file.write("17")
    with archived(log, root) as kept:
        kept.fill(5)
    marked_at = float((the_run(root) / TIMES_FILE).read_text().split()[-2])
    assert marked_at < 2 * START
    assert ArchiveTimes(the_run(root)).index_at(marked_at) == 10
