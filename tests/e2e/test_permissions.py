"""Every operation, on every face, for every kind of grant: done where all that it touches is granted, else refused."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from typing import Any, NamedTuple
from urllib.parse import quote

import pytest
import redis

import fastkv
from fastkv.client.addresses import Address
from fastkv.client.backup import Download
from fastkv.client.settings import Settings
from fastkv.errors import PermissionDenied
from fastkv.service.authentication import hash_token
from tests.e2e.credentials import PASSWORD, Call, authorization, connected, txn
from tests.framework.cluster import Cluster, Node, eventually

pytestmark = pytest.mark.e2e

ROLES: dict[str, dict[str, list[str]]] = {
    "nothing": {},
    "reader": {"read": ["a/*"]},
    "writer": {"write": ["a/*"]},
    "both": {"read": ["a/*"], "write": ["a/*"]},
    "in-parts": {"read": ["a/*", "a0*"], "write": ["a/k", "a/l"]},
    "one-key": {"read": ["a/k"], "write": ["a/k"]},
    "everywhere": {"read": ["*"], "write": ["*"]},
    "operator": {"rights": ["status", "log", "backup", "members"]},
    "admin": {},
}


class Needs(NamedTuple):
    """What has to be granted."""

    read: str = ""
    write: str = ""
    right: str = ""


KEY, RANGE = "a/k", "a/*"


def first_change(kv: fastkv.Client) -> object:
    with kv.watch(prefix="a/", after=0) as watch:
        return next(iter(watch))


CALLS: dict[str, tuple[Needs, Call]] = {
    "get": (Needs(KEY), lambda kv: kv.get(KEY)),
    "get stale": (Needs(KEY), lambda kv: kv.get(KEY, consistency="stale")),
    "get as of": (Needs(KEY), lambda kv: kv.get(KEY, revision=1)),
    "get many": (Needs(RANGE), lambda kv: kv.get_many([KEY, "a/l", "a/m"])),
    "scan": (Needs(RANGE), lambda kv: list(kv.scan("a/"))),
    "watch": (Needs(RANGE), first_change),
    "put": (Needs("", KEY), lambda kv: kv.put(KEY, "1")),
    "put many": (Needs("", RANGE), lambda kv: kv.put_many({KEY: "1", "a/l": "2", "a/m": "3"})),
    "incr": (Needs(KEY, KEY), lambda kv: kv.incr(KEY)),
    "append": (Needs(KEY, KEY), lambda kv: kv.append(KEY, "")),
    "get and set": (Needs(KEY, KEY), lambda kv: kv.get_and_set(KEY, "1")),
    "get and delete": (Needs(KEY, KEY), lambda kv: kv.get_and_delete(KEY)),
    "delete": (Needs("", KEY), lambda kv: kv.delete(KEY)),
    "delete prefix": (Needs("", RANGE), lambda kv: kv.delete_prefix("a/")),
    "txn put": (Needs("", KEY), txn(lambda t: t.put(KEY, "1"))),
    "txn get": (Needs(KEY), txn(lambda t: t.get(KEY))),
    "leases": (Needs("*"), lambda kv: kv.leases()),
    "members": (Needs(right="members"), lambda kv: kv.admin({"do": "promote", "id": "node-9"})),
    "users": (Needs(right="users"), lambda kv: kv.admin({"do": "access"})),
    "log": (Needs(right="log"), lambda kv: kv.log()),
}
REQUESTS: dict[str, tuple[Needs, str, str, bytes]] = {
    "get": (Needs(KEY), "GET", f"/kv/{quote(KEY, safe='')}", b""),
    "scan": (Needs(RANGE), "GET", "/kv?prefix=a/", b""),
    "put": (Needs("", KEY), "PUT", f"/kv/{quote(KEY, safe='')}", b'{"value": "1"}'),
    "put and tell": (Needs(KEY, KEY), "PUT", f"/kv/{quote(KEY, safe='')}?prev=true", b'{"value": "1"}'),
    "incr": (Needs(KEY, KEY), "POST", f"/kv/{quote(KEY, safe='')}?incr=1", b""),
    "delete": (Needs("", KEY), "DELETE", f"/kv/{quote(KEY, safe='')}", b""),
    "delete prefix": (Needs("", RANGE), "DELETE", "/kv?prefix=a/", b""),
    "txn": (Needs(KEY, KEY), "POST", "/txn", b'{"if": [{"key": "a/k", "exists": true}], "else": [{"delete": "a/k"}]}'),
    "waiting": (Needs(KEY), "GET", f"/kv/{quote(KEY, safe='')}?after=0&wait=0", b""),
    "leases": (Needs("*"), "GET", "/lease", b""),
    "members": (Needs(right="members"), "POST", "/cluster/members/node-9/promote", b""),
    "users": (Needs(right="users"), "GET", "/cluster/access", b""),
    "log": (Needs(right="log"), "GET", "/cluster/log", b""),
    "metrics": (Needs(right="status"), "GET", "/metrics", b""),
    "console": (Needs(right="status"), "GET", "/cluster/overview", b""),
    "status": (Needs(), "GET", "/cluster/status", b""),
}
COMMANDS = {
    "GET a/k": Needs(KEY),
    "MGET a/k a/l a/m": Needs(RANGE),
    "EXISTS a/k": Needs(KEY),
    "TTL a/k": Needs(KEY),
    "KEYS a/*": Needs(RANGE),
    "SCAN 0 MATCH a/*": Needs(RANGE),
    "SET a/k 1": Needs("", KEY),
    "MSET a/k 1 a/l 2 a/m 3": Needs("", RANGE),
    "INCR a/k": Needs(KEY, KEY),
    "APPEND a/k 0": Needs(KEY, KEY),
    "GETSET a/k 1": Needs(KEY, KEY),
    "EXPIRE a/k 1000": Needs("", KEY),
    "SET a/k 1 IFEQ 1": Needs(KEY, KEY),
    "DELEX a/k IFEQ other": Needs(KEY, KEY),
    "GETDEL a/k": Needs(KEY, KEY),
    "DEL a/k": Needs("", KEY),
    "EVAL return(redis.call('set','a/k',redis.call('get','a/k'))) 0": Needs(KEY, KEY),
    "PUBLISH a/k hello": Needs("", KEY),
}


def is_covered(wanted: str, granted: list[str]) -> bool:
    """Whether ranges of keys have all of another, written as people write them."""
    if not wanted:
        return True
    return any(
        wanted == one or (one.endswith("*") and wanted.removesuffix("*").startswith(one[:-1])) for one in granted
    )


def allowed(user: str, needs: Needs) -> bool:
    if user == "admin":
        return True
    role = ROLES[user]
    return (
        is_covered(needs.read, role.get("read", []))
        and is_covered(needs.write, role.get("write", []))
        and (not needs.right or needs.right in role.get("rights", []))
    )


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """One node that asks who its clients are, with a user for each role."""
    directory = tmp_path_factory.mktemp("permissions")
    (directory / "admin").write_text(f"admin:{PASSWORD}\n")
    cluster = Cluster(directory, 1, extra=f'auth: {{enabled: true, admin_file: "{directory / "admin"}"}}\n')
    (only,) = cluster
    only.headers = {"Authorization": authorization("admin")}
    try:
        cluster.start()
        eventually(
            lambda: "admin" in only.request("GET", "/cluster/access")[1].get("users", ()), within_s=60, what="a user"
        )
        with connected(only, "admin") as kv:
            for name, role in ROLES.items():
                if name != "admin":
                    kv.admin({"do": "rules", "set": "role", "name": name, **role})
                    kv.admin({"do": "rules", "set": "user", "name": name, "roles": [name], "password": PASSWORD})
            kv.put_many({KEY: "1", "a/l": "2", "a/m": "3"})
        yield only
    finally:
        cluster.close()


@pytest.mark.parametrize("user", ROLES)
def test_calls_of_clients(node: Node, user: str) -> None:
    wrong = []
    with connected(node, user) as kv, connected(node, "admin") as admin:
        for name, (needs, call) in CALLS.items():
            admin.put(KEY, "1")
            done = True
            try:
                call(kv)
            except fastkv.PartlyDone as partly:
                done = not any(isinstance(error, PermissionDenied) for error in partly.not_done.values())
            except PermissionDenied:
                done = False
            except fastkv.ChangeRefused:
                pass            # allowed, and impossible
            if done is not allowed(user, needs):
                wrong.append(f"{name}: {'done' if done else 'refused'}")
    assert not wrong


@pytest.mark.parametrize("user", ROLES)
def test_requests_over_http(node: Node, user: str) -> None:
    wrong = []
    for name, (needs, method, path, body) in REQUESTS.items():
        headers = {"Authorization": authorization(user), **({"Content-Type": "application/json"} if body else {})}
        status, answer = node.request(method, path, body or None, headers)
        if (status == 403) is allowed(user, needs):
            wrong.append(f"{name}: {status} {answer!r}")
    assert not wrong


def as_redis(node: Node, user: str) -> redis.Redis:
    return redis.Redis("127.0.0.1", node.raft_port, username=user, password=PASSWORD)


@pytest.mark.parametrize("user", ROLES)
def test_commands_of_redis_clients(node: Node, user: str) -> None:
    wrong = []
    with as_redis(node, user) as client, connected(node, "admin") as admin:
        for command, needs in COMMANDS.items():
            admin.put(KEY, "1")
            done = True
            try:
                client.execute_command(*command.split())
            except redis.exceptions.NoPermissionError:
                done = False
            if done is not allowed(user, needs):
                wrong.append(f"{command}: {'done' if done else 'refused'}")
    assert not wrong


@pytest.mark.parametrize("user", ["nothing", "everywhere", "operator", "admin"])
def test_backups(node: Node, user: str) -> None:
    settings = Settings(credentials=authorization(user).encode(), connect_timeout_s=10)
    denial = pytest.raises(PermissionDenied, match=f"user '{user}' lacks the 'backup' permission")
    refusal: Any = contextlib.nullcontext() if allowed(user, Needs(right="backup")) else denial
    with refusal:
        asyncio.run(Download.open(Address.parse(node.endpoint), settings, stale=False, timeout_s=30)).close()


def test_a_transaction_needs_permissions_for_all_branches(node: Node) -> None:
    with connected(node, "reader") as kv, pytest.raises(PermissionDenied):
        txn(lambda t: (t.get(KEY), t.otherwise.put(KEY, "1")))(kv)


def test_revocation_is_immediate_also_for_open_watches(node: Node) -> None:
    with connected(node, "admin") as admin:
        admin.admin({"do": "rules", "set": "role", "name": "passing", "read": ["a/*"]})
        admin.admin({"do": "rules", "set": "user", "name": "guest", "roles": ["passing"], "password": PASSWORD})
        with connected(node, "guest") as kv:
            with kv.watch(prefix="a/") as watch:
                revision = admin.put("a/seen", "1")
                assert next(watch).revision == revision
                admin.admin({"do": "rules", "set": "role", "name": "passing"})
                admin.put("a/unseen", "1")
                with pytest.raises(PermissionDenied):
                    next(watch)
            with pytest.raises(PermissionDenied):
                kv.get("a/seen")
            admin.admin({"do": "rules", "remove": "user", "name": "guest"})
        with pytest.raises(fastkv.Unauthenticated):
            connected(node, "guest")


def test_a_token_that_is_removed_is_gone_for_open_connections_and_its_user_is_not(node: Node) -> None:
    with connected(node, "admin") as admin, connected(node, "reader") as by_password:
        admin.admin({"do": "rules", "set": "token", "name": "t1", "user": "reader", "sha256": hash_token("s3cret")})
        with fastkv.connect(node.endpoint, token="t1.s3cret") as kv, kv.watch(prefix="a/") as watch:
            admin.admin({"do": "rules", "remove": "token", "name": "t1"})
            admin.put(KEY, "1")
            with pytest.raises(PermissionDenied):
                kv.get(KEY)
            with pytest.raises((PermissionDenied, fastkv.Unauthenticated)):
                next(watch)
        assert by_password.get(KEY).text == "1"


def test_a_new_user_is_not_the_former_one_of_that_name(node: Node) -> None:
    user = {"do": "rules", "set": "user", "name": "former", "roles": ["reader"]}
    with connected(node, "admin") as admin:
        admin.admin({**user, "password": PASSWORD})
        with connected(node, "former") as kv:
            admin.admin({"do": "rules", "remove": "user", "name": "former"})
            admin.admin(user)
            with pytest.raises(PermissionDenied):
                kv.get(KEY)


def test_a_revoked_channel_delivers_no_more_messages(node: Node) -> None:
    user = {"do": "rules", "set": "user", "name": "listener"}
    with connected(node, "admin") as admin, as_redis(node, "admin") as speaker:
        admin.admin({**user, "roles": ["reader"], "password": PASSWORD})
        with as_redis(node, "listener") as client, client.pubsub() as listening:
            listening.subscribe("a/news")
            listening.psubscribe("a/*")
            assert [listening.get_message(timeout=30)["data"] for _ in range(2)] == [1, 2]
            admin.admin({**user, "roles": ["one-key"]})
            assert [speaker.publish(channel, channel) for channel in ("a/news", KEY)] == [0, 1]
            assert listening.get_message(timeout=30)["data"] == KEY.encode()


def test_no_secret_is_in_the_log_or_shown(node: Node) -> None:
    shown = repr([node.request("GET", "/cluster/access")[1], node.request("GET", "/cluster/log")[1], node.log_text()])
    assert PASSWORD not in shown
    assert "$argon2" not in shown
