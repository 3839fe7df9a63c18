"""The quarantine of a reverted data directory, which a crash may interrupt at any step."""

import os
from contextlib import suppress
from itertools import count
from unittest import mock

from fastkv.offline import reverted
from fastkv.storage.directory import DataDirectory
from fastkv.storage.identity import IDENTITY_FILE, read_identity


class Crash(Exception):
    pass


def start(path):
    """Open the directory as a starting node does, until it needs no restart."""
    while True:
        with DataDirectory.open(path, cluster="c", node_id="n") as directory:
            if not reverted.quarantine_if_marked(directory):
                return directory


def test_after_a_crash_at_any_step_the_node_is_new_and_its_old_data_is_complete(tmp_path):
    for renames in count():
        old = start(path := tmp_path / str(renames))
        (old.wal_path / "file").write_text("log")
        (old.store_path / "file").write_text("store")
        reverted.mark(path)
        outcomes = [mock.DEFAULT] * renames + [Crash]
        rename = mock.Mock(wraps=os.rename, side_effect=outcomes)
        with mock.patch.multiple(os, rename=rename, replace=rename), suppress(Crash):
            start(path)

        new = start(path)
        assert (new.joins, new.disk != old.disk) == (True, True)
        assert not [*new.wal_path.iterdir(), *new.store_path.iterdir()]
        (kept,) = path.glob("damaged-*")
        assert [(kept / name / "file").read_text() for name in ("wal", "store")] == ["log", "store"]
        assert read_identity(kept / IDENTITY_FILE)["disk"] == old.disk
        if rename.call_count <= renames:
            break
    assert renames >= 5
