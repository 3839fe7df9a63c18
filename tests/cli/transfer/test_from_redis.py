"""`fastkv import` takes over what a Redis has: from its address, or from its file."""

from __future__ import annotations

import subprocess
from contextlib import closing

import pytest

from fastkv.client import connect
from tests.cli.transfer.test_transfer import fastkv
from tests.e2e.cluster import running_cluster
from tests.faces.redis.real import RealRedis, installed

pytestmark = [pytest.mark.e2e, installed]


def test_strings_come_with_their_time_and_the_rest_is_named(tmp_path) -> None:
    redis = RealRedis(tmp_path)
    address = f"unix://{tmp_path}/redis.sock"
    try:
        with running_cluster(tmp_path, 1) as cluster:
            (node,) = cluster
            redis(b"mset", *(word for number in range(2500) for word in (b"n:%d" % number, b"\xff%d" % number)))
            redis(b"set", b"session", b"s", b"ex", b"1000")
            redis(b"rpush", b"jobs", b"1")
            status, out, errors = fastkv(node, "import", address)
            assert (status, out) == (1, b"2,501 new, 0 replaced, 0 unchanged, 1 refused\n")
            assert "'jobs': fastkv stores strings" in errors
            with connect(node.endpoint) as kv:
                assert {item.key: item.value for item in kv.scan("n:")} == {
                    b"n:%d" % number: b"\xff%d" % number for number in range(2500)
                }
                assert 900 < (kv.get("session").ttl or 0) <= 1000
                assert kv.get("n:1").ttl is None
            redis(b"del", b"jobs")
            assert fastkv(node, "import", address)[:2] == (0, b"0 new, 0 replaced, 2,501 unchanged, 0 refused\n")
    finally:
        redis.close()
    status, _, errors = fastkv(node, "import", address)
    assert status == 1
    assert "redis.sock" in errors


def test_what_redis_cli_has_fetched_needs_no_redis(tmp_path) -> None:
    file = tmp_path / "fetched.rdb"
    with closing(RealRedis(tmp_path)) as redis:
        redis(b"config", b"set", b"repl-diskless-sync-delay", b"0")
        redis(b"mset", b"k", b"v" * 100, b"", b"fastkv has no such key")
        redis(b"set", b"session", b"s", b"ex", b"1000")
        redis(b"set", b"for ages", b"s", b"ex", b"9999999999")
        fetch = ["redis-cli", "-s", tmp_path / "redis.sock", "--rdb"]
        subprocess.run([*fetch, file], check=True, timeout=60)
        piped = subprocess.run([*fetch, "-"], stdout=subprocess.PIPE, check=False, timeout=60).stdout
    with running_cluster(tmp_path, 1) as cluster, connect(cluster.endpoints) as kv:
        (node,) = cluster
        assert "ends too early" in fastkv(node, "import", "-", stdin=file.read_bytes()[:-1])[2]
        assert fastkv(node, "import", str(file))[:2] == (1, b"3 new, 0 replaced, 0 unchanged, 1 refused\n")
        assert (kv.get("k").value, kv.get("k").ttl) == (b"v" * 100, None)
        assert 0 < (kv.get("session").ttl or 0) <= 1000
        assert fastkv(node, "import", "-", stdin=piped)[1] == b"0 new, 0 replaced, 3 unchanged, 1 refused\n"
