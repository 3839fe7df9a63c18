"""On the ordinary port, the Redis commands without keys cover all shards."""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest
import redis

from fastkv._core.codes import Opcode, Status
from fastkv.api.redis.all_shards.keys import MIN_SCAN_COUNT
from fastkv.wire.resp import encode_command
from fastkv.wire.shards import Ask, Part, encode_part
from tests.framework.clients import raw_client, redis_client
from tests.framework.cluster import eventually
from tests.framework.security import add_user
from tests.shards.deployment import HIGH, LOW, MIDDLE, cluster_port, cluster_port_client, release, states

pytestmark = pytest.mark.e2e

TAGS = LOW, MIDDLE, HIGH
COMMANDS = [
    "DBSIZE", "KEYS *", "SCAN 0", "RANDOMKEY", "FLUSHALL", "FLUSHDB", "FUNCTION LIST", "FUNCTION FLUSH",
    "SCRIPT LOAD return", "SCRIPT FLUSH", "PUBSUB CHANNELS", "PUBSUB NUMSUB news", "PUBSUB NUMPAT", "PUBLISH news text",
    "SPUBLISH news text",
]  # fmt: skip


def library(name="lib", result=1):
    return f"#!lua name={name}\nredis.register_function('{name}_f', function() return {result} end)"


def one_shard(cluster, **options):
    return cluster_port_client(cluster.leader(), **options)


def fill(deployment, count, prefix="key:", db=0):
    keys = {f"{prefix}{number}".encode() for number in range(count)}
    with deployment.client(db=db) as kv:
        kv.put_many(dict.fromkeys(keys, b"v"))
    return keys


def errors_of(node, commands):
    """Send each command on a connection of its own, and return the texts of their errors."""

    def error_of(command):
        with redis_client(node) as client, pytest.raises(redis.RedisError) as caught:
            client.execute_command(*command.split())
        return f"{type(caught.value).__name__} {caught.value}"

    with ThreadPoolExecutor(len(commands)) as pool:
        return dict(zip(commands, pool.map(error_of, commands), strict=True))


def console(node, *words, query=""):
    headers = {"Content-Type": "application/x-resp"}
    return node.request("POST", f"/console/command{query}", encode_command(words), headers)[1]


@pytest.mark.parametrize("protocol", [2, 3])
def test_reads_and_flushes_cover_all_shards_of_the_selected_database(shards, protocol):
    keys, others = fill(shards, 600), fill(shards, 30, "other:", db=3)
    for node in shards.clusters[0].followers()[0], *shards.clusters[2]:
        with redis_client(node, protocol=protocol) as client, redis_client(node, protocol=protocol, db=3) as third:
            assert (client.dbsize(), third.dbsize()) == (600, 30)
            assert sorted(client.keys()) == list(client.scan_iter()) == sorted(keys)
            assert set(third.keys()) == set(third.scan_iter()) == others
            assert set(client.keys("*:?")) == set(client.scan_iter("*:?")) == {b"key:%d" % n for n in range(10)}
    with redis_client(node, protocol=protocol) as client, redis_client(node, protocol=protocol, db=3) as third:
        assert third.flushdb()
        assert (client.dbsize(), third.dbsize(), third.randomkey()) == (600, 0, None)
        fill(shards, 1, LOW, db=3)
        assert third.randomkey() == f"{LOW}0".encode()
        with one_shard(shards.clusters[2]) as own:
            assert 0 < own.dbsize() == len(own.keys()) < 600
        assert client.flushall()
        assert (client.keys(), third.keys(), client.scan()) == ([], [], (0, []))


def test_scan_filters_by_type_and_reports_invalid_options_as_redis_does(shards):
    fill(shards, 20)
    with shards.redis() as cluster, redis_client(shards.seed) as client:
        for tag in TAGS:
            cluster.rpush(tag, "element")
        cluster.execute_command("JSON.SET", f"{HIGH}document", "$", "1")
        assert set(client.scan_iter(_type="LIST")) == {tag.encode() for tag in TAGS}
        assert list(client.scan_iter(_type="ReJSON-RL")) == [f"{HIGH}document".encode()]
        assert list(client.scan_iter(f"{HIGH}d*")) == [f"{HIGH}document".encode()]
        assert len(client.execute_command("SCAN", 0, "MATCH", "x", "MATCH", "key:*", "COUNT", 2**63 - 1)[1]) == 20
    assert errors_of(shards.seed, ["SCAN x", "SCAN 0 COUNT 0", "SCAN 0 COUNT x", "SCAN 0 MATCH", "FLUSHALL NOW"]) == {
        "SCAN x": "ResponseError invalid cursor",
        "SCAN 0 COUNT 0": "ResponseError syntax error",
        "SCAN 0 COUNT x": "ResponseError value is not an integer or out of range",
        "SCAN 0 MATCH": "ResponseError syntax error",
        "FLUSHALL NOW": "ResponseError syntax error",
    }


def test_a_cursor_works_on_other_shards_although_its_key_was_deleted(shards):
    keys, cursor, found = fill(shards, 4 * MIN_SCAN_COUNT), 0, []
    with shards.client() as kv:
        for cluster in shards.clusters * 2:
            with redis_client(cluster.leader()) as client:
                cursor, page = client.scan(cursor)
            found += page
            if not cursor:
                break
            kv.delete(page[-1])
    assert (cursor, found) == (0, sorted(keys))


def test_the_callers_permissions_apply(shards):
    keys = fill(shards, 30, "mine:")
    fill(shards, 30, "secret:")
    add_user(shards.nodes, "mine", read=["mine:*"])
    with redis_client(*shards.clusters[1], "mine") as client:
        assert set(client.keys("mine:*")) == set(client.scan_iter("mine:*")) == keys
        for command in "KEYS *", "SCAN 0", "RANDOMKEY", "FLUSHALL", "FLUSHDB", "SCRIPT FLUSH":
            with pytest.raises(redis.exceptions.NoPermissionError):
                client.execute_command(*command.split())
        with pytest.raises(redis.exceptions.NoPermissionError):
            client.function_load(library())
        assert client.dbsize() == 60


def test_a_transaction_is_refused_as_a_whole(shards):
    with redis_client(shards.seed, single_connection_client=True) as client:
        for command in "DBSIZE", "KEYS *", "SCAN 0", "RANDOMKEY", "FLUSHALL", "FLUSHDB", "FUNCTION FLUSH":
            client.execute_command("MULTI")
            client.execute_command("APPEND", LOW, "v")
            with pytest.raises(redis.exceptions.ClusterCrossSlotError, match="covers all shards"):
                client.execute_command(*command.split())
            with pytest.raises(redis.exceptions.ExecAbortError):
                client.execute_command("EXEC")
        assert client.dbsize() == 0


@pytest.mark.parametrize("protocol", [2, 3])
def test_changes_of_functions_can_be_repeated_and_reads_show_a_difference(shards, protocol):
    _, b, c = shards.clusters
    with redis_client(*b, protocol=protocol) as client, one_shard(c, protocol=protocol) as third:
        assert client.function_flush()
        third.function_load(library())      # as if a load had reached only this shard
        for read in client.function_list, client.function_dump, client.function_stats:
            with pytest.raises(redis.ResponseError, match="the library 'lib' differs between shards"):
                read()
        assert client.function_list("other*") == []
        assert client.function_load(library()) == b"lib"
        assert client.function_list(withcode=True) == third.function_list(withcode=True) != []
        with pytest.raises(redis.ResponseError, match=r"^Library 'lib' already exists$"):
            client.function_load(library())

        payload = client.function_dump()
        third.function_delete("lib")
        assert client.function_delete("lib")
        with pytest.raises(redis.ResponseError, match=r"^Library not found$"):
            client.function_delete("lib")
        third.function_load(library(result=2))
        with pytest.raises(redis.ResponseError, match=r"UNCERTAIN .* 'lib' differs .* FUNCTION LOAD REPLACE"):
            client.function_load(library())
        assert client.function_restore(payload, "REPLACE")
        with shards.redis() as cluster:
            assert [cluster.fcall("lib_f", 1, tag) for tag in TAGS] == [1, 1, 1]
        assert client.function_flush()
        assert third.function_list() == []


def test_a_change_that_reaches_only_some_shards_is_uncertain_and_names_the_others(shards):
    with redis_client(shards.seed) as client, one_shard(shards.clusters[2]) as third:
        third.function_load(library().replace("name=lib", "name=rival"))
        with pytest.raises(redis.ResponseError, match=r"^UNCERTAIN .* shard c: ERR Function lib_f already exists$"):
            client.function_load(library())
        assert client.function_delete("rival")
        assert client.function_load(library()) == b"lib"
        assert client.function_flush()


def test_a_flush_changes_nothing_while_another_shard_is_paused(shards):
    keys = fill(shards, 30)
    with redis_client(shards.seed) as client, one_shard(shards.clusters[2]) as third:
        third.client_pause(600_000, all=False)
        try:
            with pytest.raises(redis.BusyLoadingError, match="shard c: CLIENT PAUSE"):
                client.flushall()
        finally:
            third.client_unpause()
        assert client.dbsize() == len(keys)


def test_scripts_are_loaded_and_flushed_on_all_shards(shards):
    with redis_client(*shards.clusters[1]) as client:
        digest = client.script_load("return 7")
        assert [client.evalsha(digest, 1, tag) for tag in TAGS] == [7, 7, 7]
        for is_cached in True, False:
            for cluster in shards.clusters:
                with one_shard(cluster) as own:
                    assert own.script_exists(digest) == [is_cached]
            assert client.script_flush()


def test_the_console_covers_all_shards_unless_it_names_one(shards):
    fill(shards, 3, LOW)
    fill(shards, 4, HIGH)
    replies = [console(shards.seed, "DBSIZE", query=query) for query in ("", "?shard=a", "?shard=c")]
    assert replies == [b":7\r\n", b":3\r\n", b":4\r\n"]


@pytest.mark.parametrize(
    ("body", "user", "status"),
    [
        (b"", None, Status.INVALID_REQUEST),
        (b"+OK\r\n", None, Status.INVALID_REQUEST),
        (encode_command([b"unknown"]), None, Status.INVALID_REQUEST),
        (encode_part(Part.COMMAND, []), None, Status.INVALID_REQUEST),
        (encode_part(Part.COMMAND, [b"blpop", b"list", b"0"]), None, Status.INVALID_REQUEST),
        (encode_part(Part.CURSOR, [b"x"]), None, Status.INVALID_REQUEST),
        (encode_part(Part.RECEIVERS, [b"cnews"]), "plain", Status.PERMISSION_DENIED),
    ],
)
def test_an_invalid_part_is_refused(shards, body, user, status):
    if user:
        add_user(shards.nodes, user, read=["*"])
    with raw_client(shards.seed, user) as client:
        assert client.ask(Opcode.SHARD, bytes([Ask.REDIS_COMMAND]) + body).code == status


@pytest.mark.needs("redis-cli")
def test_redis_cli_gets_no_shard_in_place_of_the_store(deployment, tmp_path):
    deployment.start(a=1, b=1)

    def download(port):
        command = ["redis-cli", "-p", str(port), "--rdb", str(tmp_path / "dump.rdb")]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    refused = download(deployment.seed.raft_port)
    assert refused.returncode
    assert "only one of the shards" in refused.stderr
    assert download(cluster_port(deployment.seed)).returncode == 0


def test_a_shard_that_is_down_is_named_and_nothing_is_done(deployment):
    a, b = deployment.start(a=1, b=1)
    keys = fill(deployment, 3 * MIN_SCAN_COUNT)
    with redis_client(*b) as client:
        client.function_load(library())
        cursor, page = client.scan()
    b.leader().kill()
    for command, error in errors_of(*a, COMMANDS).items():
        assert error.startswith("BusyLoadingError"), (command, error)
        assert "shard b" in error, (command, error)

    b.start()       # no node knows the cursor now
    deployment.wait_until_serving(a, b)
    with redis_client(*a) as client:
        assert (client.dbsize(), len(client.function_list())) == (len(keys), 1)
        assert page + client.scan(cursor, count=len(keys))[1] == sorted(keys)


@pytest.mark.long
def test_a_shard_that_is_frozen_is_named_and_nothing_is_done(deployment):
    (a,), (b,) = deployment.start(a=1, b=1)
    keys = fill(deployment, 30)
    with redis_client(a) as client:
        assert client.dbsize() == len(keys)
        with b.paused():
            for command, error in errors_of(a, COMMANDS).items():
                assert (error.startswith("BusyLoadingError"), "shard b" in error) == (True, True), (command, error)
        assert client.dbsize() == len(keys)


def test_an_election_on_another_shard_is_a_pause(deployment):
    a, b = deployment.start(a=1, b=3)
    keys = fill(deployment, 100)
    with redis_client(*a) as client:
        assert (client.dbsize(), client.publish("news", "text")) == (100, 0)
        b.leader().kill()
        assert (client.dbsize(), client.publish("news", "text")) == (100, 0)
        assert set(client.keys()) == set(client.scan_iter()) == keys
        assert client.flushall()
        assert client.dbsize() == 0


def test_a_connection_from_before_the_first_split_sees_each_key_once(deployment):
    a = deployment.add("a")
    a.start()
    keys, stopped = fill(deployment, 5000), Event()

    def read():
        rounds = 0
        while not stopped.is_set():
            assert client.dbsize() == len(keys)
            assert sorted(client.keys()) == list(client.scan_iter(count=1000)) == sorted(keys)
            assert client.function_load(library(f"lib{rounds}")) == b"lib%d" % rounds
            rounds += 1
        return rounds

    with redis_client(*a, single_connection_client=True) as client, ThreadPoolExecutor(1) as pool:
        reading = pool.submit(read)
        try:
            deployment.run("shard", "init", a.endpoints)
            deployment.wait_until_serving(a, deployment.split(a, deployment.add("b")))
        finally:
            stopped.set()
        assert reading.result() == len(client.function_list())
        assert client.dbsize() == len(keys)


def test_dbsize_leaves_out_the_moved_keys_that_the_source_still_has(deployment):
    (a,) = deployment.start(a=1)
    keys = fill(deployment, 3000)
    standby = deployment.begin(a, deployment.add("b"))
    standby.password_file.unlink()      # it cannot take over, so the source keeps the keys
    standby.start()
    release(a, standby)
    assert states(*a)["a"] == "released"
    with one_shard(a) as own, raw_client(*a) as client:
        reply = client.ask(Opcode.SHARD, bytes([Ask.REDIS_COMMAND]) + encode_part(Part.KEY_COUNT, []))
        assert int(reply.body[1:]) == len(own.keys()) < own.dbsize() == len(keys)
    deployment.run("shard", "split", "cancel")
    with redis_client(*a) as client:
        eventually(lambda: client.dbsize() == len(keys), ignoring=redis.RedisError)


@pytest.mark.long
def test_a_flush_is_uncertain_if_a_shard_stops_responding_during_it(deployment):
    a, b = deployment.start(a=1, b=1)
    count = len(fill(deployment, 300_000, HIGH))
    with redis_client(*a) as client, one_shard(b) as other, ThreadPoolExecutor(1) as pool:
        flush = pool.submit(client.flushall)
        eventually(lambda: other.dbsize() < count, every_s=0.001, what="the first batch")
        with b.leader().paused(), pytest.raises(redis.ResponseError, match=r"^UNCERTAIN .* shard b: "):
            flush.result()
        eventually(client.flushall, ignoring=redis.BusyLoadingError)
        assert client.dbsize() == 0
