"""Files that appear under their name only when they are complete and on disk."""

import os
import stat
from pathlib import Path

import pytest

from fastkv.support.fsync import create_durably


def test_the_content_is_synced_before_the_rename_and_the_directory_after_it(tmp_path: Path, monkeypatch) -> None:
    path, synced, fsync = tmp_path / "file", [], os.fsync
    path.write_bytes(b"old")

    def note(fd: int) -> None:
        status = os.fstat(fd)
        synced.append(("directory" if stat.S_ISDIR(status.st_mode) else status.st_size, path.read_bytes()))
        fsync(fd)

    monkeypatch.setattr(os, "fsync", note)
    with create_durably(path) as file:
        file.write(b"newer")
    assert synced == [(5, b"old"), ("directory", b"newer")]
    assert list(tmp_path.iterdir()) == [path]


def test_a_failure_keeps_the_old_file(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"old")
    with pytest.raises(KeyboardInterrupt), create_durably(path):
        raise KeyboardInterrupt
    assert path.read_bytes() == b"old"


def test_the_file_of_an_earlier_attempt_does_not_widen_the_permissions(tmp_path: Path) -> None:
    (tmp_path / "key.partial").write_bytes(b"left over")
    (tmp_path / "key.partial").chmod(0o644)
    with create_durably(tmp_path / "key", 0o600) as file:
        file.write(b"secret")
    assert [(each.read_bytes(), each.stat().st_mode & 0o777) for each in tmp_path.iterdir()] == [(b"secret", 0o600)]
