"""The record of the lag: the last value survives, and a corrupt file or a failing disk is reported."""

from pathlib import Path

import pytest

from fastkv.storage.time_lag import LAG_FILE, LagFile, read_lag, write_lag


def test_the_last_value_survives(tmp_path: Path) -> None:
    record = LagFile(tmp_path)
    assert record.lag_ms is None
    for lag_ms in range(200):
        record.save(lag_ms)
    record.close()
    assert LagFile(tmp_path).lag_ms == 199


def test_a_corrupt_record_is_reported_and_not_trusted(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    write_lag(tmp_path, 3000)
    path = tmp_path / LAG_FILE
    path.write_bytes(b"9" + path.read_bytes()[1:])
    assert read_lag(tmp_path) is None
    assert f"{path} is corrupt" in caplog.text


def test_a_failed_write_is_reported(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    record = LagFile(tmp_path / "missing")
    record.save(3000)
    record.close()
    assert "cannot write" in caplog.text
