"""Without a terminal, a long stage prints its position."""

import pytest

from fastkv.cli import stages
from tests.framework.cluster import eventually


def test_a_long_stage_prints_lines(capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stages, "LINE_INTERVAL_S", 0.01)
    with stages.show_stages(quiet=False)("replaying the log") as progress:
        eventually(lambda: "replaying the log: in progress\n" in capfd.readouterr().err, within_s=60, what="a line")
        progress(2, 5)
        eventually(lambda: "replaying the log: 40%\n" in capfd.readouterr().err, within_s=60, what="the position")


def test_a_short_stage_prints_nothing(capfd: pytest.CaptureFixture[str]) -> None:
    with stages.show_stages(quiet=False)("replaying the log") as progress:
        progress(2, 5)
    assert capfd.readouterr() == ("", "")
