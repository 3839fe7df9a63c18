"""`fastkv export --format rdb` and `redis-cli --rdb`: a real Redis loads the file, and has the same contents."""

import json
import socket
import ssl
import subprocess
import threading
from base64 import b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
import redis
from click.testing import CliRunner

import fastkv
from fastkv.cli import cli
from fastkv.net.ca import CertificateAuthority
from fastkv.net.certificates import WILDCARD_NODE
from tests.api.redis.real_redis import NEWER_SERVERS, REDIS_8, RealRedis, both_installed, redis_7_0, request
from tests.cli.import_export.command import fastkv as fastkv_command
from tests.cli.import_export.command import run
from tests.e2e.redis_collections import DEADLINE_MS, contents, fill, raw_redis
from tests.framework.cluster import Cluster, Node, eventually, running_cluster
from tests.storage.postgres.server import PASSWORD

pytestmark = [pytest.mark.e2e, both_installed, pytest.mark.needs("redis-cli"), pytest.mark.xdist_group("cli-rdb")]
each_server = pytest.mark.parametrize("program", ["redis-server", *NEWER_SERVERS])

ABORTED = "backup transfer aborted"
START_SYNC = request((b"replconf", b"capa", b"eof", b"rdb-only", b"1")) + request((b"sync",))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    extra = "limits: {request_memory_bytes: 67108864}\nbackup: {max_concurrent: 4}"
    with running_cluster(tmp_path_factory.mktemp("rdb"), extra=extra) as started:
        yield started


@pytest.fixture
def follower(cluster: Cluster) -> Node:
    return cluster.followers()[0]


@pytest.fixture
def call(cluster: Cluster) -> Iterator[Any]:
    with raw_redis(cluster.leader(), single_connection_client=True) as execute:
        execute("FLUSHALL")
        yield execute


def redis_cli_rdb(node: Node, file: Path) -> subprocess.CompletedProcess[str]:
    command = ["redis-cli", "-h", "127.0.0.1", "-p", str(node.raft_port), "--rdb", str(file)]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)


@contextmanager
def loaded(directory: Path, program: str = "redis-server") -> Iterator[Any]:
    """Start a Redis on the `dump.rdb` in a directory, if it has one."""
    with (
        closing(RealRedis(directory, 16, ["--sanitize-dump-payload", "yes"], program)),
        raw_redis(f"unix://{directory}/redis.sock", single_connection_client=True) as execute,
    ):
        yield execute


def all_contents(call: Any) -> dict[int, Any]:
    found = {db: (call("SELECT", db), contents(call))[1] for db in range(16)}
    call("SELECT", 0)
    return found


def fill_databases(call: Any) -> int:
    """Write all types to database 0, and some to others. Return the number of keys."""
    fill(call)
    for db in (15, 1, 0):
        call("SELECT", db)
        call("MSET", b"\xff\0", b"\0binary", "k" * 65_000, db, "empty", "")
        call("SET", "expiring", "v", "PXAT", DEADLINE_MS + db)
        call("RPUSH", "long", *range(db, 2000))
    return 19 + 3 * 5


@pytest.mark.parametrize("tool", ["fastkv", "redis-cli"])
def test_redis_loads_equal_contents(call: Any, follower: Node, tmp_path: Path, tool: str) -> None:
    count = fill_databases(call)
    if tool == "fastkv":
        result = run(follower, "export", "--format", "rdb", tmp_path / "dump.rdb")
        assert (result.exit_code, result.stdout, result.stderr) == (0, f"{count} keys\n", "")
    else:
        done = redis_cli_rdb(follower, tmp_path / "dump.rdb")
        assert done.returncode == 0, done.stderr
    with loaded(tmp_path) as real:
        assert all_contents(real) == all_contents(call)


@pytest.mark.long
def test_the_format_follows_from_the_name_and_can_be_imported(call: Any, follower: Node, tmp_path: Path) -> None:
    count, file = fill_databases(call), tmp_path / "all.rdb"
    assert json.loads(run(follower, "export", "", file, "--json").stdout) == {"keys": count, "file": str(file)}
    result = CliRunner().invoke(cli, ["import", str(file), "--dry-run", "--endpoints", follower.endpoint])
    assert result.stdout.startswith(f"0 new, 0 replaced, {count} unchanged, 0 refused"), result.output


def test_an_empty_cluster_is_written_to_standard_output(call: Any, follower: Node, tmp_path: Path) -> None:
    (tmp_path / "dump.rdb").write_bytes(run(follower, "export", "--format", "rdb").stdout_bytes)
    with loaded(tmp_path) as real:
        assert real("DBSIZE") == 0


def test_a_leased_key_expires_with_a_warning(call: Any, follower: Node, tmp_path: Path) -> None:
    with fastkv.connect(follower.endpoint, timeout=60) as kv, kv.lease(100_000) as lease:
        kv.put("lock", "holder", lease=lease)
        assert "the keys with a lease (1) expire" in run(follower, "export", "", tmp_path / "dump.rdb").stderr
    with loaded(tmp_path) as real:
        assert 90_000 < real("TTL", "lock") <= 100_001


def version_of(program: str) -> str:
    return subprocess.check_output([program, "--version"], text=True)


def add_unportable_stream(call: Any) -> None:
    call("XADD", "unportable", "1-1", "f", b"x" * 16_378)
    call("XADD", "unportable", "2-1", b"f" * 2_097_146, "x")


@each_server
def test_the_target_reads_every_value(call: Any, follower: Node, tmp_path: Path, program: str) -> None:
    add_unportable_stream(call)
    call("HSET", "hash", "f", "v")
    result = run(follower, "export", "", tmp_path / "dump.rdb", "--target", version_of(program))
    assert "streams have values (2) of a length" in result.stderr
    with loaded(tmp_path, program) as real:
        for command in ("XRANGE unportable - +", "XREVRANGE unportable + -", "HGETALL hash"):
            assert real(*command.split()) == call(*command.split())


@each_server
def test_without_a_target_a_server_reads_or_refuses(call: Any, follower: Node, tmp_path: Path, program: str) -> None:
    add_unportable_stream(call)
    payload, entries = call("DUMP", "unportable"), call("XRANGE", "unportable", "-", "+")
    with closing(RealRedis(tmp_path, program=program)) as server:
        reply = server(b"restore", b"k", b"0", payload)
        assert reply.startswith(b"+OK" if program == REDIS_8 else b"-ERR DUMP payload version")
        assert server(b"xrange", b"k", b"-", b"+").startswith(b"*")
    call("RESTORE", "unportable", 0, payload, "REPLACE")
    file = tmp_path / "dump.rdb"
    assert "the file is for Redis 8.8 or later" in run(follower, "export", "", file).stderr
    result = CliRunner().invoke(cli, ["import", str(file), "--dry-run", "--endpoints", follower.endpoint])
    assert result.stdout.startswith("0 new, 0 replaced, 1 unchanged"), result.output
    if program == REDIS_8:
        with loaded(tmp_path, program) as real:
            assert real("XRANGE", "unportable", "-", "+") == entries
    else:
        command = [program, "--port", "0", "--unixsocket", "redis.sock"]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
        assert "Can't handle RDB format version" in done.stdout


@each_server
def test_the_setting_names_the_target_of_dump_and_redis_cli(tmp_path: Path, program: str) -> None:
    extra = f"server: {{redis_rdb_target: '{version_of(program).strip()}'}}"
    with running_cluster(tmp_path, 1, extra=extra) as single, raw_redis(node := single.leader()) as ours:
        add_unportable_stream(ours)
        ours("HSET", "hash", "f", "v")
        reads = [("XRANGE", "unportable", "-", "+")]
        if program != "redis-server":
            ours("HPEXPIREAT", "hash", DEADLINE_MS, "FIELDS", 1, "f")
            reads.append(("HPEXPIRETIME", "hash", "FIELDS", 1, "f"))
        assert redis_cli_rdb(node, tmp_path / "dump.rdb").returncode == 0
        with loaded(tmp_path, program) as real:
            for name, key, *rest in reads:
                real("RESTORE", "copy", 0, ours("DUMP", key), "REPLACE")
                assert real(name, key, *rest) == real(name, "copy", *rest) == ours(name, key, *rest)


def test_a_target_without_field_ttls_is_refused(call: Any, follower: Node, tmp_path: Path) -> None:
    call("HSET", "hash", "f", "v")
    call("HEXPIRE", "hash", 1000, "FIELDS", 1, "f")
    result = run(follower, "export", "", tmp_path / "dump.rdb", "--target", "Valkey 8.1")
    assert (result.exit_code, (tmp_path / "dump.rdb").exists()) == (2, False)
    assert "which valkey-8.1 cannot load" in result.stderr


@pytest.mark.parametrize("options", [["prefix", "-"], ["--db", "1"], ["--consistency", "stale"]])
def test_a_part_of_the_keys_cannot_be_selected(follower: Node, options: list[str]) -> None:
    result = run(follower, "export", "--format", "rdb", *options)
    assert (result.exit_code, result.stdout) == (2, "")
    assert "an RDB file has the current keys of all databases" in result.stderr


def test_the_file_is_one_state_although_large_collections_change(call: Any, follower: Node, tmp_path: Path) -> None:
    for number in range(24):
        call("RPUSH", "a", *(b"%d/%d/" % (number, each) + bytes(10_000) for each in range(100)))
    with pytest.raises(redis.ResponseError, match=r"limits\.request_memory_bytes"):
        call("DUMP", "a")
    stop, moves = threading.Event(), []
    move = "redis.call('LMOVE', 'a', 'z', 'LEFT', 'RIGHT'); return redis.call('INCR', 'moves')"

    def keep_moving() -> None:
        while not stop.wait(0.005) and len(moves) < 2000:
            moves.append(call("EVAL", move, 0))

    mover = threading.Thread(target=keep_moving)
    mover.start()
    try:
        acknowledged = eventually(lambda: len(moves), within_s=60, what="a move")
        assert run(follower, "export", "", tmp_path / "dump.rdb").exit_code == 0
    finally:
        stop.set()
        mover.join()
    with loaded(tmp_path) as real:
        assert acknowledged <= int(real("GET", "moves")) == real("LLEN", "z")
        elements = real("LRANGE", "z", 0, -1) + real("LRANGE", "a", 0, -1)
    assert elements == [b"%d/%d/" % divmod(number, 100) + bytes(10_000) for number in range(2400)]


@pytest.mark.long
def test_a_stalled_reader_keeps_its_state_and_blocks_nobody(call: Any, follower: Node, tmp_path: Path) -> None:
    for number in range(24):
        call("SET", f"key/{number}", bytes(1 << 20))
    call("RPUSH", "last", *range(5000))
    with socket.create_connection(("127.0.0.1", follower.raft_port), 60) as client, client.makefile("rb") as stream:
        client.sendall(START_SYNC)
        mark = next(line for line in stream if line.startswith(b"$EOF:"))[5:-2]
        call("FLUSHALL")
        assert run(follower, "export", "", tmp_path / "later.rdb").stdout == "0 keys\n"      # after another checkpoint
        data = stream.read()
    assert data.endswith(mark)
    (tmp_path / "dump.rdb").write_bytes(data.removesuffix(mark))
    with loaded(tmp_path) as real:
        assert (real("DBSIZE"), real("LLEN", "last")) == (25, 5000)


@pytest.mark.long
def test_abandoned_transfers_count_as_backups_until_they_close(call: Any, follower: Node, tmp_path: Path) -> None:
    for number in range(24):
        call("SET", f"key/{number}", bytes(1 << 20))
    aborted = follower.log_text().count(ABORTED)
    with ExitStack() as stack:
        for _ in range(4):
            client = stack.enter_context(socket.create_connection(("127.0.0.1", follower.raft_port), 60))
            client.sendall(START_SYNC)
            assert any(line.startswith(b"$EOF:") for line in stack.enter_context(client.makefile("rb")))
        assert "too many backups on this node" in redis_cli_rdb(follower, tmp_path / "dump.rdb").stderr
    eventually(lambda: follower.log_text().count(ABORTED) == aborted + 4, within_s=60, what="four aborts")
    assert redis_cli_rdb(follower, tmp_path / "dump.rdb").returncode == 0


def test_a_replica_gets_an_error_and_no_data(call: Any, follower: Node, tmp_path: Path) -> None:
    call("SET", "key", "value")
    with closing(redis_7_0(tmp_path)) as replica:
        replica(b"replicaof", b"127.0.0.1", b"%d" % follower.raft_port)
        replica.wait_for_log("aborted replication with an error: ERR fastkv does not support Redis replicas")
        assert b"master_link_status:down" in replica(b"info", b"replication")
        assert replica(b"dbsize") == b":0\r\n"


def test_redis_migrates_keys_to_a_node(call: Any, follower: Node, tmp_path: Path) -> None:
    with loaded(tmp_path) as real:
        fill(real)
        expected = contents(real)
        assert real("MIGRATE", "127.0.0.1", follower.raft_port, "", 3, 60_000, "KEYS", *expected) == b"OK"
        assert real("DBSIZE") == 0
    call("SELECT", 3)
    assert contents(call) == expected


@pytest.mark.long
def test_a_broken_transfer_leaves_no_file(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, extra="backup: {max_bytes_per_s: 1048576}") as (node,):
        with raw_redis(node) as call:
            call("SET", "key", bytes(30 << 20))
        file, partial = tmp_path / "dump.rdb", tmp_path / "dump.rdb.partial"
        with ThreadPoolExecutor() as threads:
            result = threads.submit(fastkv_command, node, "export", "", file)
            eventually(lambda: partial.exists() and partial.stat().st_size, within_s=60, what="the first bytes")
            assert node.stop() == 0
            status, _, errors = result.result()
    assert status != 0
    assert "the RDB transfer failed after" in errors
    assert not file.exists()


@pytest.mark.long
def test_the_backup_permission_is_required_over_tls(tmp_path: Path) -> None:
    certs = tmp_path / "certs"
    CertificateAuthority.create(certs, "tests", days=1).node(f"test-{tmp_path.name}", WILDCARD_NODE, [], days=1)
    tls = f'tls: {{ca: "{certs}/ca.crt", cert: "{certs}/nodes.crt", key: "{certs}/nodes.key"}}\n'
    with Cluster(tmp_path, 1, extra=tls) as cluster:
        (node,) = cluster
        node.tls = ssl.create_default_context(cafile=certs / "ca.crt")
        cluster.start()
        with fastkv.connect(node.endpoint, tls=certs / "ca.crt", timeout=60) as kv:
            kv.put("key", bytes(3 << 20))
            kv.admin({"do": "rules", "set": "role", "name": "reader", "read": ["*"]})
            kv.admin({"do": "rules", "set": "role", "name": "saver", "rights": ["backup"]})
            for name in ("admin", "reader", "saver"):
                kv.admin({"do": "rules", "set": "user", "name": name, "roles": [name], "password": "long password"})
        assert node.stop() == 0
        cluster.configure(auth={"enabled": True})
        node.headers["Authorization"] = "Basic " + b64encode(b"admin:long password").decode()
        cluster.start()
        arguments = ("", tmp_path / "dump.rdb", "--ca", certs / "ca.crt", "--json")
        anonymous = run(node, "export", *arguments)
        reader = run(node, "export", *arguments, FASTKV_USER="reader", FASTKV_PASSWORD="long password")
        assert "UNAUTHENTICATED" in anonymous.output
        assert "PERMISSION_DENIED" in reader.output
        assert not (tmp_path / "dump.rdb").exists()
        assert run(node, "export", *arguments, FASTKV_USER="saver", FASTKV_PASSWORD="long password").exit_code == 0
    with loaded(tmp_path) as real:
        assert real("STRLEN", "key") == 3 << 20


@pytest.mark.long
def test_a_node_with_postgresql_writes_the_file(server: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KV_DB_PASSWORD", PASSWORD)
    extra = f"storage: {{engine: postgres, postgres: {{host: 127.0.0.1, port: {server.port}, schema: rdb_file}}}}"
    with running_cluster(tmp_path, 1, extra=extra) as cluster, raw_redis(cluster.leader()) as call:
        fill(call)
        assert run(cluster.leader(), "export", "", tmp_path / "dump.rdb").exit_code == 0
        with loaded(tmp_path) as real:
            assert contents(real) == contents(call)
