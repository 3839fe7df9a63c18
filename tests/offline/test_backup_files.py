"""Selecting the newest backups in a directory."""

from __future__ import annotations

from pathlib import Path

from fastkv.offline.backup_files import retain, timestamped_path
from fastkv.storage.backup_format import Backup, encode_trailer


def make(directory: Path, made_at: str, revision: int, cluster: str = "shop") -> Path:
    backup = Backup(cluster, "node-1", revision + 10, 3, revision, 0, "0" * 16, 0, "0" * 16, "lmdb", made_at)
    path = timestamped_path(directory, backup)
    path.write_bytes(encode_trailer(backup))
    return path


def test_the_newest_backups_are_chosen_by_revision_and_not_by_time(tmp_path: Path) -> None:
    ahead = [make(tmp_path, f"2028-01-0{day}T00:00:00Z", day) for day in (1, 2)]
    later = [make(tmp_path, f"2026-12-0{day}T00:00:00Z", 10 + day) for day in (1, 2, 3)]
    other = make(tmp_path, "2026-12-01T00:00:00Z", 1, cluster="books")
    unreadable = tmp_path / "shop-20200101T000000Z-1.fkvbackup"
    unreadable.write_text("cut")
    assert retain(tmp_path, 3, later[-1]) == ahead
    assert sorted(tmp_path.iterdir()) == sorted([*later, other, unreadable])
    assert retain(tmp_path, 3, later[-1]) == []


def test_the_backup_just_created_is_kept(tmp_path: Path) -> None:
    """With --stale it may be behind one that another node gave."""
    ahead, behind = make(tmp_path, "2026-12-01T00:00:00Z", 20), make(tmp_path, "2026-12-02T00:00:00Z", 10)
    assert retain(tmp_path, 1, behind) == [ahead]
