"""A start reuses the early check only if its own check would give the same result."""

from pathlib import Path

import pytest

from fastkv.errors import DamagedStore
from fastkv.storage.lmdb import startup_check
from fastkv.storage.lmdb.format import DATA_FILE
from fastkv.storage.lmdb.verify import NO_LIMIT
from tests.storage.stores import OpenStore

RECORD = bytes(32) + b"as it was written"


def damage(path: Path) -> None:
    path.write_bytes(path.read_bytes().replace(RECORD, RECORD.upper()))


def test_an_intact_file_is_read_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with OpenStore(tmp_path) as opened:
        opened.write({b"k": RECORD}, 1)
    startup_check.begin(tmp_path / DATA_FILE, NO_LIMIT)
    startup_check._started[tmp_path / DATA_FILE].join()
    monkeypatch.delattr(startup_check, "check_at_start")
    with OpenStore(tmp_path) as opened:
        assert opened.contents() == {b"k": RECORD}


def test_corruption_is_reported(tmp_path: Path) -> None:
    with OpenStore(tmp_path) as opened:
        opened.write({b"k": RECORD}, 1)
    damage(tmp_path / DATA_FILE)
    startup_check.begin(tmp_path / DATA_FILE, NO_LIMIT)
    with pytest.raises(DamagedStore):
        OpenStore(tmp_path)


def test_writes_of_the_previous_process_during_the_check_are_verified(tmp_path: Path) -> None:
    with OpenStore(tmp_path) as opened:
        startup_check.begin(tmp_path / DATA_FILE, NO_LIMIT)
        startup_check._started[tmp_path / DATA_FILE].join()
        opened.write({b"k": RECORD}, 1)
    damage(tmp_path / DATA_FILE)
    with pytest.raises(DamagedStore):
        OpenStore(tmp_path)
