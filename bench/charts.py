"""Draw SVG charts from the JSON output of `bench.compare` and `bench.cluster.scaling`.

    python -m bench.charts --compare compare.json --scaling scaling.json --output docs/images

`throughput.svg` and `latency.svg` compare the systems under each load. `throughput-latency.svg` plots throughput
against latency, with one point per load of an operation. `scaling.svg` has one panel per curve.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

Row = dict[str, Any]
COLOURS = {"fastkv": "#0b7a75", "etcd": "#8a5cd1", "redis": "#c8501e", "baseline": "#888888"}
COLOURS |= {"fastkv-resp": "#7fc4c0", "baseline-resp": "#bbbbbb"}
LINES = ("#0b7a75", "#c8501e", "#8a5cd1", "#444444")
CURVES = {
    "keys": "keys in the store",
    "values": "value size, bytes",
    "connections": "connections",
    "nodes": "nodes",
    "delay": "one-way delay between nodes, ms",
}


def figure(width: float, height: float, columns: int = 1) -> tuple[Figure, Sequence[Axes]]:
    """Create a figure with `columns` panels, configured for headless and reproducible output."""
    import matplotlib

    matplotlib.use("svg")
    matplotlib.rcParams.update({"svg.hashsalt": "fastkv", "svg.fonttype": "none", "font.size": 9})
    from matplotlib import pyplot

    fig, panels = pyplot.subplots(1, columns, figsize=(width, height), squeeze=False, layout="constrained")
    for panel in panels[0]:
        panel.spines[["top", "right"]].set_visible(False)
        panel.grid(axis="y", color="#dddddd", linewidth=0.6)
        panel.set_axisbelow(True)
    return fig, list(panels[0])


def save(fig: Figure, path: Path) -> None:
    """Save a figure without a date, so that the same data produces the same file."""
    from matplotlib import pyplot

    fig.savefig(path, metadata={"Date": None})
    pyplot.close(fig)


def throughput(rows: Sequence[Row]) -> Figure:
    """Plot each system's throughput under each load, with error bars for the range across rounds."""
    loads, systems = _names(rows, "load"), _names(rows, "system")
    fig, (panel,) = figure(1.5 + 1.1 * len(loads), 3.6)
    width = 0.8 / len(systems)
    for position, system in enumerate(systems):
        own = {row["load"]: row for row in rows if row["system"] == system}
        at = [i for i, load in enumerate(loads) if load in own]
        found = [own[loads[i]] for i in at]
        heights = [row["throughput"] for row in found]
        below = [row["throughput"] - row["lowest"] for row in found]
        above = [row["highest"] - row["throughput"] for row in found]
        xs = [i + (position - (len(systems) - 1) / 2) * width for i in at]
        panel.bar(
            xs, heights, width * 0.92, yerr=(below, above), label=system, color=COLOURS.get(system),
            error_kw={"elinewidth": 0.8, "ecolor": "#222222"},
        )  # fmt: skip
    panel.set_yscale("log")
    panel.set_xticks(range(len(loads)), loads, rotation=20, ha="right")
    panel.set_ylabel("operations per second")
    panel.legend(frameon=False, ncols=len(systems))
    return fig


def latency(rows: Sequence[Row]) -> Figure:
    """Plot each system's p50, p99 and p99.9, with one panel per load."""
    loads, systems = _names(rows, "load"), _names(rows, "system")
    fig, panels = figure(1.2 + 1.9 * len(loads), 3.0, len(loads))
    for panel, load in zip(panels, loads, strict=True):
        for system in systems:
            row = next((row for row in rows if (row["load"], row["system"]) == (load, system)), None)
            if row is not None:
                values = [row["p50_us"], row["p99_us"], row["p999_us"]]
                names = [name for name, value in zip(("p50", "p99", "p99.9"), values, strict=True) if value is not None]
                reported = [value for value in values if value is not None]
                panel.plot(names, reported, "o-", label=system, color=COLOURS.get(system))
        panel.set_yscale("log")
        panel.set_title(load, fontsize=9)
    panels[0].set_ylabel("µs")
    panels[0].legend(frameon=False)
    return fig


def throughput_latency(rows: Sequence[Row]) -> Figure:
    """Plot p99 against throughput, with one point per load. Lower and further right is better."""
    operations = _names([{"operation": row["load"].partition("-c")[0]} for row in rows], "operation")
    fig, panels = figure(1 + 3.4 * len(operations), 3.4, len(operations))
    for panel, operation in zip(panels, operations, strict=True):
        for system in _names(rows, "system"):
            own = [r for r in rows if r["system"] == system and r["load"].partition("-c")[0] == operation]
            own.sort(key=lambda row: float(row["throughput"]))
            if own:
                panel.plot(
                    [row["throughput"] for row in own], [row["p99_us"] for row in own], "o-", label=system,
                    color=COLOURS.get(system), markersize=4,
                )  # fmt: skip
        panel.set_xscale("log")
        panel.set_yscale("log")
        panel.set_title(operation, fontsize=9)
        panel.set_xlabel("operations per second")
    panels[0].set_ylabel("p99, µs")
    panels[0].legend(frameon=False)
    return fig


def scaling(points: Sequence[Row]) -> Figure:
    """Plot throughput along each curve, with one line per load."""
    curves = _names(points, "curve")
    fig, panels = figure(1 + 3.0 * len(curves), 3.2, len(curves))
    for panel, curve in zip(panels, curves, strict=True):
        own = [point for point in points if point["curve"] == curve]
        by_load: dict[str, list[Row]] = {}
        for point in own:
            # On these curves the load's name changes from point to point, so group by operation.
            load = point["load"].partition(" ")[0] if curve in ("values", "connections") else point["load"]
            by_load.setdefault(load, []).append(point)
        for colour, (load, line) in zip(LINES, by_load.items(), strict=False):
            panel.plot(
                [point["x"] for point in line], [point["throughput"] for point in line], "o-", label=load, color=colour,
                markersize=4,
            )  # fmt: skip
        if curve in ("keys", "values", "connections"):
            panel.set_xscale("log")
        panel.set_yscale("log" if curve in ("values", "delay", "connections") else "linear")
        if panel.get_yscale() == "linear":
            panel.set_ylim(bottom=0)
        panel.set_xlabel(CURVES.get(curve, curve))
        panel.legend(frameon=False, fontsize=7)
    panels[0].set_ylabel("operations per second")
    return fig


def _names(rows: Sequence[Row], key: str) -> list[str]:
    """Return the distinct values of a column in order of first appearance."""
    return list(dict.fromkeys(str(row[key]) for row in rows))


def main(arguments: Sequence[str]) -> int:
    """Write the charts for the given input files."""
    parser = argparse.ArgumentParser(prog="python -m bench.charts", description=__doc__)
    parser.add_argument("--compare", type=Path, help="JSON file from `python -m bench.compare --output`")
    parser.add_argument("--scaling", type=Path, help="JSON file from `python -m bench.cluster.scaling --output`")
    parser.add_argument("--output", type=Path, required=True, help="output directory")
    options = parser.parse_args(arguments)
    if not options.compare and not options.scaling:
        parser.error("--compare or --scaling is required")
    options.output.mkdir(parents=True, exist_ok=True)
    if options.compare:
        rows = json.loads(options.compare.read_text())["rows"]
        save(throughput(rows), options.output / "throughput.svg")
        save(latency(rows), options.output / "latency.svg")
        save(throughput_latency(rows), options.output / "throughput-latency.svg")
    if options.scaling:
        save(scaling(json.loads(options.scaling.read_text())["points"]), options.output / "scaling.svg")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
