"""redis-cli, redis-py, ioredis and node-redis work unchanged, and Django's own tests of its cache pass."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import redis
from django.core.cache.backends.redis import RedisCache

from fastkv._core.codes import MAX_KEYS_PER_ENTRY
from tests.framework.cluster import Cluster

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("redis clients")]

DJANGO = "6.1.4"
SETTINGS = """
import os
import shutil
from test_sqlite import *
CACHES = {
    "default": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"},
    "redis": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": os.environ["REDIS_URL"]},
}
"""


def cli(cluster: Cluster, *arguments: str, timeout_s: float = 60) -> str:
    """What redis-cli prints."""
    port = next(iter(cluster)).raft_port
    done = subprocess.run(
        ["redis-cli", "-p", str(port), *arguments], capture_output=True, text=True, timeout=timeout_s, check=False
    )
    return done.stdout + done.stderr


@pytest.mark.needs("redis-cli")
def test_redis_cli(cluster: Cluster, nodes: list[redis.Redis]) -> None:
    nodes[0].flushall()
    assert cli(cluster, "set", "greeting", "hello") == "OK\n"
    assert cli(cluster, "-3", "get", "greeting") == "hello\n"
    nodes[1].mset({f"user:{number}": "x" * number for number in range(100)})
    assert len(cli(cluster, "--scan", "--pattern", "user:*").splitlines()) == 100
    assert 'Biggest string found \'"user:99"\' has 99 bytes' in cli(cluster, "--bigkeys")
    with subprocess.Popen(
        ["stdbuf", "-oL", "redis-cli", "-p", str(next(iter(cluster)).raft_port), "--stat"], stdout=subprocess.PIPE
    ) as stat:
        assert stat.stdout is not None
        lines = [stat.stdout.readline() for _ in range(3)]
        stat.terminate()
    assert lines[2].split()[0] == b"101"


def test_redis_py_from_node_to_node(nodes: list[redis.Redis]) -> None:
    one, two, three = nodes
    one.flushall()
    one.set("a", "1", ex=100)
    assert two.incr("a") == 2
    assert 0 < three.ttl("a") <= 100
    with three.pipeline() as asked:
        asked.watch("a")
        two.set("a", "5")
        asked.multi()
        asked.incr("a")
        with pytest.raises(redis.WatchError):
            asked.execute()
    assert list(one.scan_iter("a*")) == [b"a"]
    assert one.info()["loading"] == 0


def test_messages_reach_clients_of_other_nodes(nodes: list[redis.Redis]) -> None:
    one, two, three = nodes
    with two.pubsub() as named, three.pubsub() as alike, three.pubsub() as notices:
        named.subscribe("news")
        alike.psubscribe("n*")
        notices.subscribe("__keyevent@0__:expired")
        for each in (named, alike, notices):
            assert each.get_message(timeout=30)["data"] == 1      # it listens from now on
        one.publish("news", "hello")
        one.set("short", "", px=10)
        heard = [each.get_message(timeout=30) for each in (named, alike, notices)]
    assert [each["data"] for each in heard] == [b"hello", b"hello", b"short"]
    assert heard[1]["pattern"] == b"n*"


def test_more_keys_than_one_command_may_delete_are_flushed(nodes: list[redis.Redis]) -> None:
    for first in range(0, MAX_KEYS_PER_ENTRY + 1, 1000):
        nodes[0].mset({f"{number}": "" for number in range(first, first + 1000)})
    assert nodes[1].dbsize() > MAX_KEYS_PER_ENTRY
    nodes[1].flushall()
    assert nodes[2].dbsize() == 0


def test_redis_py_and_django_use_the_database_of_their_url(cluster: Cluster, nodes: list[redis.Redis]) -> None:
    nodes[0].flushall()
    first, second, _ = (f"redis://127.0.0.1:{node.raft_port}/1" for node in cluster)
    cache, key, value = RedisCache(first, {}), "k" * 200, bytes(2 << 20)
    cache.set(key, value)
    assert cache.get(key) == value
    with redis.Redis.from_url(second) as one:
        assert (one.dbsize(), nodes[2].dbsize()) == (1, 0)
        long_key, largest = "k" * 65_000, bytes(4 << 20)
        assert one.eval("return redis.call('set', KEYS[1], ARGV[1], 'ex', 1000)", 1, long_key, largest) == b"OK"
        assert one.lcs(long_key, "missing") == b""
        with one.pipeline(transaction=False) as pipeline:
            for _ in range(12):
                pipeline.get(long_key)
            assert all(each == largest for each in pipeline.execute())
        assert one.move(long_key, 0)
        assert 0 < nodes[2].ttl(long_key) <= 1000
        cache.clear()
        assert (one.dbsize(), nodes[2].dbsize()) == (0, 1)


@pytest.mark.long
def test_ioredis_never_falls_back_to_database_0(cluster: Cluster, nodes: list[redis.Redis], modules: Path) -> None:
    nodes[0].flushall()
    command = ["node", "selecting.mjs", str(next(iter(cluster)).raft_port), "1", "16"]
    done = subprocess.run(command, cwd=modules, capture_output=True, text=True, timeout=60, check=True)
    written, refused = json.loads(done.stdout)
    assert written == "OK"
    assert "no database is selected" in refused
    assert nodes[1].dbsize() == 0
    assert list(nodes[1].info("keyspace")) == ["db1"]


@pytest.mark.parametrize("client", ["ioredis", "node-redis"])
def test_clients_of_node(cluster: Cluster, nodes: list[redis.Redis], modules: Path, client: str) -> None:
    nodes[0].flushall()
    command = ["node", "clients.mjs", client, cluster.name, *(str(node.raft_port) for node in cluster)]
    done = subprocess.run(command, cwd=modules, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == {
        "set": "OK",
        "incr": 2,
        "mget": ["2", None],
        "multi": 3,
        "heard": "hello",
        "scanned": ["x", "y"],
        "sentinel": "3",
    }


@pytest.mark.timeout(600)
@pytest.mark.long
def test_django_s_own_tests_of_its_cache(cluster: Cluster, tmp_path: Path) -> None:
    download = ["pip", "download", "--no-deps", "--no-binary=:all:", "--no-build-isolation", f"django=={DJANGO}"]
    subprocess.run([sys.executable, "-m", *download], cwd=tmp_path, check=True, capture_output=True, timeout=280)
    shutil.unpack_archive(tmp_path / f"django-{DJANGO}.tar.gz", tmp_path)
    (tmp_path / "redis_settings.py").write_text(SETTINGS)
    django = tmp_path / f"django-{DJANGO}"
    environment = {
        **os.environ,
        "REDIS_URL": f"redis://127.0.0.1:{next(iter(cluster)).raft_port}",      # one test sets its own database
        "PYTHONPATH": f"{tmp_path}:{django}:{django}/tests",
    }
    command = [sys.executable, "runtests.py", "cache.tests.RedisCacheTests"]
    command += ["--settings=redis_settings", "--parallel=1"]
    done = subprocess.run(
        command, cwd=django / "tests", env=environment, capture_output=True, text=True, timeout=280, check=False
    )
    assert done.returncode == 0, done.stderr
    assert "Ran 71 tests" in done.stderr
