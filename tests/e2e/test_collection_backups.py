"""Backups and log archives carry collections of many pages."""

from contextlib import closing
from pathlib import Path

import pytest

import fastkv
from fastkv._core.codes import PRIVATE_DB
from fastkv._core.internal_key import split_key
from fastkv.offline.report import examine
from fastkv.offline.wal_dump import read_log
from fastkv.storage.lmdb.format import DATA_FILE
from fastkv.storage.lmdb.snapshot import read_meta
from tests.e2e.backup_helpers import new_cluster, restore, save
from tests.e2e.redis_collections import contents, fill, raw_redis
from tests.fixtures.release import SMALL
from tests.framework.cluster import Cluster, Node, eventually, running_cluster
from tests.storage.stores import OpenStore

pytestmark = [pytest.mark.e2e, pytest.mark.long]


def private_records(node: Node) -> int:
    with OpenStore(node.data_path / "store", cluster="test-" + node.data_path.parents[1].name) as opened:
        return sum(split_key(key)[0] == PRIVATE_DB for key in opened.contents())


@pytest.mark.sample
def test_point_in_time_recovery_replays_redis_commands(tmp_path: Path) -> None:
    backup, archive = tmp_path / "backup", tmp_path / "archive"
    extra = f'backup:\n  archive_dir: "{archive}"\n  archive_interval_s: 1\n'
    with running_cluster(tmp_path / "old", 1, extra=extra) as old, raw_redis(source := old.leader()) as call:
        fill(call)
        states = {"backup": ((), contents(call))}
        save(backup, old.endpoints)
        call("LSET", "list/large", 500, "patched")
        call("XACK", "stream/large", b"\xffgroup", "30-1")
        with closing(call.__self__.pipeline(transaction=False)) as pipeline:       # several revisions in one entry
            for number in range(50):
                pipeline.sadd("set/large", f"later {number}")
            pipeline.execute()
        revision = source.health()["revision"]
        states["revision"] = ("--archive", str(archive), "--to-revision", str(revision)), contents(call)
        call("RENAME", "zset/large", "renamed")
        states["end"] = ("--archive", str(archive)), contents(call)
        with fastkv.connect(old.endpoints, timeout=60) as kv:
            last = kv.log(limit=1)["entries"][0]
        assert (last["kind"], last["key"], last["keys"]) == ("effects", "zset/large", 2)
        assert source.stop() == 0

    middle = ("--archive", str(archive), "--to-revision", str(revision - 1))
    status, refusal = restore(backup, new_cluster(tmp_path / "refused", 1), "node-1", *middle)
    assert (status, f"or {revision}" in refusal["error"]) == (1, True)
    for name, (options, expected) in states.items():
        with closing(new_cluster(tmp_path / name.upper(), 1)) as new:
            assert restore(backup, new, "node-1", *options)[0] == 0
            new.start()
            with raw_redis(new.leader()) as call:
                call("RPUSH", "new", *range(5000))      # its pages must not replace restored ones
                assert contents(call, "[^n]*") == expected


def test_garbage_collection_resumes_after_a_restore(tmp_path: Path) -> None:
    backup, archive = tmp_path / "backup", tmp_path / "archive"
    extra = f'backup:\n  archive_dir: "{archive}"\n  archive_interval_s: 1\n'
    with running_cluster(tmp_path / "old", 1, extra=extra) as old, raw_redis(source := old.leader()) as call:
        for _ in range(4):
            call("RPUSH", "doomed", *[b"x" * 700] * 500)
        save(backup, old.endpoints)
        call("DEL", "doomed")
        assert source.stop() == 0
    entries = read_log(source.data_path, 0, 20)["entries"]
    deletion = max(entry["index"] for entry in entries if entry.get("key") == "doomed")
    with closing(Cluster(tmp_path / "new", 1, extra=SMALL)) as new:
        (node,) = new
        assert restore(backup, new, "node-1", "--archive", str(archive), "--to-index", str(deletion))[0] == 0
        assert private_records(node) > 1000
        new.start()
        store = node.data_path / "store" / DATA_FILE
        eventually(lambda: read_meta(store)[0].key_count < 5, what="the deletion of the pages")
        assert node.stop() == 0
        assert private_records(node) < 5
        assert examine(node.data_path)["whole"]
