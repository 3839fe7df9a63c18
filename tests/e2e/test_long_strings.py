"""A string that Redis commands edit in place is a whole value for every API, after a kill, and in a backup."""

import random
from contextlib import closing
from itertools import islice

import pytest

import fastkv
from tests.e2e.backup_helpers import new_cluster, restore, save
from tests.e2e.redis_collections import raw_redis
from tests.framework.cluster import running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.integration]


def edit(node, versions, count):
    """Send a pipeline of edits, and append the value after each to `versions`."""
    rng = random.Random(len(versions))
    with raw_redis(node) as call, closing(call.__self__.pipeline(transaction=False)) as pipeline:
        for _ in range(count):
            value, data = versions[-1], rng.randbytes(20)
            offset = rng.choice([rng.randrange(len(value)), len(value)])
            pipeline.setrange("bitmap", offset, data)
            versions.append(value[:offset] + data + value[offset + len(data) :])
        pipeline.execute()


def test_edits_reach_other_apis_the_history_on_disk_and_a_backup(tmp_path):
    versions = [bytes(100_000)]
    with running_cluster(tmp_path / "old", etcd=True) as cluster:
        with fastkv.connect(cluster.endpoints, timeout=60) as kv:
            kv.put("bitmap", versions[0])
            first = kv.get("bitmap").revision
        edit(cluster.leader(), versions, 30)
        for stop in ("stop", "kill"):
            for node in cluster:
                getattr(node, stop)()
            cluster.start()
            edit(cluster.followers()[0], versions, 30)
        assert int(cluster.wait_until_equal()["state_hash"], 16)
        with fastkv.connect(cluster.endpoints, timeout=60) as kv, kv.watch("bitmap", after=first) as changes:
            events = list(islice(changes, len(versions) - 1))
            assert [event.item.value for event in events] == versions[1:]
            assert kv.get("bitmap", revision=events[9].revision).value == versions[10]
            assert kv.get("bitmap").value == versions[-1]
        save(tmp_path / "backup", cluster.endpoints)
    with closing(new_cluster(tmp_path / "new", 1)) as new:
        assert restore(tmp_path / "backup", new, "node-1")[0] == 0
        new.start()
        with raw_redis(new.leader()) as call:
            assert call("GET", "bitmap") == versions[-1]
