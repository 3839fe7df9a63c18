"""Unusual etcd databases. tests/api/etcd/test_migration.py has the snapshots of a real etcd."""

from pathlib import Path

import pytest

from fastkv.errors import BadBackup
from fastkv.offline import backup_files
from fastkv.offline.etcd_snapshot import open_snapshot
from tests.offline.etcd_files import UNUSUAL, bbolt_file


def test_an_unfinished_compaction_counts_and_every_change_is_reported(tmp_path: Path) -> None:
    (tmp_path / "db").write_bytes(UNUSUAL)
    with open_snapshot(tmp_path / "db") as snapshot:
        assert (snapshot.revision, snapshot.compaction_revision) == (5, 5)
        assert [(key, record.lease) for key, record in snapshot.records()] == [(b"leased", 1), (b"orphan", 0)]
        warnings = "\n".join(snapshot.find_warnings())
    for text in ("does not exist: 'orphan'", "more than 100 years: 1.", "required authentication", "CORRUPT alarm"):
        assert text in warnings


def test_the_bbolt_file_of_another_program_is_refused(tmp_path: Path) -> None:
    (tmp_path / "db").write_bytes(bbolt_file(logs={b"1": b"entry"}))
    with pytest.raises(BadBackup, match="not an etcd snapshot"):
        backup_files.status(tmp_path / "db")
