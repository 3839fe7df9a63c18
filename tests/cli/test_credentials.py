"""Secrets that commands take from files."""

from pathlib import Path

import click
import pytest

from fastkv.cli.client_factory import credentials


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("FASTKV_ACCESS_TOKEN_FILE", str(tmp_path / "token"))
    return tmp_path / "token"


@pytest.mark.parametrize(("mode", "warnings"), [(0o600, 0), (0o440, 0), (0o644, 1)])
def test_a_world_readable_file_is_reported_once(
    file: Path, capsys: pytest.CaptureFixture[str], mode: int, warnings: int
) -> None:
    file.write_text("t1.s3cret\n")
    file.chmod(mode)
    assert credentials() == credentials() == b"Bearer t1.s3cret"
    assert capsys.readouterr().err.count("chmod 600") == warnings


def test_files_without_a_secret(file: Path) -> None:
    with pytest.raises(click.UsageError, match="cannot read"):
        credentials()
    file.write_bytes(b"\xff")
    with pytest.raises(click.UsageError, match="not valid UTF-8"):
        credentials()
    file.write_text("\n")
    assert credentials() == b""
