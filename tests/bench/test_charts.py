"""The charts include every measured row and are reproducible."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from bench import charts

pytestmark = pytest.mark.long


def row(load: str, system: str, throughput: float, p999_us: float | None = 900.0) -> dict[str, Any]:
    return {
        "load": load, "system": system, "throughput": throughput, "lowest": throughput * 0.9,
        "highest": throughput * 1.2, "p50_us": 100.0, "p99_us": 500.0, "p999_us": p999_us,
    }  # fmt: skip


ROWS = [
    row("put-c1", "etcd", 900), row("put-c1", "redis", 3000, None), row("put-c1", "fastkv", 2500),
    row("put-c64", "etcd", 7000), row("put-c64", "redis", 45_000, None), row("put-c64", "fastkv", 50_000),
    row("http-get-c64", "etcd", 12_000), row("http-get-c64", "fastkv", 25_000),
]  # fmt: skip
POINTS = [
    {"curve": curve, "x": x, "load": load, "throughput": 1000.0 * x}
    for curve in charts.CURVES
    for x in (1, 10)
    for load in ("put c64x16", "get c64x16")
]


def test_each_row_has_a_bar() -> None:
    (panel,) = charts.throughput(ROWS).axes
    heights = sorted(patch.get_height() for patch in panel.patches)  # type: ignore[attr-defined]
    assert heights == sorted(row["throughput"] for row in ROWS)
    assert [label.get_text() for label in panel.get_xticklabels()] == ["put-c1", "put-c64", "http-get-c64"]


def test_unreported_percentile_is_omitted() -> None:
    panels = charts.latency(ROWS).axes
    points = {line.get_label(): len(line.get_ydata()) for line in panels[0].lines}  # type: ignore[arg-type]
    assert points == {"etcd": 3, "redis": 2, "fastkv": 3}
    assert len(panels[2].lines) == 2


def test_throughput_is_plotted_against_latency_per_operation() -> None:
    put, get = charts.throughput_latency(ROWS).axes
    assert (put.get_title(), get.get_title()) == ("put", "http-get")
    assert list(put.lines[0].get_xdata()) == [900, 7000]  # type: ignore[arg-type]


def test_each_curve_has_a_panel() -> None:
    panels = charts.scaling(POINTS).axes
    assert [panel.get_xlabel() for panel in panels] == list(charts.CURVES.values())
    assert all(len(panel.lines) == 2 for panel in panels)


def test_output_is_reproducible(tmp_path: Path) -> None:
    systems, scaling = tmp_path / "compare.json", tmp_path / "scaling.json"
    systems.write_text(json.dumps({"rows": ROWS}))
    scaling.write_text(json.dumps({"points": POINTS}))
    written = []
    for name in ("first", "second"):
        output = tmp_path / name
        assert charts.main(["--compare", str(systems), "--scaling", str(scaling), "--output", str(output)]) == 0
        written.append({path.name: path.read_bytes() for path in output.iterdir()})
    assert written[0] == written[1]
    assert set(written[0]) == {"throughput.svg", "latency.svg", "throughput-latency.svg", "scaling.svg"}


def test_an_input_file_is_required(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        charts.main(["--output", str(tmp_path)])
    assert "--compare or --scaling" in capsys.readouterr().err
