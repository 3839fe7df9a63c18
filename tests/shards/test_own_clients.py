"""The Python client, the command line and HTTP on three shards, with TLS and authentication."""

import asyncio
import json
import subprocess

import pytest

import fastkv
from fastkv.client.router import Route
from tests.framework.clients import PASSWORD, binary_client, binary_options
from tests.framework.cluster import eventually
from tests.framework.security import add_user
from tests.shards.deployment import HIGH, LOW, MIDDLE

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("own shards")]

KEYS = [b"key:%05d" % number for number in range(7000)]


@pytest.mark.parametrize("tag", [LOW, MIDDLE, HIGH])
def test_keys_transactions_and_watches_find_their_shard(shards, tag):
    with shards.client() as kv, kv.watch(prefix=tag) as changes:
        revision = kv.put(f"{tag}name", "Ada", ttl=600)
        with kv.txn() as t:
            t.incr(f"{tag}count")
            t.delete(f"{tag}name")
        assert kv.get(f"{tag}name", revision=revision).text == "Ada"
        assert [item.key.decode() for item in kv.scan(prefix=tag)] == [f"{tag}count"]
        assert sorted(next(changes).kind for _ in range(3)) == ["delete", "put", "put"]
        assert kv.delete_prefix(tag) == 1


def test_bulk_calls_and_scans_cover_all_shards(shards):
    def first_call(call):       # before the client knows the shards
        with shards.client() as kv:
            return call(kv)

    assert first_call(lambda kv: kv.put_many({key: key for key in KEYS})).created == len(KEYS)
    for keys in KEYS, KEYS[:9]:
        assert [item.value for item in first_call(lambda kv, keys=keys: kv.get_many(keys))] == keys
    assert first_call(lambda kv: [item.value for item in kv.scan(prefix="key:")]) == KEYS
    assert first_call(lambda kv: [item.key for item in kv.scan(reverse=True, limit=4000)]) == KEYS[::-1][:4000]
    assert first_call(lambda kv: kv.delete_prefix("key:")) == len(KEYS)


def test_concurrent_calls_are_routed(shards):
    async def put_and_get():
        async with fastkv.AsyncClient(shards.seed.endpoint, timeout=60, **binary_options(shards.seed)) as kv:
            await asyncio.gather(*(kv.put(key, key) for key in KEYS[:500]))
            return [(item.value, item.version) for item in await asyncio.gather(*map(kv.get, KEYS[:500]))]

    assert asyncio.run(put_and_get()) == [(key, 1) for key in KEYS[:500]]


def test_what_cannot_be_sharded_says_why(shards):
    with shards.client() as kv, binary_client(shards.seed) as pinned:
        both = fastkv.Transaction()
        both.put(LOW, "1")
        both.otherwise.put(HIGH, "1")
        with pytest.raises(fastkv.CrossSlot, match="different hash slots"):
            kv.commit(both)
        with pytest.raises(fastkv.Sharded, match="no common order"), kv.watch(prefix="key:") as changes:
            next(changes)
        with pytest.raises(fastkv.Sharded, match="its own revisions"):
            list(kv.scan(revision=1))
        with pytest.raises(fastkv.Moved, match="slot 15495"):
            pinned.put(HIGH, "1")
        assert not list(kv.scan())
    assert "a split would divide their keys" in shards.refusal("lock", "nightly", "--", "true")
    assert "redis-benchmark --cluster" in shards.refusal("bench")


def test_the_command_line_routes_and_merges(shards):
    for key in "cab":
        shards.run("put", key, key.upper())
    assert shards.run("get", "a").strip() == "A"
    shards.run("inspect", "test")
    assert shards.run("scan", "").split() == shards.run("mget", *"abc").split() == list("aAbBcC")
    assert [line.split()[:3] for line in shards.run("shard", "status").splitlines()[1:]] == [
        ["a", "0-5460", "serving"], ["b", "5461-10921", "serving"], ["c", "10922-16383", "serving"],
    ]  # fmt: skip


@pytest.mark.needs("curl")
def test_curl_follows_the_redirects(shards):
    def curl(path, *options):
        access = ["--cacert", shards.ca, "-u", f"admin:{PASSWORD}", "--location-trusted", "-HX-Fastkv-Redirect: true"]
        return json.loads(subprocess.check_output(["curl", "-sg", *access, *options, shards.seed.http_url + path]))

    path, once = "/kv/%7Ba%7D%0D%0A%C3%BC%3F?db=1", ["-X", "PUT", "-d", "value", "-H", "Idempotency-Key: 1"]
    assert curl(path, *once)["revision"] == curl(path, *once)["revision"]
    assert curl(path).items() >= {"key": "{a}\r\nü?", "value": "value", "version": 1}.items()
    assert len(curl("/kv?prefix={a}&db=1")["items"]) == 1
    assert shards.seed.request("GET", path, None, {"X-Fastkv-Redirect": "true"})[0] == 307


def test_users_are_the_same_on_all_shards(shards):
    add_user([node for cluster in shards.clusters for node in cluster], "app", write=["app:*"], read=["app:*"])
    with shards.client("app") as kv:
        assert [kv.incr(f"app:{tag}") for tag in (LOW, MIDDLE, HIGH)] == [1, 1, 1]
        with pytest.raises(fastkv.PermissionDenied):
            kv.get(HIGH)
    (last,) = shards.clusters[2]
    shards.run("user", "remove", "app", "--endpoints", last.endpoint)
    eventually(lambda: last.request("GET", "/kv/app:{a}", None, {"Authorization": "Bearer app.secret"})[0] == 401)


def test_an_export_has_all_shards_although_its_node_has_just_restarted(shards, tmp_path, monkeypatch):
    """Such a node may not have applied its shard record until it has served a linearizable read."""
    status, describe, reads = fastkv.AsyncClient.status, Route.describe, []

    async def outdated_status(self, **options):
        return {name: value for name, value in (await status(self, **options)).items() if reads or name != "shards"}

    monkeypatch.setattr(fastkv.AsyncClient, "status", outdated_status)
    monkeypatch.setattr(Route, "describe", lambda *arguments: reads.append(arguments) or describe(*arguments))
    shards.run("export", "--format", "rdb", tmp_path / "dump.rdb")
    assert sorted(file.name for file in tmp_path.glob("dump*")) == ["dump-a.rdb", "dump-b.rdb", "dump-c.rdb"]


@pytest.mark.long
def test_an_export_is_imported_again(shards, tmp_path):
    with shards.redis() as client:
        client.mset_nonatomic(dict.fromkeys(KEYS[:200], "value"))
        for key in "abc":
            client.zadd(key, dict.fromkeys(KEYS if key == "a" else KEYS[:2], 1))
        client.function_load("#!lua name=lib\nredis.register_function('one', function() return 1 end)")
        shards.run("export", "", tmp_path / "all.jsonl")
        shards.run("export", "--format", "rdb", tmp_path / "dump.rdb")
        for files in ["all.jsonl"], ["dump-a.rdb", "dump-b.rdb", "dump-c.rdb"]:
            client.flushall()
            client.function_flush()
            for file in files:
                shards.run("import", tmp_path / file)
            assert (len(list(client.scan_iter())), [client.zcard(key) for key in "abc"]) == (203, [len(KEYS), 2, 2])
        assert [client.fcall("one", 1, key) for key in "abc"] == [1, 1, 1]
