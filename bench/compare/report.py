"""Aggregation of measurements into medians, ratios and a table."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import median

from bench.compare.system import Measurement

REFERENCE_SYSTEMS = ("fastkv", "fastkv-resp")
"""Ratios are relative to the first of these systems that ran the load."""

# system -> load -> one measurement per round
Measurements = Mapping[str, Mapping[str, Sequence[Measurement]]]


@dataclass(frozen=True, slots=True)
class Row:
    """The medians across rounds for one system and load."""

    load: str
    system: str
    throughput: float
    lowest: float
    highest: float
    p50_us: float
    p99_us: float
    p999_us: float | None
    cpu_us_each: float
    tool_share: float
    """The load generator's CPU time divided by the duration. Near 1, the generator was the bottleneck."""
    failed: int
    ratio: float | None
    """The median of fastkv's throughput divided by this system's in the same round. None without such a pair."""
    lowest_ratio: float | None
    highest_ratio: float | None
    p99_ratio: float | None


def rows(measured: Measurements, loads: Sequence[str]) -> list[Row]:
    """Return a row for each measured load and system, ordered by load."""
    found = []
    for load in loads:
        reference = next((name for name in REFERENCE_SYSTEMS if load in measured.get(name, {})), "")
        own = measured.get(reference, {}).get(load)
        for system, by_load in measured.items():
            rounds = by_load.get(load)
            if rounds:
                found.append(_row(load, system, rounds, None if system == reference else own))
    return found


def _row(load: str, system: str, rounds: Sequence[Measurement], own: Sequence[Measurement] | None) -> Row:
    pairs = list(zip(own, rounds, strict=True)) if own else []
    ratios = [ours.throughput / theirs.throughput for ours, theirs in pairs]
    tails = [each.p999_us for each in rounds if each.p999_us is not None]
    return Row(
        load=load,
        system=system,
        throughput=median(each.throughput for each in rounds),
        lowest=min(each.throughput for each in rounds),
        highest=max(each.throughput for each in rounds),
        p50_us=median(each.p50_us for each in rounds),
        p99_us=median(each.p99_us for each in rounds),
        p999_us=median(tails) if tails else None,
        cpu_us_each=median(each.cpu_us_each for each in rounds),
        tool_share=median(each.tool_cpu_seconds / each.seconds for each in rounds),
        failed=sum(each.failed for each in rounds),
        ratio=median(ratios) if pairs else None,
        lowest_ratio=min(ratios, default=None),
        highest_ratio=max(ratios, default=None),
        p99_ratio=median(ours.p99_us / theirs.p99_us for ours, theirs in pairs) if pairs else None,
    )


HEADINGS = ("load", "system", "ops/s", "lowest", "highest", "p50 µs", "p99 µs", "p99.9 µs", "server µs/op", "tool CPU")
RATIO_HEADINGS = ("fastkv ÷ (range)", "p99 ÷", "failed")


def table(found: Sequence[Row]) -> str:
    """Format the rows as a Markdown table, aligned for reading on a terminal."""
    cells = [[*HEADINGS, *RATIO_HEADINGS], *(_cells(row) for row in found)]
    widths = [max(len(line[i]) for line in cells) for i in range(len(cells[0]))]
    lines = [
        "| "
        + " | ".join(
            text.ljust(w) if i < 2 else text.rjust(w) for i, (text, w) in enumerate(zip(line, widths, strict=True))
        )
        + " |"
        for line in cells
    ]
    rule = (
        "|" + "|".join("-" * (width + 2) if i < 2 else "-" * (width + 1) + ":" for i, width in enumerate(widths)) + "|"
    )
    return "\n".join([lines[0], rule, *lines[1:]])


def _cells(row: Row) -> list[str]:
    return [
        row.load,
        row.system,
        f"{row.throughput:,.0f}",
        f"{row.lowest:,.0f}",
        f"{row.highest:,.0f}",
        f"{row.p50_us:,.0f}",
        f"{row.p99_us:,.0f}",
        "" if row.p999_us is None else f"{row.p999_us:,.0f}",
        f"{row.cpu_us_each:,.1f}",
        f"{row.tool_share:.0%}",
        "" if row.ratio is None else f"{row.ratio:.2f} ({row.lowest_ratio:.2f}–{row.highest_ratio:.2f})",
        "" if row.p99_ratio is None else f"{row.p99_ratio:.2f}",
        f"{row.failed:,}" if row.failed else "",
    ]
