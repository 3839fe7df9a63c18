"""The offline way to fewer shards: export all shards, and import their files into a new deployment."""

import pytest

from tests.e2e.redis_collections import DEADLINE_MS, contents, fill, raw_redis
from tests.shards.deployment import HIGH, LOW, MIDDLE, Deployment

pytestmark = pytest.mark.e2e

DATABASES = (0, 3)
LIBRARY = "#!lua name=library\nredis.register_function('answer', function() return 42 end)"


def state_of(clusters):
    """Return the keys of all databases with their deadlines, and the deadline of a field."""
    found = {}
    for cluster in clusters:
        for db in DATABASES:
            with raw_redis(cluster.leader(), db=db) as call:
                for key, value in contents(call).items():
                    is_hash = value[0] == b"hash"
                    field_ms = call("HPEXPIRETIME", key, "FIELDS", 1, "expiring")[0] if is_hash else 0
                    found[db, key] = value, round(field_ms, -5)
    return found


@pytest.mark.parametrize("sizes", [{"x": 1, "y": 1}, pytest.param({}, marks=pytest.mark.long)], ids=["two", "one"])
def test_the_rdb_files_of_three_shards_fill_fewer(deployment, tmp_path, sizes):
    old = deployment.start(a=1, b=1, c=1)
    for cluster, tag in zip(old, (LOW, MIDDLE, HIGH), strict=True):
        for db in DATABASES:
            with raw_redis(cluster.leader(), db=db) as call:
                fill(lambda *words, tag=tag: call(*(tag + w if "/" in str(w)[:7] else w for w in words)), 30)
                call("SET", f"{tag}string", db, "PXAT", DEADLINE_MS)
                call("HSET", f"{tag}fields", "expiring", 1, "permanent", 2)
                call("HPEXPIREAT", f"{tag}fields", DEADLINE_MS, "FIELDS", 1, "expiring")
                call("FUNCTION", "LOAD", "REPLACE", LIBRARY)
    deployment.run("export", "--format", "rdb", tmp_path / "dump.rdb")

    (tmp_path / "new").mkdir()
    with Deployment(tmp_path / "new") as target:
        new = target.start(**sizes) if sizes else [target.add("x")]
        if not sizes:
            new[0].start()
        files = sorted(tmp_path.glob("dump-*.rdb"))
        for file in files:
            target.run("import", file)
        assert (len(files), len(state_of(old))) == (3, 3 * len(DATABASES) * 21)
        assert state_of(new) == state_of(old)
        for cluster in new:
            with raw_redis(cluster.leader()) as call:
                assert call("FCALL", "answer", 0) == 42
