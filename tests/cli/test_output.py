"""Tables show every cell whole, whatever the terminal's width and whatever is in it."""

import pytest

from fastkv.cli.output import print_table


@pytest.mark.parametrize("columns", ["20", "80"])
def test_nothing_is_truncated_or_treated_as_markup(
    columns: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("COLUMNS", columns)
    monkeypatch.setenv("FORCE_COLOR", "1")
    monkeypatch.setenv("NO_COLOR", "1")
    rows = [("[fd00::11]:9001", "日本", "30,009"), ("x" * 200, "[red]a[/red] :smile:", "1,234,567,890,123")]
    print_table(("address", "key", "number"), [(cells, None) for cells in rows])
    lines = capsys.readouterr().out.splitlines()
    assert [line.replace("\x1b[1m", "").replace("\x1b[0m", "").split() for line in lines] == [
        ["address", "key", "number"], [*rows[0]], [rows[1][0], "[red]a[/red]", ":smile:", rows[1][2]],
    ]  # fmt: skip
