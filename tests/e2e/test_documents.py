"""A JSON document through the other APIs, and after a restart and a restore."""

from contextlib import closing
from pathlib import Path

import pytest

import fastkv
from tests.api.etcd.client import etcd_client
from tests.api.etcd.watch_stream import WatchStream
from tests.e2e.backup_helpers import new_cluster, restore, save
from tests.e2e.redis_collections import raw_redis
from tests.framework.cluster import running_cluster

pytestmark = pytest.mark.e2e


def test_other_apis_read_and_watch_the_text(tmp_path: Path) -> None:
    with (
        running_cluster(tmp_path, etcd=True) as cluster,
        raw_redis(node := cluster.followers()[0]) as call,
        fastkv.connect(cluster.endpoints, timeout=60) as kv,
    ):
        call("JSON.SET", "k", "$", '{"level": 1}')
        first = kv.get("k")
        assert (first.type, first.value) == ("json", b'{"level":1}')
        call("JSON.NUMINCRBY", "k", "$.level", 1)
        with kv.watch("k", after=first.revision) as changes:
            change = next(iter(changes))
        assert (change.type, change.value) == ("json", b'{"level":2}')
        assert node.get("k")[1].items() >= {"type": "json", "value": '{"level":2}'}.items()
        assert [item.value for item in kv.scan("k")] == [b'{"level":2}']
        with etcd_client(node) as etcd, WatchStream(etcd) as stream:
            assert etcd.call("KV/Range", key=b"k").kvs[0].value == b'{"level":2}'
            stream.create(b"k", start_revision=change.revision, prev_kv=True)
            (event,) = stream.events(1)
            assert (event.prev_kv.value, event.kv.value) == (first.value, change.value)
        for write in lambda: kv.append("k", "x"), lambda: kv.incr("k"):
            with pytest.raises(fastkv.WrongType):
                write()

        edit = {"type": "json", "remove": {"value": '{"level":2}'}, "add": {"value": "[ 1 ]"}}
        assert node.request("POST", "/elements/k", {**edit, "add": {"value": "[ 1"}})[0] == 400
        assert [node.request("POST", "/elements/k", edit)[0] for _ in range(2)] == [200, 412]
        assert call("JSON.GET", "k") == b"[1]"
        kv.put("k", "[2]", replace_type=True)
        assert (call("TYPE", "k"), call("GET", "k")) == (b"string", b"[2]")
        cluster.wait_until_equal()


@pytest.mark.long
def test_documents_survive_a_restart_and_a_point_in_time_recovery(tmp_path: Path) -> None:
    backup, archive = tmp_path / "backup", tmp_path / "archive"
    extra = f'backup:\n  archive_dir: "{archive}"\n  archive_interval_s: 1\n'
    with running_cluster(tmp_path / "old", 1, extra=extra) as old:
        with raw_redis(node := old.leader()) as call:
            call("JSON.SET", "k", "$", str(list(range(200_000))))
            save(backup, old.endpoints)
            call("JSON.SET", "k", "$[100000]", "1.0")
            revision, middle = node.health()["revision"], call("JSON.GET", "k")
            call("JSON.ARRPOP", "k")
        node.kill()
        old.start()
        with raw_redis(old.leader()) as call:
            assert call("JSON.GET", "k") == middle.replace(b",199999]", b"]")
        assert node.stop() == 0
    with closing(new_cluster(tmp_path / "new", 1)) as new:
        assert restore(backup, new, "node-1", "--archive", str(archive), "--to-revision", str(revision))[0] == 0
        new.start()
        with raw_redis(new.leader()) as call:
            assert call("JSON.GET", "k") == middle
