"""Permissions on databases and long keys, checked with frames that are sent to a follower, and the key counts."""

import json
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest
import redis

from fastkv._core.codes import CompareTarget, Kind, LeaseOp, Opcode, Relation, Status
from fastkv._core.log.command import encode_command
from fastkv.wire.client import (
    ScanRequest,
    decode_scan_page,
    encode_get,
    encode_get_as_of,
    encode_scan_request,
)
from fastkv.wire.transactions import Compare, encode_lease_argument
from fastkv.wire.watches import WatchRequest, decode_leases, encode_watch
from tests.cli.in_process import run
from tests.framework.clients import User, binary_client, cli_environment, raw_client, redis_client
from tests.framework.cluster import Cluster, Node, eventually, running_cluster
from tests.framework.security import add_user, running_secure_cluster

pytestmark = pytest.mark.e2e

Request = tuple[int, bytes]
Ask = Callable[[int, Request], tuple[int, bytes]]
"""Sends a request to a database, and returns the status and the body of its first response."""
LONG = "L" * 4094
GRANTS: dict[str, list[object]] = {
    "prefix": ["p/*"],
    "zero": [{"keys": "*", "db": 0}],
    "one": [{"keys": "*", "db": 1}],
    "some": [{"keys": "p/*", "db": 1}, {"keys": "p/*", "db": 2}],
    "all": ["*"],
    "copier": [{"keys": "from/*", "db": 0}, {"keys": "to/*", "db": 1}],
    "long": [{"keys": f"{LONG}{number:02}", "db": 3} for number in range(64)],
}
DATABASES = {"prefix": {0}, "zero": {0}, "one": {1}, "some": {1, 2}, "all": {0, 1, 2, 15}}
"""The databases, of those that the tests try, in which each user may access `p/*`."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_secure_cluster(tmp_path_factory.mktemp("cluster")) as started:
        for name, ranges in GRANTS.items():
            add_user(started, name, read=ranges, write=ranges)
        yield started


@pytest.fixture
def node(cluster: Cluster) -> Node:
    return cluster.followers()[0]


@contextmanager
def connected(node: Node, user: User = None) -> Iterator[Ask]:
    def ask(db: int, request: Request) -> tuple[int, bytes]:
        request_id = raw.send(*request, db=db)
        frames = iter(raw.read, None)       # including the events of earlier watches
        return next((frame.code, frame.body) for frame in frames if frame.request_id == request_id)

    with raw_client(node, user) as raw:
        yield ask


def put(key: bytes, lease: int | None = None) -> Request:
    return Opcode.PUT, encode_command(Kind.ENTRY_PUT, key, b"v", lease=lease)


def get(key: bytes) -> Request:
    return Opcode.GET, encode_get(key)


def scan(request: ScanRequest) -> Request:
    return Opcode.SCAN, encode_scan_request(request)


def lease_request(op: int, lease: int = 0) -> Request:
    argument = encode_lease_argument(op, lease, 0 if lease else 600_000)
    return Opcode.LEASE, encode_command(Kind.ENTRY_LEASE, b"", argument)


def grant(ask: Ask) -> int:
    status, body = ask(0, lease_request(LeaseOp.GRANT))
    assert status == Status.OK
    return int.from_bytes(body[-8:], "little")


def leases(lease: int = 0) -> Request:
    return Opcode.LEASES, lease.to_bytes(8, "little")


def step_in(db: int | None, request: Request, *, otherwise: bool = False) -> Request:
    """Return a transaction with one step, which names `db` unless that is None."""
    step = struct.pack("<IBBH", len(request[1]), request[0], 0, 0 if db is None else db + 1) + request[1]
    header = struct.pack("<HHHH", 0, not otherwise, otherwise, 0)
    return Opcode.TXN, encode_command(Kind.ENTRY_TXN, b"", header + step)


def comparison_in(db: int, end: bytes | None) -> Request:
    encoded = bytearray(Compare(b"p/k", CompareTarget.VERSION_OF, Relation.EQUAL, 0, end).encode())
    struct.pack_into("<H", encoded, 14, db + 1)
    return Opcode.TXN, encode_command(Kind.ENTRY_TXN, b"", struct.pack("<HHHH", 1, 0, 0, 0) + encoded)


@pytest.mark.parametrize("user", DATABASES)
def test_each_request_is_checked_in_its_database(node: Node, user: str) -> None:
    delete_range = Opcode.DELETE_RANGE, encode_command(Kind.ENTRY_DELETE_RANGE, b"p/", b"p0")
    steps = [put(b"p/k"), get(b"p/k"), scan(ScanRequest(b"p/", b"p0")), delete_range]
    others = [
        (Opcode.GET, encode_get_as_of(b"p/k", 1)),
        (Opcode.WATCH, encode_watch(WatchRequest(b"p/k"))),
        (Opcode.WATCH, encode_watch(WatchRequest(b"p/", b"p0"))),
    ]
    home = min(DATABASES[user])
    with connected(node, user) as ask:
        for db in DATABASES["all"]:
            attempts = [(db, request) for request in (*steps, *others, step_in(None, put(b"p/k")))]
            attempts += [(home, step_in(db, step)) for step in steps]
            attempts += [(home, step_in(db, put(b"p/k"), otherwise=True))]
            attempts += [(home, step_in(db, step_in(None, put(b"p/k"))))]
            attempts += [(home, comparison_in(db, end)) for end in (None, b"p0")]
            for number, attempt in enumerate(attempts):
                status, body = ask(*attempt)
                if db in DATABASES[user]:
                    assert status in (Status.OK, Status.KEY_NOT_FOUND), (db, number, body)
                else:
                    assert status == Status.PERMISSION_DENIED, (db, number)
                    assert (f"in database {db};".encode() in body) == (db != 0), body


def test_no_key_or_range_of_database_0_reaches_another_database(node: Node) -> None:
    with connected(node, "one") as one, connected(node, "zero") as zero:
        assert one(1, put(b"secret"))[0] == Status.OK
        assert zero(0, get(b"\xff\x01secret"))[0] == Status.KEY_NOT_FOUND
        assert zero(0, put(b"\xff\xff"))[0] == Status.OK
        page = decode_scan_page(zero(0, scan(ScanRequest(b"\xff")))[1])
        assert [key for key, _ in page.items] == [b"\xff\xff"]
        assert zero(0, (Opcode.DELETE_RANGE, encode_command(Kind.ENTRY_DELETE_RANGE, b"\0", b"")))[0] == Status.OK
        assert one(1, get(b"secret"))[0] == Status.OK


@pytest.mark.parametrize("reverse", [False, True])
def test_a_cursor_reveals_nothing_of_the_database_that_it_came_from(cluster: Cluster, reverse: bool) -> None:
    request = ScanRequest(b"c/", b"c0", limit=1, reverse=reverse)
    with connected(cluster.leader(), "all") as owner:
        for db, key in ((2, b"c/a"), (2, b"c/b"), (2, b"c/z"), (1, b"c/m")):
            assert owner(db, put(key))[0] == Status.OK
        for node in cluster:
            continued = scan(replace(request, cursor=decode_scan_page(owner(2, scan(request))[1]).cursor))
            with connected(node, "one") as one:
                assert one(2, continued)[0] == Status.PERMISSION_DENIED
                assert [key for key, _ in decode_scan_page(one(1, continued)[1]).items] == [b"c/m"]


def test_a_lease_is_protected_by_the_databases_of_its_keys(node: Node) -> None:
    with connected(node, "some") as owner, connected(node, "one") as one, connected(node, "zero") as zero:
        lease = grant(owner)
        revoke = lease_request(LeaseOp.REVOKE, lease)
        for other in (one, zero):       # all keys of one database are not all keys
            for request in (revoke, leases(), leases(lease)):
                assert other(1, request)[0] == Status.PERMISSION_DENIED
        assert owner(1, put(b"p/in-1", lease))[0] == Status.OK
        assert zero(0, revoke)[0] == zero(0, put(b"p/in-1", lease))[0] == Status.PERMISSION_DENIED
        assert one(1, lease_request(LeaseOp.KEEP_ALIVE, lease))[0] == Status.OK
        assert owner(2, put(b"p/in-2", lease))[0] == Status.OK
        assert one(1, revoke)[0] == one(0, step_in(1, put(b"p/more", lease)))[0] == Status.PERMISSION_DENIED
        assert [decode_leases(owner(db, leases(lease))[1]).keys for db in range(3)] == [[], [b"p/in-1"], [b"p/in-2"]]
        with connected(node, "all") as everything:
            assert everything(0, leases())[0] == everything(0, revoke)[0] == Status.OK
        assert owner(2, get(b"p/in-2"))[0] == Status.KEY_NOT_FOUND


def test_grants_tell_long_keys_apart(node: Node) -> None:
    granted, other = f"{LONG}63".encode(), f"{LONG}64".encode()
    with connected(node, "long") as ask, connected(node, "all") as everything:
        assert ask(3, put(granted))[0] == ask(3, get(granted))[0] == Status.OK
        assert ask(3, (Opcode.WATCH, encode_watch(WatchRequest(granted))))[0] == Status.OK
        for db, key in ((3, other), (3, granted[:-1]), (0, granted)):
            assert ask(db, put(key))[0] == ask(db, get(key))[0] == Status.PERMISSION_DENIED
        for key, expected in ((granted, Status.OK), (other, Status.PERMISSION_DENIED)):
            lease = grant(everything)
            assert everything(3, put(key, lease))[0] == Status.OK
            assert ask(3, lease_request(LeaseOp.REVOKE, lease))[0] == expected


def test_keys_grant_no_channels(node: Node) -> None:
    for name in DATABASES:
        with redis_client(node, name) as client, pytest.raises(redis.exceptions.NoPermissionError):
            client.publish("p/news", "hello")


def test_a_role_grants_channels_without_keys(cluster: Cluster, node: Node) -> None:
    fastkv_command(node, "role", "set", "news", "--channel", "news/*", "--channel", "alerts")
    add_user(cluster, "news", "news")
    with redis_client(node, "news") as client, redis_client(cluster.leader(), "news").pubsub() as subscriber:
        subscriber.psubscribe("news/*")
        subscriber.subscribe("alerts")
        assert [subscriber.get_message(timeout=30)["data"] for _ in range(2)] == [1, 2]
        assert client.publish("news/a", "direct") == 1
        client.eval("return redis.call('publish', 'alerts', 'script')", 0)
        assert [subscriber.get_message(timeout=30)["data"] for _ in range(2)] == [b"direct", b"script"]
        assert client.pubsub_channels() == [b"alerts"]
        for denied in (
            ("PUBLISH", "alerts2", "m"), ("SPUBLISH", "other", "m"), ("PSUBSCRIBE", "*"), ("GET", "news/a"),
            ("EVAL", "redis.call('publish', 'other', 'm')", 0), ("SET", "alerts", "v"),
        ):  # fmt: skip
            with pytest.raises(redis.exceptions.NoPermissionError):
                client.execute_command(*denied)
    assert "news/* (channels), alerts (channels)" in fastkv_command(node, "role", "list")
    with redis_client(node) as root:
        assert any(line.startswith("user news on sanitize-payload &news/* &alerts ") for line in root.acl_list())
        assert root.acl_dryrun("news", "PUBLISH", "alerts", "m") == b"OK"


def test_all_channels_give_no_access_to_data(cluster: Cluster, node: Node) -> None:
    add_user(cluster, "radio", read=[{"channels": "*"}], write=[{"channels": "*"}])
    with redis_client(node, "radio") as client, connected(node, "radio") as ask:
        assert client.publish("anything", "m") == 0
        load = "FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() end)"
        for denied in ("PSUBSCRIBE", "__keyspace@0__:*"), load, ("FLUSHALL",), ("KEYS", "*"):
            with pytest.raises(redis.exceptions.NoPermissionError):
                client.execute_command(*denied)
        assert ask(0, lease_request(LeaseOp.GRANT))[0] == Status.PERMISSION_DENIED
        assert ask(255, put(b"k"))[0] == ask(255, get(b"k"))[0] == Status.INVALID_DATABASE


def test_copy_needs_permission_on_the_target_only_in_its_database(node: Node) -> None:
    with redis_client(node, "copier") as client:
        client.set("from/k", "v")
        assert client.copy("from/k", "to/k", destination_db="1")
        for db in ("0", "2"):
            with pytest.raises(redis.exceptions.NoPermissionError):
                client.copy("from/k", "to/k", destination_db=db)


def fastkv_command(node: Node, *arguments: str) -> str:
    result = run(*arguments, env=cli_environment(node))
    assert result.exit_code == 0, result.output
    return result.stdout


def test_roles_name_databases_on_the_command_line_and_over_http(node: Node) -> None:
    fastkv_command(node, "role", "set", "cli", "--read", "a/*", "--db", "0", "--db", "5")
    role = node.request("GET", "/cluster/access")[1]["roles"]["cli"]
    assert role["read"] == ["a/*", {"keys": "a/*", "db": 5}]
    body = json.dumps({"set": "role", "name": "http", **role}).encode()
    assert node.request("POST", "/cluster/access", body, {"Content-Type": "application/json"})[0] == 200
    assert fastkv_command(node, "role", "list").count("a/*, a/* (db 5)") == 2


def test_only_authenticated_clients_see_the_key_counts(node: Node) -> None:
    with connected(node, "all") as ask, binary_client(node) as admin:
        assert ask(9, put(b"k"))[0] == ask(9, get(b"k"))[0] == Status.OK
        assert admin.status()["health"]["databases"]["9"] == 1
    assert node.request("GET", "/cluster/overview")[1]["health"]["databases"]["9"] == 1
    assert "databases" not in node.request("GET", "/health")[1]
    assert "db9 1" in fastkv_command(node, "inspect", "status")


def test_keys_beyond_a_lowered_limit_are_reported(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, in_process=True) as cluster:
        (node,) = cluster
        with connected(node) as ask:
            assert ask(0, put(b"k"))[0] == ask(4, put(b"k"))[0] == Status.OK
        assert node.request("GET", "/health")[1]["problems"] == []
        node.stop()
        cluster.config.write_text(cluster.config.read_text() + "limits: {databases: 4}\n")
        cluster.start()
        problems = eventually(lambda: node.request("GET", "/health")[1]["problems"], within_s=60, what="the problem")
        assert "database 4 has keys, but limits.databases is 4" in problems[0]
        health = node.request("GET", "/health")[1]
        assert (health["databases"], health["database_limit"], health["keys"]) == ({"0": 1, "4": 1}, 4, 2)
