"""A set gets its manifest only if its files are the shards', and have each slot once."""

from pathlib import Path

import pytest

from fastkv.errors import BadBackup
from fastkv.model.shard_map import ALL_SLOTS, Shard, ShardRecord, parse_slots
from fastkv.offline.backup_files import Received
from fastkv.offline.backup_sets import MANIFEST, SetWriter
from fastkv.offline.destinations import Directory
from fastkv.storage.backup.backup_contents import Contents
from fastkv.storage.backup.lineage import Lineage


def contents(name: str, slots: str, deployment: str = "ours") -> Contents:
    record = ShardRecord(deployment, "a", Shard(name, parse_slots(slots)))
    return Contents(Lineage(name, frozenset({1})), 1, 1, record)


def write_set(directory: Path, **slots: str) -> SetWriter:
    writer = SetWriter(Directory(directory))
    for shard, text in slots.items():
        announced = Shard(shard, ALL_SLOTS)       # only the file's own record counts
        name = writer.name_for(announced, "ours", contents(shard, text))
        (directory / name).write_bytes(b"data")
        writer.add(announced, Received(name, {"file": name, "bytes": 4}, contents(shard, text)))
    return writer


@pytest.mark.parametrize(
    ("second", "message"),
    [("200-16383", "no shard's backup has slots 100-199"), ("90-16383", "two shards have slots 90-99")],
)
def test_each_slot_must_be_in_one_file(tmp_path: Path, second: str, message: str) -> None:
    with pytest.raises(BadBackup, match=message):
        write_set(tmp_path, a="0-99", b=second).finish()
    assert not (tmp_path / MANIFEST).exists()


def test_a_file_that_has_vanished_is_noticed(tmp_path: Path) -> None:
    writer = write_set(tmp_path, a="0-99", b="100-16383")
    (tmp_path / "a.fkvbackup").unlink()
    with pytest.raises(BadBackup, match=r"a\.fkvbackup was removed"):
        writer.finish()


@pytest.mark.parametrize(
    "other", [contents("b", "0-99"), contents("a", "0-99", "theirs"), contents("a", "0-99")._replace(record=None)]
)
def test_another_cluster_s_file_is_refused(tmp_path: Path, other: Contents) -> None:
    with pytest.raises(BadBackup, match="is not this shard"):
        SetWriter(Directory(tmp_path)).name_for(Shard("a"), "ours", other)
