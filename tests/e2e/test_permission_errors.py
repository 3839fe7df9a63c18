"""On every protocol, a permission error names the user, the key and the missing permission, and reveals no more."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import redis

import fastkv
from fastkv._core.redis.scan_cursors import cursor_for
from fastkv.errors import PermissionDenied
from fastkv.version import PROTOCOL_VERSION
from tests.e2e.credentials import Call, txn
from tests.e2e.users import add_user, as_redis, authority_of, change, connect, started
from tests.framework.cluster import Cluster, Node

pytestmark = pytest.mark.e2e

LEASE_RULE = "that requires owning the lease, or write permission on all of its keys ('*' if it has none)"
READ_KEY = "lacks read permission on key 'b/k'"
WRITE_KEY = "lacks write permission on key 'b/k'"
READ_AND_WRITE_KEY = "lacks read and write permission on key 'b/k'"
READ_PREFIX = "lacks read permission on key prefix 'b/'"
WRITE_PREFIX = "lacks write permission on key prefix 'b/'"
READ_ALL = "lacks read permission on the range of all keys"
READ_EVERYTHING = "read permission on '*' in every database"
LIST_LEASES = f"may not list leases: that requires {READ_EVERYTHING}"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """User `a` may read and write `a/*`, and user `b` likewise `b/*`. `reader` may only read `b/*`."""
    for cluster in started(tmp_path_factory, PROTOCOL_VERSION):
        change(cluster, set="role", name="reader", read=["b/*"])
        add_user(cluster, "reader", "reader")
        yield cluster


@pytest.fixture
def version_5(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    yield from started(tmp_path_factory, 5)


@pytest.fixture
def node(cluster: Cluster) -> Node:
    return cluster.followers()[0]


def denied(problem: str, user: str = "a") -> str:
    return f"permission denied: user '{user}' {problem}; nothing was done"


def error_of(call: Callable[..., object], *arguments: object, **options: object) -> str:
    with pytest.raises((PermissionDenied, redis.exceptions.NoPermissionError)) as raised:
        call(*arguments, **options)
    return str(raised.value)


def http_error(node: Node, method: str, path: str, body: bytes | None = None) -> str:
    headers = {"Authorization": "Bearer a.secret", **({"Content-Type": "application/json"} if body else {})}
    status, response = node.request(method, path, body, headers)
    assert (status, response["code"]) == (403, "PERMISSION_DENIED")
    return str(response["error"])


def first_event(kv: fastkv.Client, key: str | None = None, prefix: str | None = None) -> object:
    with kv.watch(key, prefix=prefix) as watch:
        return next(watch)


CALLS: dict[str, tuple[Call, str]] = {
    "get": (lambda kv: kv.get("b/k"), READ_KEY),
    "stale get": (lambda kv: kv.get("b/k", consistency="stale"), READ_KEY),
    "get at a revision": (lambda kv: kv.get("b/k", revision=1), READ_KEY),
    "get_many": (lambda kv: kv.get_many(["a/k", "b/k"]), READ_KEY),
    "put": (lambda kv: kv.put("b/k", "v"), WRITE_KEY),
    "put_many": (lambda kv: kv.put_many({"b/k": "v"}), WRITE_KEY),
    "incr": (lambda kv: kv.incr("b/k"), READ_AND_WRITE_KEY),
    "scan of a prefix": (lambda kv: list(kv.scan("b/")), READ_PREFIX),
    "scan of everything": (lambda kv: list(kv.scan()), READ_ALL),
    "scan of a range": (
        lambda kv: list(kv.scan(start="a/", end="c")), "lacks read permission on the key range ['a/', 'c')"
    ),
    "scan without an end": (
        lambda kv: list(kv.scan(start="a/")), "lacks read permission on the key range from 'a/' onward"
    ),
    "delete_prefix": (lambda kv: kv.delete_prefix("b/"), WRITE_PREFIX),
    "transaction": (txn(lambda t: (t.put("a/k", "v"), t.get("b/k"), t.put("c/k", "v"))), READ_KEY),
    "else branch": (txn(lambda t: (t.put("a/k", "v"), t.otherwise.put("b/k", "v"))), WRITE_KEY),
    "watch of a key": (lambda kv: first_event(kv, "b/k"), READ_KEY),
    "watch of a prefix": (lambda kv: first_event(kv, prefix="b/"), READ_PREFIX),
    "leases": (lambda kv: kv.leases(), LIST_LEASES),
    "members": (lambda kv: kv.admin({"do": "promote", "id": "node-9"}), "lacks the 'members' permission"),
    "users": (lambda kv: kv.admin({"do": "access"}), "lacks the 'users' permission"),
    "log": (lambda kv: kv.log(), "lacks the 'log' permission"),
}  # fmt: skip


@pytest.mark.parametrize(("call", "problem"), CALLS.values(), ids=CALLS)
def test_binary_protocol(node: Node, call: Call, problem: str) -> None:
    with connect(node, "a") as kv:
        assert error_of(call, kv) == denied(problem)


@pytest.mark.parametrize(
    ("method", "path", "body", "problem"),
    [
        ("GET", "/kv/b%2Fk", None, READ_KEY),
        ("GET", "/kv/b%2Fk?revision=1", None, READ_KEY),
        ("GET", "/kv/b%2Fk?after=0&wait=0", None, READ_KEY),
        ("PUT", "/kv/b%2Fk", b'{"value": "v"}', WRITE_KEY),
        ("PUT", "/kv/b%2Fk?prev=true", b'{"value": "v"}', READ_AND_WRITE_KEY),
        ("GET", "/kv?prefix=b/", None, READ_PREFIX),
        ("DELETE", "/kv?prefix=b/", None, WRITE_PREFIX),
        ("POST", "/txn", b'{"if": [{"key": "b/k", "exists": true}], "then": [{"delete": "a/k"}]}', READ_KEY),
        ("GET", "/watch?prefix=b/", None, READ_PREFIX),
        ("GET", "/lease", None, LIST_LEASES),
        ("POST", "/cluster/members/node-9/promote", None, "lacks the 'members' permission"),
        ("GET", "/cluster/access", None, "lacks the 'users' permission"),
        ("GET", "/metrics", None, "lacks the 'status' permission"),
    ],
)
def test_http(node: Node, method: str, path: str, body: bytes | None, problem: str) -> None:
    assert http_error(node, method, path, body) == denied(problem)


@pytest.mark.parametrize(
    ("command", "problem"),
    [
        ("GET b/k", READ_KEY),
        ("MGET a/k b/k", READ_KEY),
        ("SET b/k v", WRITE_KEY),
        ("MSET a/k v b/k v", WRITE_KEY),
        ("INCR b/k", READ_AND_WRITE_KEY),
        ("EVAL return(redis.call('get','b/k')) 0", READ_KEY),
        ("KEYS b/*", READ_PREFIX),
        ("SCAN 0", READ_ALL),
        ("FLUSHALL", "lacks write permission on the range of all keys"),
        ("PUBLISH b/news hello", "lacks write permission on channel 'b/news'"),
        ("SUBSCRIBE a/news b/news", "lacks read permission on channel 'b/news'"),
        ("PSUBSCRIBE b/*", "lacks read permission on channel prefix 'b/'"),
        ("SUBSCRIBE __keyspace@0__:b/k", READ_KEY),
    ],
)
def test_resp(node: Node, command: str, problem: str) -> None:
    with as_redis(node, "a") as client:     # redis-py removes the NOPERM by which it chooses the exception
        error = error_of(client.execute_command, *command.split())
    redis_text = "this user has no permissions to access one of the channels used as arguments"
    assert error == (f"{redis_text} ({denied(problem)})" if " channel " in problem else denied(problem))


def test_resp_stale_read(node: Node) -> None:
    with as_redis(node, "a") as client:
        client.execute_command("READONLY")
        assert error_of(client.mget, "a/k", "b/k") == denied(READ_KEY)


def test_cli(node: Node) -> None:
    environment = {**os.environ, "FASTKV_ACCESS_TOKEN": "a.secret", "FASTKV_CA": str(authority_of(node))}
    command = [sys.executable, "-m", "fastkv", "put", "b/k", "v", "--endpoints", node.endpoint]
    finished = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
    assert finished.returncode != 0
    assert denied(WRITE_KEY) in finished.stderr


def test_only_the_missing_permission_is_named(node: Node) -> None:
    with connect(node, "reader") as kv:
        assert error_of(kv.incr, "b/k") == denied(WRITE_KEY, "reader")
        problem = "may not grant a lease: that requires write permission on at least one key"
        assert error_of(kv.grant, 600) == denied(problem, "reader")


@pytest.mark.parametrize(
    ("key", "shown"),
    [
        pytest.param(b"k\r\n+OK\r\n", r"'k\r\n+OK\r\n'", id="line breaks"),
        pytest.param(b"\xff\x00\x1b[2J\\", r"'\xff\x00\x1b[2J\\'", id="binary"),
        pytest.param("größe".encode(), "'größe'", id="UTF-8"),
        pytest.param("\u2028".encode(), r"'\xe2\x80\xa8'", id="unprintable UTF-8"),
        pytest.param(b"k" * 64, f"'{'k' * 64}'", id="longest complete key"),
        pytest.param(b"\xff" * 500, "'" + r"\xff" * 64 + "'... (500 bytes)", id="long"),
        pytest.param(("k" + "ö" * 40).encode(), f"'k{'ö' * 31}'... (81 bytes)", id="cut within a character"),
    ],
)
def test_keys_are_escaped_and_truncated(node: Node, key: bytes, shown: str) -> None:
    expected = denied(f"lacks read permission on key {shown}")
    with connect(node, "a") as kv, as_redis(node, "a") as client:
        assert error_of(kv.get, key) == expected
        assert error_of(client.get, key) == expected
        assert client.echo("next") == b"next"
    assert http_error(node, "GET", "/kv/" + "".join(f"%{byte:02X}" for byte in key)) == expected


def check_lease_errors(node: Node) -> None:
    """The messages are compared in full, so they contain neither the lease's owner nor its keys."""
    with connect(node, "a") as a, connect(node, "b") as b:
        own, lease = a.grant(600), b.grant(600)
        b.put("b/secret", "v", lease=lease)
        revoke = denied(f"may not revoke lease {lease}: {LEASE_RULE}")
        assert error_of(a.revoke, lease) == http_error(node, "DELETE", f"/lease/{lease}") == revoke
        assert error_of(a.keep_alive, lease) == denied(f"may not keep lease {lease} alive: {LEASE_RULE}")
        attach = denied(f"may not attach key 'a/k' to lease {lease}: {LEASE_RULE}")
        assert error_of(a.put, "a/k", "v", lease=lease) == attach
        assert error_of(txn(lambda t: (t.put("a/j", "v", ttl=60), t.put("a/k", "v", lease=lease))), a) == attach
        several = txn(lambda t: [t.put(f"a/{number}", "v", lease=lease if number else own) for number in range(50)])
        assert error_of(several, a) == denied(
            f"may not attach key 'a/0' to lease {own} or attach key 'a/1' to lease {lease} or "
            f"attach key 'a/2' to lease {lease} or attach one of 47 more: {LEASE_RULE}"
        )
        inspect = denied(f"may not inspect lease {lease}: that requires owning it, or {READ_EVERYTHING}")
        assert error_of(a.leases, lease) == http_error(node, "GET", f"/lease/{lease}") == inspect


def test_leases_denied_at_apply(cluster: Cluster) -> None:
    check_lease_errors(cluster.leader())
    check_lease_errors(cluster.followers()[0])


def test_leases_denied_before_the_log_at_version_5(version_5: Cluster) -> None:
    with connect(version_5.followers()[0], "a") as a, connect(version_5.leader(), "b") as b:
        lease = b.grant(600)
        b.put("b/secret", "v", lease=lease)
        assert error_of(a.revoke, lease) == denied(f"may not revoke lease {lease}: {LEASE_RULE}")


def test_each_write_of_a_batch_gets_its_own_message(node: Node) -> None:
    async def put_all(keys: list[str], lease: int) -> list[object]:
        options: dict[str, Any] = {"tls": authority_of(node), "token": "a.secret", "follow_leader": False}
        async with fastkv.AsyncClient(node.endpoint, timeout=60, **options) as kv:
            return [*await asyncio.gather(*(kv.put(key, "v", lease=lease) for key in keys), return_exceptions=True)]

    with connect(node, "b") as b:
        keys, lease = [f"a/{number}" for number in range(20)], b.grant(600)
    expected = [denied(f"may not attach key '{key}' to lease {lease}: {LEASE_RULE}") for key in keys]
    assert [str(error) for error in asyncio.run(put_all(keys, lease))] == expected


def test_a_scan_cursor_does_not_reveal_another_users_key(node: Node) -> None:
    with as_redis(node, "a") as a, as_redis(node, "b") as b:
        b.mset({"b/hidden/1": "v", "b/hidden/2": "v"})
        cursor, _ = b.scan(0, match="b/hidden/*", count=1)
        assert cursor == cursor_for(b"b/hidden/1")
        assert error_of(a.scan, cursor) == denied(READ_ALL)


def test_a_removed_token_is_given_as_the_reason(cluster: Cluster) -> None:
    add_user(cluster, "former", "b")
    with connect(cluster.leader(), "former") as kv:
        kv.get("b/k")
        change([cluster.leader()], remove="token", name="former")
        problem = f"{READ_KEY} (the user or token was removed, or the token has expired)"
        assert error_of(kv.get, "b/k") == denied(problem, "former")
