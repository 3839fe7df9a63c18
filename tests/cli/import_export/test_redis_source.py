"""`fastkv import` takes over what a Redis has: from its address, or from its file."""

import subprocess
from contextlib import ExitStack, closing

import pytest

from fastkv.chaos.local.ports import free_ports
from fastkv.client import connect
from fastkv.net.ca import CertificateAuthority
from tests.api.redis.real_redis import both_installed, redis_7_0
from tests.cli.import_export.command import fastkv
from tests.cli.import_export.following import running_redis
from tests.cli.in_process import run
from tests.framework.cluster import eventually, running_cluster

pytestmark = [pytest.mark.e2e, both_installed]


@pytest.mark.long
def test_keys_keep_their_ttl(tmp_path) -> None:
    redis = redis_7_0(tmp_path)
    address = f"unix://{tmp_path}/redis.sock"
    try:
        with running_cluster(tmp_path, 1) as cluster:
            (node,) = cluster
            redis(b"mset", *(word for number in range(2500) for word in (b"n:%d" % number, b"\xff%d" % number)))
            redis(b"set", b"session", b"s", b"ex", b"1000")
            redis(b"rpush", b"jobs", b"1")
            status, out, errors = fastkv(node, "import", address)
            assert (status, out) == (0, b"2,502 new, 0 replaced, 0 unchanged, 0 refused\n"), errors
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


@pytest.mark.long
def test_an_rdb_file_from_redis_cli_needs_no_redis(tmp_path) -> None:
    file = tmp_path / "fetched.rdb"
    with closing(redis_7_0(tmp_path)) as redis:
        redis(b"config", b"set", b"repl-diskless-sync-delay", b"0")
        redis(b"mset", b"k", b"v" * 100, b"", b"fastkv has no such key")
        redis(b"set", b"session", b"s", b"ex", b"1000")
        redis(b"set", b"for ages", b"s", b"ex", b"9999999999")
        fetch = ["redis-cli", "-s", tmp_path / "redis.sock", "--rdb"]
        subprocess.run([*fetch, file], check=True, timeout=60)
        piped = subprocess.run([*fetch, "-"], stdout=subprocess.PIPE, check=False, timeout=60).stdout
    with running_cluster(tmp_path, 1) as cluster, connect(cluster.endpoints) as kv:
        (node,) = cluster
        assert "the file is truncated" in fastkv(node, "import", "-", stdin=file.read_bytes()[:-1])[2]
        assert fastkv(node, "import", str(file))[:2] == (1, b"3 new, 0 replaced, 0 unchanged, 1 refused\n")
        assert (kv.get("k").value, kv.get("k").ttl) == (b"v" * 100, None)
        assert 0 < (kv.get("session").ttl or 0) <= 1000
        assert fastkv(node, "import", "-", stdin=piped)[1] == b"0 new, 0 replaced, 3 unchanged, 1 refused\n"


def test_a_repeated_import_takes_over_changed_ttls(tmp_path, one_node: str) -> None:
    command = ("import", f"unix://{tmp_path}/redis.sock", "--endpoints", one_node)
    with closing(redis_7_0(tmp_path, databases=2)) as redis, connect(one_node) as kv:
        for key in (b"again/longer", b"again/shorter", b"again/persisted"):
            redis(b"set", key, b"v", b"ex", b"5000")
        redis(b"set", b"again/expiring", b"v")
        assert run(*command).stdout == "4 new, 0 replaced, 0 unchanged, 0 refused\n"
        redis(b"expire", b"again/longer", b"9000")
        redis(b"expire", b"again/shorter", b"1000")
        redis(b"expire", b"again/expiring", b"3000")
        redis(b"persist", b"again/persisted")
        assert run(*command).stdout == "0 new, 0 replaced, 0 unchanged, 4 refused\n"
        result = run(*command, "--replace")
        assert result.stdout == "0 new, 4 replaced, 0 unchanged, 0 refused\n"
        assert [item.ttl and round(item.ttl, -3) for item in kv.scan("again/")] == [3000, 9000, None, 1000]


def test_a_redis_cluster_is_refused_unless_imported_shard_by_shard(tmp_path, one_node: str) -> None:
    ports = [str(port) for port in free_ports(6)]
    with ExitStack() as stack, connect(one_node) as kv:
        shards = []
        for number in range(3):
            (directory := tmp_path / str(number)).mkdir()
            listens = ["--bind", "127.0.0.1", "--port", ports[number], "--cluster-port", ports[3 + number]]
            shard = stack.enter_context(closing(redis_7_0(directory, options=[*listens, "--cluster-enabled", "yes"])))
            slots = (b"%d" % (number * 5462), b"%d" % min(number * 5462 + 5461, 16383))
            assert shard(b"cluster", b"addslotsrange", *slots) == b"+OK\r\n"
            assert shard(b"cluster", b"meet", b"127.0.0.1", ports[0].encode(), ports[3].encode()) == b"+OK\r\n"
            shards.append(shard)
        eventually(
            lambda: all(b"cluster_state:ok" in shard(b"cluster", b"info") for shard in shards),
            within_s=60,
            what="the shards to form a cluster",
        )
        for number in range(30):
            assert [shard(b"set", b"sharded/%d" % number, b"v") for shard in shards].count(b"+OK\r\n") == 1
        shards[1](b"acl", b"setuser", b"default", b"-info", b"-cluster")

        commands = [("import", f"redis://127.0.0.1:{port}", "--endpoints", one_node) for port in ports[:3]]
        for command in commands:
            result = run(*command)
            assert (result.exit_code, "is a node of a Redis Cluster" in result.stderr) == (1, True), result.stderr
        assert not list(kv.scan("sharded/"))
        assert [run(*command, "--allow-partial").exit_code for command in commands] == [0, 0, 0]
        assert len(list(kv.scan("sharded/"))) == 30


def test_a_replica_without_its_primary_is_refused(tmp_path, one_node: str) -> None:
    (port,) = free_ports(1)
    with closing(redis_7_0(tmp_path, options=["--replicaof", "127.0.0.1", str(port)])):
        result = run("import", f"unix://{tmp_path}/redis.sock", "--endpoints", one_node)
    assert (result.exit_code, "a replica that is not in sync" in result.stderr) == (1, True)


@pytest.mark.parametrize("address", ["unix://{}/none?password=hunter2", "redis://:hunter2/x@127.0.0.1:{}"])
def test_an_error_does_not_show_the_password(tmp_path, one_node: str, address: str) -> None:
    result = run("import", address.format(tmp_path if "unix" in address else free_ports(1)[0]), "--endpoints", one_node)
    assert (result.exit_code, result.stderr[:6], "hunter2" in result.stderr) == (1, "error:", False)


@pytest.mark.long
def test_the_spellings_of_other_clients_reach_the_server(tmp_path, one_node: str) -> None:
    certificate = CertificateAuthority.create(tmp_path / "certs", "tests", days=1).node("redis", "redis", [], days=1)
    ca, (tls_port,) = tmp_path / "certs" / "ca.crt", free_ports(1)
    tls = ["--tls-cert-file", str(certificate), "--tls-key-file", str(certificate.with_suffix(".key"))]
    with running_redis(*tls, "--tls-port", str(tls_port), "--tls-auth-clients", "no", password="hunter2") as source:
        source.call("ACL", "SETUSER", "reader", "on", "nopass", "~*", "+@all")
        source.call("MSET", "spelled/a", 1, "spelled/b", 2, "spelled/c", 3)
        source.call("MOVE", "spelled/c", 1)
        plain, secure = f"127.0.0.1:{source.port}", f"127.0.0.1:{tls_port}"
        for url, expected in {
            f"redis://:hunter2@{secure}?ssl=true&ssl_ca_certs={ca}": "3 new",
            f"valkeys://default:hunter2@{secure}/1?ssl_cert_reqs=CERT_NONE": "1 new",
            f"{secure},password=hunter2,ssl=True,abortConnect=False,cacert={ca}": "3 new",
            f"redis://hunter2@{plain}/0?protocol=3&decode_responses=True": "2 new",
            f"redis://reader@{plain}": "3 new",
            f"redis+{source.socket_url}?pass=hunter2&db=1": "1 new",
            f"redis://:hunter2@{plain}/db1": "the database must be a number",
            f"redis://:hunter2@{plain}/99": "DB index is out of range",
            f"redis://hunter2x@{plain}": "authentication failed",
            source.socket_url.removeprefix("unix://"): "authentication failed",
            f"redis://:hunter2@{secure}": "write rediss://",
            f"rediss://:hunter2@{plain}?socket_timeout=0.2": "write redis://",
            f"rediss://:hunter2@{secure}": "ssl_ca_certs=FILE",
            f"rediss://:hunter2@{secure}?ssl_unknown=1": "ssl_unknown",
        }.items():
            output = run("import", url, "--dry-run", "--endpoints", one_node).output
            assert (expected in output, "hunter2" in output) == (True, False), (url, output)
