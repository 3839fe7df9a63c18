"""Finds the log entry that belongs to a time, from the files `times` and `clocks` of an archive's run (see `archive`).

The node's clock may have been wrong for a while, and nothing proves which of its settings was right. A time therefore
has an entry only if the clock's readings, and the last setting of each boot, agree on it (docs/adr/0124).
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from fastkv.errors import RestoreRefused
from fastkv.storage.backup.archive import CLOCKS_FILE, TIMES_FILE
from fastkv.storage.wall_clock import MIN_STEP_S, UNRECORDED, ClockSetting

MAX_DOWNTIME_S = 10 * 365 * 86_400
"""A longer gap between two boots means that the first never learned the date."""


class _Mark(NamedTuple):
    at: float
    commit: int


@dataclass(eq=False)
class _Period:
    """Consecutive marks between which the clock was not set."""

    setting: ClockSetting
    marks: list[_Mark] = field(default_factory=list)
    correction_s: float = 0.0
    """What converts the marks to the last setting of their boot."""
    has_conflict: bool = False
    """Whether the clock jumped between this boot and a neighbour, so that one of them was wrong throughout."""


class ArchiveTimes:
    """The marks of one run. The constructor raises OSError."""

    def __init__(self, run: Path) -> None:
        self._run = run
        boots = _read_boots(run)
        for boot in boots:
            for period in boot:
                period.correction_s = period.setting.step_to(boot[-1].setting)
        _find_conflicts(boots)
        self._periods = [period for boot in boots for period in boot]
        self.last_commit = max((period.marks[-1].commit for period in self._periods), default=0)

    def index_at(self, moment: float) -> int:
        """Return the commit index that the node had recorded at `moment`, or 0 if there is none.

        Raises RestoreRefused if that depends on which setting of the clock was right.
        """
        marks = [(period, mark) for period in self._periods for mark in period.marks]
        passed = (number for number, (period, mark) in enumerate(marks, 1) if mark.at + period.correction_s <= moment)
        count = max(passed, default=0)
        index = marks[count - 1][1].commit if count else 0
        shown = {
            max(mark.commit for mark in period.marks if mark.at <= moment)
            for period in self._periods
            if period.marks[0].at <= moment <= period.marks[-1].at
        }
        is_skipped = count > 0 and marks[count - 1][0].correction_s != 0 and not shown
        has_conflict = any(period.has_conflict for period, _ in marks[max(0, count - 1) : count + 1])
        if is_skipped or has_conflict or shown - {index}:
            raise RestoreRefused(self._describe_doubt(index, shown))
        return index

    def _describe_doubt(self, index: int, shown: set[int]) -> str:
        jumps = [
            f"by {step_s:+,.0f} s after entry {before.marks[-1].commit}"
            for before, after in pairwise(self._periods)
            if (step_s := before.setting.step_to(after.setting) or _implausible_gap_s(before, after))
        ]
        entries = " or ".join(map(str, [index, *sorted(shown - {index})]))
        return (
            f"the target time is ambiguous, because the clock of the node that wrote {self._run} jumped "
            f"{', and '.join(jumps[-4:])}. It may mean entry {entries}: pass --to-index or --to-revision, or the "
            "archive of a node whose clock was right"
        )


def _find_conflicts(boots: list[list[_Period]]) -> None:
    """Mark the boots whose times do not follow each other. The last one has the corrected clock."""
    for earlier, later in pairwise(boots):
        gap_s = _implausible_gap_s(earlier[-1], later[0])
        # Marks without a setting may hide a later step forward.
        is_trusted = later is boots[-1] and later[0].setting != UNRECORDED
        suspects = [*earlier, *later] if gap_s < 0 and not is_trusted else earlier
        for period in suspects:
            period.has_conflict |= gap_s != 0


def _implausible_gap_s(before: _Period, after: _Period) -> float:
    """Return the corrected time between two periods if no downtime explains it, and otherwise 0."""
    gap_s = after.marks[0].at + after.correction_s - before.marks[-1].at - before.correction_s
    return 0.0 if -MIN_STEP_S < gap_s < MAX_DOWNTIME_S else gap_s


def _read_boots(run: Path) -> list[list[_Period]]:
    """Return the periods of each boot. A jump that `clocks` does not explain counts as another boot."""
    boots: list[list[_Period]] = []
    for setting, mark in _read_marks(run):
        last = boots[-1][-1] if boots else None
        if last is None or setting.boot_id != last.setting.boot_id:
            boots.append([_Period(setting)])
        elif last.setting.step_to(setting):
            boots[-1].append(_Period(setting))
        elif not -MIN_STEP_S < mark.at - last.marks[-1].at < MAX_DOWNTIME_S:
            boots.append([_Period(setting)])
        boots[-1][-1].marks.append(mark)
    return boots


def _read_marks(run: Path) -> Iterator[tuple[ClockSetting, _Mark]]:
    """Yield the valid lines of `times`, each with the setting that applies to it."""
    settings = sorted(_read_settings(run).items(), reverse=True)
    setting = UNRECORDED
    commit = 0
    for offset, line in _read_lines(run / TIMES_FILE):
        while settings and settings[-1][0] <= offset:
            setting = settings.pop()[1]
        at, _, index = line.partition(" ")
        try:
            mark = _Mark(float(at), max(commit, int(index)))       # a restarted node may know less
        except ValueError:
            continue        # torn by a power loss; the other lines are still valid
        commit = mark.commit
        yield setting, mark


def _read_settings(run: Path) -> dict[int, ClockSetting]:
    """Return the valid lines of `clocks`, by their offset in `times`."""
    settings = {}
    for _, line in _read_lines(run / CLOCKS_FILE):
        offset, _, setting = line.partition(" ")
        try:
            settings[int(offset)] = ClockSetting.parse(setting)
        except ValueError:
            continue        # torn, and written again before the next mark
    return settings


def _read_lines(path: Path) -> Iterator[tuple[int, str]]:
    """Yield the complete lines of a file, if it exists, with their offsets."""
    try:
        lines = path.read_bytes().split(b"\n")[:-1]
    except FileNotFoundError:
        return
    offset = 0
    for line in lines:
        yield offset, line.decode(errors="replace")
        offset += len(line) + 1
