"""The chart of a run: throughput, latency and leaders over time, with faults as shaded bands.

Requires matplotlib, an optional dependency.
"""

from pathlib import Path
from typing import TYPE_CHECKING, Any

from fastkv.chaos.injection.network import PrerequisiteError

if TYPE_CHECKING:
    from matplotlib.axes import Axes

OUTCOMES = {"ok": "#0b7a75", "failed": "#e0a030", "unknown": "#c8501e"}
LATENCIES = {"p50_ms": ("median", "#0b7a75"), "p99_ms": ("p99", "#8a5cd1"), "max_ms": ("max", "#bbbbbb")}
BANDS = {
    "kill": "#d62728", "pause": "#ff9f1c", "rolling": "#7f7fd5", "replace": "#7f7fd5", "slow": "#b0a060",
    "lossy": "#b0a060", "half": "#b0a060",
}  # fmt: skip
PARTITION = "#4a90d9"
MAX_LABELED_FAULTS = 45
"""With more faults than this, the labels would overlap."""


def draw(timeline: dict[str, Any], path: Path) -> None:
    """Write the chart as a PNG file. Raises PrerequisiteError if matplotlib is not installed."""
    try:
        import matplotlib
    except ImportError:
        missing = "cannot draw the chart: matplotlib is not installed; run `pip install matplotlib`"
        raise PrerequisiteError(missing) from None
    matplotlib.use("agg")
    from matplotlib import pyplot

    figure, panels = pyplot.subplots(
        3, 1, figsize=(10, 5.6), sharex=True, layout="constrained", height_ratios=(3, 3, 1.2)
    )
    for panel in panels:
        panel.spines[["top", "right"]].set_visible(False)
        _bands(panel, timeline["faults"])
    _operations(panels[0], timeline["buckets"])
    _latencies(panels[1], timeline["buckets"])
    _leaders(panels[2], timeline)
    _names(panels[0], timeline["faults"])
    panels[0].set_xlim(0, timeline["seconds"])
    panels[2].set_xlabel("seconds")
    figure.suptitle(f"{timeline['mode']}, seed {timeline['seed']}, {len(timeline['nodes'])} nodes", fontsize=10)
    figure.savefig(path, dpi=95)
    pyplot.close(figure)


def _bands(panel: Axes, faults: list[dict[str, Any]]) -> None:
    for fault in faults:
        colour = BANDS.get(fault["kind"].partition("-")[0], PARTITION)
        alpha = 0.18 if fault["counts"] else 0.05
        panel.axvspan(fault["began"], fault["ended"], color=colour, alpha=alpha, linewidth=0)


def _names(panel: Axes, faults: list[dict[str, Any]]) -> None:
    if len(faults) > MAX_LABELED_FAULTS:
        return
    for fault in faults:
        panel.text(
            (fault["began"] + fault["ended"]) / 2, 1.0, fault["kind"], transform=panel.get_xaxis_transform(),
            rotation=90, fontsize=6, ha="center", va="top", color="#333333",
        )  # fmt: skip


def _operations(panel: Axes, buckets: list[dict[str, Any]]) -> None:
    t = [bucket["t"] for bucket in buckets]
    for outcome, colour in OUTCOMES.items():
        panel.plot(t, [bucket[f"{outcome}_per_s"] for bucket in buckets], color=colour, linewidth=1, label=outcome)
    panel.set_ylabel("operations per second")
    panel.legend(frameon=False, ncols=3, fontsize=7, loc="lower right", bbox_to_anchor=(1.0, 1.0))


def _latencies(panel: Axes, buckets: list[dict[str, Any]]) -> None:
    for name, (label, colour) in reversed(LATENCIES.items()):
        points = [(bucket["t"], bucket[name]) for bucket in buckets if bucket[name] is not None]
        panel.plot([t for t, _ in points], [ms for _, ms in points], color=colour, linewidth=1, label=label)
    panel.set_yscale("log")
    panel.set_ylabel("latency, ms")
    panel.legend(frameon=False, ncols=3, fontsize=7, loc="lower right", bbox_to_anchor=(1.0, 1.0))


def _leaders(panel: Axes, timeline: dict[str, Any]) -> None:
    nodes, leaders = timeline["nodes"], timeline["leaders"]
    ends = [*(period["t"] for period in leaders[1:]), timeline["seconds"]]
    for period, end in zip(leaders, ends, strict=False):
        if period["leader"]:
            panel.barh(nodes.index(period["leader"]), end - period["t"], left=period["t"], height=0.7, color="#444444")
    panel.set_yticks(range(len(nodes)), nodes, fontsize=7)
    panel.set_ylabel("leader")
