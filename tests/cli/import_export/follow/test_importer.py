"""`fastkv import --follow` keeps an exact copy of a real Redis, or stops."""

import json
import re
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from fastkv.import_export.follow.target import STATE_KEY
from fastkv.net.ca import CertificateAuthority
from tests.api.redis.real_redis import NEWER_SERVERS, REDIS_8, REFERENCE, VALKEY_9, both_installed
from tests.cli.import_export.following import PATIENCE_S, Import, Source, everything, finish, run, running_redis
from tests.e2e.redis_collections import DEADLINE_MS, fill, raw_redis
from tests.framework.cluster import Node, eventually
from tests.redis.queues.cluster import queue_cluster
from tests.redis.queues.forwarder import Forwarder

pytestmark = [pytest.mark.e2e, both_installed, pytest.mark.xdist_group("cli-follow")]
long = pytest.mark.long

CHANGES = f"""
SET flushed 1; FLUSHALL; SELECT 3; SET flushed 1; MULTI; SET before 1; FLUSHDB; SET after 1; EXEC; SELECT 0
SET a 1 EX 5000; set b 1 nx px 5000000; SET b 2 XX GET KEEPTTL; SETEX c 5000 v; PSETEX d 5000000 v; GETEX d PERSIST
SET e 1; EXPIRE e 9000 NX; EXPIRE e 8000 LT; PEXPIREAT e {DEADLINE_MS} GT; GETEX a EX 7000; INCRBYFLOAT a 0.1; INCR b
MSETNX m 1 n 2; GETSET m 3; GETDEL n; APPEND m x; SETRANGE m 9 y; SETBIT bits 77 1; BITFIELD bits INCRBY u8 0 9
BITOP XOR xor bits m; SET gone 1; EXPIRE gone -1; RENAME c renamed; COPY a copied DB 2; COPY a db; MOVE e 1
RPUSH l 3 1 2 5 4; BLPOP l 0; BLMOVE l l2 LEFT RIGHT 0; LMPOP 1 l RIGHT; LINSERT l BEFORE 5 7; SORT l STORE sorted
SADD s a b c d e; SPOP s; SPOP s 2; SUNIONSTORE s2 s; HSET h f 1; HINCRBYFLOAT h f 1.5; HSETNX h g 1; EXPIRE h 5000
ZADD z 1 a 2 b 3 c; BZPOPMIN z 0; ZINCRBY z 0.1 b; ZMPOP 1 z MAX; ZRANGESTORE z2 z 0 -1; PUBLISH news hello
XADD x * f 1; XADD x MAXLEN ~ 100 LIMIT 10 * LIMIT 2; XADD x * f 3; XADD x * f 4; XGROUP CREATE x g 0
XREADGROUP GROUP g one COUNT 2 STREAMS x >; XREADGROUP GROUP g two COUNT 1 STREAMS x >; XAUTOCLAIM x g two 0 0 COUNT 1
XGROUP CREATE x quick 0; XREADGROUP GROUP quick c COUNT 3 NOACK STREAMS x >; XADD y * f 1; XTRIM y MAXLEN ~ 0 LIMIT 500
MULTI; INCR counter; SELECT 1; INCR counter; SELECT 0; EXEC; EVAL redis.call('SET','t',redis.call('TIME')[2]) 0
"""
SINCE_7_4 = """
HSET hash f 1 g 2 h 3; HEXPIRE hash 5000 NX FIELDS 2 f g; HINCRBYFLOAT hash f 1; HEXPIRE hash 0 FIELDS 1 h
SET twice v PXAT 4000000000000 PXAT 4100000000000; PFADD hll a; PFCOUNT hll; DEL hll; GEOADD geo NX CH 1 1 a
"""
IN_BOTH = """
SET if v; SET if w IFEQ v EX 5000; SET if ex IFEQ w KEEPTTL; SET if2 get EX 5000; SET if2 v GET IFEQ get
SET if3 ex EX 5000; SET if3 v IFEQ ex; MSETEX 2 m1 1 m2 2 NX EX 5000; MSETEX 1 m1 3 KEEPTTL XX
MSETEX 1 m3 1 EX 5000 EX 9000; HSETEX hash FNX EX 5000 FIELDS 2 i 1 j 2; HSETEX hash FXX KEEPTTL FIELDS 1 i 2
HGETEX hash PERSIST FIELDS 1 g; HGETEX hash EX 7000 FIELDS 2 f missing; HGETDEL hash FIELDS 1 j; MSET d1 v d2 v
"""
ONLY_IN_REDIS_8 = f"""
SET if n IFNE x KEEPTTL; SET m2 n IFDNE {"0" * 16} GET; SET d2 w IFDEQ <digest> PX 5000000; DELEX d1 IFEQ v; DELEX m
INCREX i BYINT 5 EX 5000; INCREX i BYFLOAT 0.5; XGROUP CREATE q g 0 MKSTREAM; XGROUP CREATE q h 0
{"XADD q KEEPREF MAXLEN ~ 100 LIMIT 500 1-* f v;" * 12} XREADGROUP GROUP g c STREAMS q >
XREADGROUP GROUP h c COUNT 10 STREAMS q >; XREADGROUP GROUP h d COUNT 1 CLAIM 0 STREAMS q >; XACK q h 1-3 1-4
XACKDEL q g ACKED IDS 2 1-2 1-3; XACKDEL q g IDS 1 1-5 DELREF; XDELEX q IDS 1 1-6; XDELEX q DELREF IDS 1 1-7
XACK q g 1-4; XTRIM q ACKED MAXLEN ~ 0 LIMIT 500; XADD q DELREF MINID 1-1 * f v
XACKDEL q g DELREF IDS 8000 {"0-1 " * 7999} 1-8; XDELEX q IDS 8000 {"0-1 " * 7999} 1-9 DELREF
"""
ONLY_IN_VALKEY = "DELIFEQ d1 v; HSETEX new NX EX 5000 FIELDS 1 f v; HSETEX hash XX PX 6000000 FIELDS 1 nx v"
NEWER_CHANGES = {REFERENCE: "", REDIS_8: IN_BOTH + ONLY_IN_REDIS_8, VALKEY_9: IN_BOTH + ONLY_IN_VALKEY}


@pytest.mark.parametrize("program", [REFERENCE, *NEWER_SERVERS])
def test_the_changes_of_newer_servers_arrive(node: Node, call: Any, program: str) -> None:
    with running_redis(program=program) as source, Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
        for text in filter(None, re.split("[;\n]", CHANGES + SINCE_7_4 + NEWER_CHANGES[program])):
            words = text.split()
            source.call(*(source.call("DIGEST", words[1]) if word == "<digest>" else word for word in words))
        importer.catch_up(source, node)
        assert ("warning: Redis does not replicate exactly" in importer.output) == (program == REDIS_8)
        assert run(node, source.url, "--cutover").exit_code == 0
        assert everything(node) == everything(source.url)
        assert source.info("sync_full") == "1"
        deadlines = ("HPEXPIRETIME", "hash", "FIELDS", 4, "f", "g", "i", "nx")
        assert call(*deadlines) == source.call(*deadlines)


@long
@pytest.mark.needs(REDIS_8, VALKEY_9)
@pytest.mark.parametrize(
    ("program", "command"),
    [
        (REDIS_8, "XADD s IDMP producer 1 * f v"), (REDIS_8, "XNACK s g FAIL IDS 1 1"),
        (REDIS_8, "XCFGSET s IDMP-DURATION 5"), (REDIS_8, "XIDMPRECORD s producer 1 1"),
        (REDIS_8, "ARSET k 0 v"), (REDIS_8, "VADD k VALUES 1 1 e"),
        (VALKEY_9, "GEOSEARCHSTORE k z BYPOLYGON 3 0 0 5 0 0 5"), (VALKEY_9, "SET a v IFEQ get GET KEEPTTL"),
    ],
)  # fmt: skip
def test_a_newer_command_without_an_equivalent_stops_it(node: Node, program: str, command: str) -> None:
    before = ["SET a get", "GEOADD z 1 1 m", "XADD s 1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"]
    with running_redis(program=program) as source, Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
        for text in (*before, command):
            source.call(*text.split())
        status, output = importer.wait()
    assert (status, "cannot apply {} '{}'".format(*command.split()) in output) == (1, True), output


@pytest.mark.long
def test_the_snapshot_and_every_kind_of_change_arrive(node: Node, source: Source) -> None:
    source.call("SET", "in the snapshot", "v")
    with Import(node.endpoint, source.url, "--follow", "--json") as importer:
        importer.catch_up(source, node)
        for command in CHANGES.strip().replace("\n", ";").split(";"):
            source.call(*command.split())
        fill(source.call)
        source.call("RPUSH", "long", *range(9000))
        source.call("ZADD", "long scores", "NX", "CH", *range(9000))
        importer.catch_up(source, node)
        importer.wait_for_output('"lag_bytes":0,"lag_s":0.0')
        assert finish(node.endpoint, source.url, "--cutover")[0] == 0
    assert everything(node) == everything(source.url)
    assert source.info("sync_full") == "1"


@long
@pytest.mark.parametrize("diskless", ["yes", "no"])
def test_a_snapshot_has_all_types_and_databases(node: Node, source: Source, diskless: str) -> None:
    source.call("CONFIG", "SET", "repl-diskless-sync", diskless)
    fill(source.call)
    source.call("MOVE", "list/large", 2)
    source.call("SET", "session", "v", "PX", 5_000_123)
    status, output = finish(node.endpoint, source.url, "--cutover")
    assert (status, "loaded 20 keys" in output) == (0, True), output
    assert everything(node) == everything(source.url)


def test_a_key_expires_only_when_redis_deletes_it(node: Node, source: Source, call: Any) -> None:
    with Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
        importer.process.send_signal(signal.SIGSTOP)
        script = """
            for _, key in ipairs(KEYS) do redis.call('SET', key, 1, 'PX', 1) end
            redis.call('PERSIST', KEYS[1]) redis.call('EXPIRE', KEYS[2], 5000)"""
        source.call("EVAL", script, 3, "kept", "renewed", "gone")
        eventually(lambda: not source.call("EXISTS", "gone"), within_s=PATIENCE_S, what="the deadline")
        importer.process.send_signal(signal.SIGCONT)
        importer.catch_up(source, node)
    assert sorted(call("KEYS", "*")) == [STATE_KEY, b"kept", b"renewed"]


@long
def test_a_key_is_loaded_although_its_deadline_has_passed(node: Node, call: Any) -> None:
    with running_redis("--rdb-key-save-delay", "3000000") as source:
        source.call("SET", "session", "v", "EX", 5000)
        with Import(node.endpoint, source.url, "--follow") as importer:
            while source.info("sync_full") == "0":
                source.call("PEXPIRE", "session", 2500)
            assert source.call("PERSIST", "session") == 1
            importer.catch_up(source, node)
    assert (call("GET", "session"), call("TTL", "session")) == (b"v", -1)


def test_a_broken_link_resumes_and_a_lost_backlog_reloads(node: Node, source: Source, call: Any) -> None:
    source.call("CONFIG", "SET", "repl-backlog-size", 16384)
    source.call("MSET", "deleted", 1, "counter", 0)
    with Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
        source.call("CLIENT", "KILL", "TYPE", "replica")
        source.call("INCR", "counter")
        importer.catch_up(source, node)
        assert (source.info("sync_full"), source.info("sync_partial_ok"), call("GET", "counter")) == ("1", "1", b"1")
        importer.process.send_signal(signal.SIGSTOP)
        source.call("CLIENT", "KILL", "TYPE", "replica")
        source.call("DEL", "deleted")
        for _ in range(20):
            source.call("SET", "large", "x" * 20_000)
        importer.process.send_signal(signal.SIGCONT)
        importer.wait_for_output("repl-backlog-size); loading a new snapshot")
        importer.catch_up(source, node)
    assert everything(node) == everything(source.url)


def library(name: str, function: str) -> str:
    return f"#!lua name={name}\nredis.register_function('{function}', function() return '{name}' end)"


@pytest.mark.parametrize("options", [(), pytest.param(("--source-db", "0"), marks=long)])
def test_a_second_snapshot_replaces_the_libraries_of_redis_only(
    node: Node, source: Source, call: Any, options: tuple[str, ...]
) -> None:
    def names() -> list[bytes]:
        return sorted(each[1] for each in call("FUNCTION", "LIST"))

    call("FUNCTION", "LOAD", library("own", "own"))
    source.call("FUNCTION", "LOAD", library("restored", "a"))
    payload = source.call("FUNCTION", "DUMP")
    source.call("FUNCTION", "FLUSH")
    source.call("FUNCTION", "LOAD", library("first", "b"))
    with Import(node.endpoint, source.url, *options, "--follow") as importer:
        importer.catch_up(source, node)
        source.call("FUNCTION", "LOAD", library("streamed", "c"))
        source.call("FUNCTION", "RESTORE", payload)
        importer.catch_up(source, node)
    assert names() == [b"first", b"own", b"restored", b"streamed"]
    with running_redis() as restarted:
        restarted.call("FUNCTION", "LOAD", library("renamed", "b"))
        with Import(node.endpoint, restarted.url, *options, "--follow", "--replace") as importer:
            importer.wait_for_output("loaded 0 keys")
            assert names() == [b"own", b"renamed"]
            restarted.call("FUNCTION", "RESTORE", payload, "FLUSH")
            importer.catch_up(restarted, node)
    assert names() == [b"own", b"restored"]


def test_another_library_of_the_same_name_is_replaced_only_on_request(node: Node, source: Source, call: Any) -> None:
    call("FUNCTION", "LOAD", library("shared", "ours"))
    source.call("FUNCTION", "LOAD", library("shared", "theirs"))
    result = run(node, source.url, "--cutover")
    assert (result.exit_code, "pass --replace" in result.stderr, call("FCALL", "ours", 0)) == (1, True, b"shared")
    assert (run(node, source.url, "--cutover", "--replace").exit_code, call("FCALL", "theirs", 0)) == (0, b"shared")


@contextmanager
def evicting(node: Node) -> Iterator[Any]:
    """Make database 1 a cache that is too small for COUNTERS."""
    with raw_redis(node, db=1) as call:
        call("CONFIG", "SET", "maxmemory", 30_000, "maxmemory-policy", "allkeys-lru")
        try:
            yield call
        finally:
            call("CONFIG", "SET", "maxmemory", 0, "maxmemory-policy", "noeviction")


COUNTERS = "redis.call('SELECT', 1) for n = 1, 1500 do redis.call('INCRBY', n, ARGV[1]) end"


@pytest.mark.long
def test_eviction_stops_it_before_a_value_is_wrong(node: Node, source: Source) -> None:
    source.call("EVAL", COUNTERS, 0, 1000)
    with Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
        with evicting(node) as call:
            eventually(lambda: call("DBSIZE") < 1500, within_s=PATIENCE_S, what="an eviction")
            source.call("EVAL", COUNTERS, 0, 1)
            status, output = importer.wait()
            assert (status, "--db 1 --policy noeviction" in output) == (1, True), output
            assert set(call("MGET", *range(1, 1501))) == {None, b"1000"}
    assert run(node, source.url, "--cutover").exit_code == 0
    with raw_redis(node, db=1) as call:
        assert set(call("MGET", *range(1, 1501))) == {b"1001"}


def test_a_snapshot_that_does_not_fit_into_a_cache_fails(node: Node, source: Source) -> None:
    source.call("EVAL", COUNTERS, 0, 1000)
    with evicting(node):
        result = run(node, source.url, "--cutover")
    assert "warning: database 1 has the eviction policy allkeys-lru" in result.stderr
    assert (result.exit_code, "keys have disappeared from database 1" in result.stderr) == (1, True), result.stderr


@long
def test_a_copy_that_has_lost_keys_can_be_detached(node: Node, source: Source, call: Any) -> None:
    source.call("MSET", "lost", 1, "kept", 1)
    with Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
    call("DEL", "lost")
    assert run(node, source.url, "--detach").exit_code == 1
    result = run(node, source.url, "--detach", "--allow-partial")
    assert (result.exit_code, "warning: keys have disappeared" in result.stderr) == (0, True), result.stderr


@long
def test_the_state_of_release_0_4_is_resumed(node: Node, source: Source, call: Any) -> None:
    source.call("FUNCTION", "LOAD", library("flushed", "f"))
    with Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
    state = json.loads(call("HGET", STATE_KEY, "state"))
    del state["libraries"], state["sentinels"], state["changed_offset"]
    call("DEL", STATE_KEY)
    call("HSET", STATE_KEY, "batch", "0123456789abcdef.7", "state", json.dumps(state))
    source.call("FUNCTION", "FLUSH")
    source.call("SET", "k", "v")
    assert run(node, source.url, "--cutover").exit_code == 0
    assert (call("GET", "k"), call("FUNCTION", "LIST"), source.info("sync_full")) == (b"v", [], "1")


@contextmanager
def counting(source: Source) -> Iterator[None]:
    """Keep making changes in database 1 that show any repetition or omission."""
    stop = threading.Event()

    def write() -> None:
        with raw_redis(source.url, db=1) as call:
            while not stop.wait(0.002):
                call("EVAL", "redis.call('RPUSH', 'numbers', redis.call('INCR', 'counter'))", 0)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


@pytest.mark.long
def test_a_lost_reply_and_a_killed_command_repeat_nothing(node: Node, source: Source) -> None:
    with counting(source), Forwarder([node.raft_port]) as forwarder:
        with Import(f"127.0.0.1:{forwarder.port}", source.url, "--follow") as importer:
            importer.catch_up(source, node)
            forwarder.intercept(rb"INCR.*applied", lambda: None)
            importer.wait_until(forwarder.intercepted.is_set, "a lost reply")
            importer.catch_up(source, node)
        with Import(node.endpoint, source.url, "--follow") as importer:
            importer.catch_up(source, node)
    assert finish(node.endpoint, source.url, "--cutover")[0] == 0
    assert everything(node) == everything(source.url)
    assert source.info("sync_full") == "1"


@long
def test_the_loss_of_nodes_repeats_nothing(tmp_path: Path, source: Source) -> None:
    with queue_cluster(tmp_path) as cluster:
        with counting(source), Import(cluster.leader().endpoint, source.url, "--follow") as importer:
            importer.catch_up(source, cluster.leader())
            for victims in ([cluster.leader()], *([each] for each in cluster), list(cluster)):
                for victim in victims:
                    victim.kill()
                if len(victims) == 1:
                    importer.catch_up(source, cluster.leader())
                else:
                    importer.wait_for_output("retrying")
                for victim in victims:
                    victim.start()
                importer.catch_up(source, cluster.leader())
        assert finish(cluster.endpoints, source.url, "--cutover")[0] == 0
        assert everything(cluster.leader()) == everything(source.url)
    assert source.info("sync_full") == "1"


@long
def test_following_continues_on_a_promoted_replica(node: Node, source: Source) -> None:
    with running_redis("--replicaof", "127.0.0.1", str(source.port)) as replica:
        assert "is a replica: run the command with" in finish(node.endpoint, replica.url, "--follow")[1]
        eventually(lambda: replica.info("master_link_status") == "up", within_s=PATIENCE_S, what="the replica")
        with Import(node.endpoint, source.url, "--follow") as importer:
            source.call("INCR", "counter")
            importer.catch_up(source, node)
        source.call("INCR", "counter")
        assert source.call("WAIT", 1, PATIENCE_S * 1000) == 1
        replica.call("REPLICAOF", "NO", "ONE")
        replica.call("INCR", "counter")
        assert finish(node.endpoint, replica.url, "--cutover")[0] == 0
        assert (everything(node), replica.info("sync_full")) == (everything(replica.url), "0")


@pytest.mark.parametrize(
    ("command", "message"),
    [
        (("APPEND", "list in fastkv", "x"), "cannot apply APPEND 'list in fastkv': WRONGTYPE"),
        pytest.param(("SWAPDB", 0, 1), "cannot apply SWAPDB '0': fastkv cannot swap databases", marks=long),
    ],
)
def test_a_change_that_cannot_be_applied_stops_it(
    node: Node, source: Source, call: Any, command: tuple[Any, ...], message: str
) -> None:
    source.call("SET", "k", "v")
    with Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
        call("RPUSH", "list in fastkv", "x")
        source.call(*command)
        status, output = importer.wait()
    assert (status, message in output) == (1, True), output
    assert "fastkv has no complete copy" in finish(node.endpoint, source.url, "--detach")[1]
    assert finish(node.endpoint, source.url, "--cutover")[0] == 0
    assert everything(node) == everything(source.url)


@long
def test_a_refused_batch_is_applied_after_the_quota_is_raised(node: Node, source: Source, call: Any) -> None:
    with Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
        call("CONFIG", "SET", "maxmemory", 100_000)
        try:
            for number in range(30):
                source.call("APPEND", f"key {number}", "x" * 10_000)
            status, output = importer.wait()
        finally:
            call("CONFIG", "SET", "maxmemory", 0)
    assert (status, "fastkv refused" in output, "OOM" in output) == (1, True, True), output
    assert finish(node.endpoint, source.url, "--cutover")[0] == 0
    assert (everything(node), source.info("sync_full")) == (everything(source.url), "1")


@long
def test_one_database_is_followed_beside_other_data(node: Node, source: Source, call: Any) -> None:
    call("SET", "another application's", "v")
    options = (source.url, "--source-db", "1", "--db", "2")
    assert "needs empty databases" in finish(node.endpoint, source.url, "--follow")[1]
    with Import(node.endpoint, *options, "--follow") as importer, raw_redis(source.url, db=1) as selected:
        importer.catch_up(source, node, db=2)
        selected("FLUSHALL")
        source.call("SET", "ignored", "v")
        selected("MSET", "kept", 1, "moved", 2)
        selected("MOVE", "moved", 0)
        selected("COPY", "kept", "copied", "DB", 1)
        importer.catch_up(source, node, db=2)
        assert set(everything(node)) == {(0, b"another application's"), (2, b"kept"), (2, b"copied")}
        source.call("MOVE", "ignored", 1)
        assert "the key comes from a database that is not followed" in importer.wait()[1]


@long
def test_tls_and_a_password_and_a_user_without_psync(node: Node, tmp_path: Path, call: Any) -> None:
    authority = CertificateAuthority.create(tmp_path / "certs", "tests", days=1)
    certificate, ca = authority.node("redis", "redis", [], days=1), tmp_path / "certs" / "ca.crt"
    with running_redis(password="a secret") as source:
        tls = ["tls-cert-file", str(certificate), "tls-key-file", str(certificate.with_suffix(".key"))]
        source.call("CONFIG", "SET", "port", 0, *tls, "tls-ca-cert-file", str(ca), "tls-auth-clients", "no")
        source.call("CONFIG", "SET", "tls-port", source.port)
        source.call("ACL", "SETUSER", "mover", "on", ">a secret", "+replconf", "+info", "+client|pause")
        source.call("SET", "k", "v")
        url = f"rediss://mover@127.0.0.1:{source.port}?ssl_ca_certs={ca}"
        status, output = finish(node.endpoint, url, "--follow", "--json", REDISCLI_AUTH="a secret")
        error = json.loads(output.splitlines()[-1])
        assert (status, error["code"]) == (1, "FOLLOW_FAILED")
        assert "does not allow PSYNC" in error["error"]
        assert "import again with --replace --delete" in error["error"]
        source.call("ACL", "SETUSER", "mover", "+psync")
        status, output = finish(node.endpoint, url, "--cutover", REDISCLI_AUTH="a secret")
        assert (status, call("GET", "k")) == (0, b"v"), output
