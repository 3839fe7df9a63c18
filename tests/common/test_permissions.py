"""A request needs permission for all that it touches. Its error names what is missing, and reveals no more."""

import asyncio
from fnmatch import fnmatch

import pytest

import fastkv
from fastkv._core.redis.helpers.scan_cursors import cursor_for
from fastkv.errors import ChangeRefused, PartlyDone, PermissionDenied
from tests.cli.in_process import run
from tests.framework.apis import Binary, Etcd, Gateway, Http, Redis
from tests.framework.clients import binary_client, binary_options, cli_environment
from tests.framework.security import add_user

ROLES = {
    "nothing": {},
    "reader": {"read": ["a/*"]},
    "writer": {"write": ["a/*"]},
    "both": {"read": ["a/*"], "write": ["a/*"]},
    "in-parts": {"read": ["a/*", "a0*"], "write": ["a/k", "a/l"]},
    "one-key": {"read": ["a/k"], "write": ["a/k"]},
    "everywhere": {"read": ["*"], "write": ["*"]},
    "operator": {"rights": ["status", "log", "backup", "members"]},
}
READ, WRITE, BOTH = "read: a/k", "write: a/k", "read write: a/k"
"""What a request needs: the fields of a role, and what each of them must cover."""
SEVERAL = dict.fromkeys(["a/k", "a/l", "a/m"], "1")
KEY, PREFIX = {"key": b"a/k"}, {"key": b"a/", "range_end": b"a0"}
ETCD_READS = [
    (needs, keys | option)
    for needs, keys in ((READ, KEY), ("read: a/*", PREFIX))
    for option in ({"count_only": True}, {"revision": 1}, {"sort_target": "MOD"}, {"serializable": True})
]
READ_EVERYTHING = "read permission on '*' in every database"
LEASE_RULE = "that requires owning the lease, or write permission on all of its keys ('*' if it has none)"


def enter(context, action=lambda _: None):
    with context as entered:
        action(entered)


COMMON_REQUESTS = [
    (READ, lambda client: client.get("a/k")),
    (READ, lambda client: client.get("a/k", stale=True)),
    (WRITE, lambda client: client.delete("a/k")),
    (WRITE, lambda client: client.put("a/k", b"1")),
    ("read: a/*", lambda client: client.keys("a/")),
    ("read: a/*", lambda client: enter(client.watch("a/"))),
    ("read: a/k a/l a/m", lambda client: client.transact(dict.fromkeys(SEVERAL))),
    ("write: a/k a/l a/m", lambda client: client.transact(SEVERAL)),
]
OWN_REQUESTS = {
    Binary: [
        (READ, lambda kv: kv.get("a/k", revision=1)),
        (READ, lambda kv: enter(kv.watch("a/k"))),
        (WRITE, lambda kv: enter(kv.txn(), lambda t: t.otherwise.put("a/k", "1"))),
        (BOTH, lambda kv: kv.incr("a/k")),
        (BOTH, lambda kv: kv.append("a/k", "")),
        (BOTH, lambda kv: kv.get_and_set("a/k", "1")),
        (BOTH, lambda kv: kv.get_and_delete("a/k")),
        ("read: a/k a/l a/m", lambda kv: kv.get_many(SEVERAL)),
        ("write: a/k a/l a/m", lambda kv: kv.put_many(SEVERAL)),
        ("read: *", lambda kv: list(kv.scan())),
        ("write: a/*", lambda kv: kv.delete_prefix("a/")),
        ("rights: members", lambda kv: kv.admin({"do": "promote", "id": "node-9"})),
        ("rights: users", lambda kv: kv.admin({"do": "access"})),
        ("rights: log", lambda kv: kv.log()),
    ],
    Http: [
        (READ, "GET /kv/a/k?revision=1"),
        (READ, "GET /kv/a%2Fk?after=0&wait=0"),
        (READ, "POST /txn", {"if": [{"key": "a/k", "exists": True}]}),
        (WRITE, "POST /txn", {"else": [{"delete": "a/k"}]}),
        (BOTH, "PUT /kv/a/k?prev=true", b"1"),
        (BOTH, "POST /kv/a/k?incr=1"),
        ("write: a/*", "DELETE /kv?prefix=a/"),
        ("rights: members", "POST /cluster/members/node-9/promote"),
        ("rights: users", "GET /cluster/access"),
        ("rights: log", "GET /cluster/log"),
        ("rights: status", "GET /metrics"),
        ("rights: status", "GET /cluster/overview"),
        (":", "GET /cluster/status"),
    ],
    Redis: [
        *((READ, command) for command in ("EXISTS a/k", "TTL a/k", "EVAL redis.call('get','a/k') 0")),
        *((WRITE, command) for command in ("EXPIRE a/k 1000", "EVAL redis.call('set','a/k',1) 0")),
        *((BOTH, command) for command in ("INCR a/k", "APPEND a/k 0", "GETSET a/k 1", "GETDEL a/k")),
        *((BOTH, command) for command in ("SET a/k 1 IFEQ 1", "DELEX a/k IFEQ other")),
        ("read: a/k a/l a/m", "MGET a/k a/l a/m"),
        ("write: a/k a/l a/m", "MSET a/k 1 a/l 1 a/m 1"),
        ("read: a/*", "KEYS a/*"),
        ("read: *", "SCAN 0"),
        ("write: *", "FLUSHALL"),
    ],
    Etcd: [
        *((needs, "KV/Range", read) for needs, read in ETCD_READS),
        *((needs, "KV/Txn", {"failure": [{"request_txn": {"success": [{"request_range": read}]}}]})
          for needs, read in ETCD_READS),
        (READ, "KV/Txn", {"compare": [KEY]}),
        (BOTH, "KV/Put", KEY | {"prev_kv": True}),
        (BOTH, "KV/DeleteRange", KEY | {"prev_kv": True}),
        ("read: a/*", "KV/Txn", {"compare": [PREFIX]}),
        ("read: *", "KV/Range", {"key": b"a/", "range_end": b"\0", "count_only": True}),
        ("write: *", "KV/DeleteRange", {"key": b"a/", "range_end": b"\0"}),
        ("read write: a/*", "KV/DeleteRange", PREFIX | {"prev_kv": True}),
    ],
    Gateway: [],
}  # fmt: skip


@pytest.fixture(scope="package")       # as `secure`: a worker may return to this module
def node(secure):
    """Return a follower, with a user for each role."""
    for name, grants in ROLES.items():
        add_user(secure, name, **grants)
    return secure.followers()[0]


def denied(problem, user="a"):
    return f"permission denied: user '{user}' {problem}; nothing was done"


def expected_error(user, needs):
    fields, targets = (part.split() for part in needs.split(":"))
    for target in targets:
        missing = [field for field in fields if not any(fnmatch(target, each) for each in ROLES[user].get(field, ()))]
        if missing == ["rights"]:
            return denied(f"lacks the '{target}' permission", user)
        if missing:
            keys = {"*": "the range of all keys", "a/*": "key prefix 'a/'"}.get(target, f"key '{target}'")
            return denied(f"lacks {' and '.join(missing)} permission on {keys}", user)
    return None


def error_of(request, *arguments, **options):
    """Return the text with which a request is denied, or None if it is permitted."""
    try:
        request(*arguments, **options)
    except PermissionDenied as error:
        return str(error)
    except PartlyDone as partly:
        return str(next(iter(partly.not_done.values())))
    except ChangeRefused:
        return None     # there is no node-9
    return None


@pytest.mark.parametrize("user", ROLES)
def test_a_request_is_denied_unless_the_role_covers_it(node, api, user):
    with api(node, user) as client:
        outcomes = [(needs, error_of(request, client)) for needs, request in COMMON_REQUESTS]
        outcomes += [(needs, error_of(client.send, *request)) for needs, *request in OWN_REQUESTS[api]]
    for number, (needs, error) in enumerate(outcomes):
        expected = expected_error(user, needs)
        assert bool(error) == bool(expected), (number, needs, error)
        if expected and issubclass(api, Etcd):
            assert error.endswith("etcdserver: permission denied"), number
        elif expected and api is Redis:     # a command may fail at its read, before it tries to write
            assert error.endswith((expected, expected.replace(" and write", ""))), number
        else:
            assert error == expected, number


@pytest.mark.integration
def test_errors_about_ranges_channels_and_backups(node):
    with binary_client(node, "a") as kv, Redis(node, "a") as redis:
        for end, keys in {"c": "the key range ['a/', 'c')", None: "the key range from 'a/' onward"}.items():
            assert error_of(list, kv.scan(start="a/", end=end)) == denied(f"lacks read permission on {keys}")
        assert error_of(redis.send, "SUBSCRIBE __keyspace@0__:b/k") == denied("lacks read permission on key 'b/k'")
        redis_text = "this user has no permissions to access one of the channels used as arguments"
        for command, problem in {
            "PUBLISH b/news hello": "lacks write permission on channel 'b/news'",
            "SUBSCRIBE a/news b/news": "lacks read permission on channel 'b/news'",
            "PSUBSCRIBE b/*": "lacks read permission on channel prefix 'b/'",
        }.items():
            assert error_of(redis.send, command) == f"{redis_text} ({denied(problem)})"
    refused, saved = (run("snapshot", "save", "-", env=cli_environment(node, u)) for u in ("everywhere", "operator"))
    assert denied("lacks the 'backup' permission", "everywhere") in refused.stderr
    assert (refused.exit_code, saved.exit_code) == (2, 0)


def test_keys_are_escaped_and_truncated(node):
    with Binary(node, "a") as binary, Http(node, "a") as http, Redis(node, "a") as redis:
        for key, shown in {
            b"k\r\n+OK\r\n": r"'k\r\n+OK\r\n'",
            b"\xff\x00\x1b[2J\\": r"'\xff\x00\x1b[2J\\'",
            "größe": "'größe'",
            "\u2028": r"'\xe2\x80\xa8'",
            "k" * 64: f"'{'k' * 64}'",
            b"\xff" * 500: "'" + r"\xff" * 64 + "'... (500 bytes)",
            "k" + "ö" * 40: f"'k{'ö' * 31}'... (81 bytes)",
        }.items():
            errors = {error_of(client.get, key) for client in (binary, http, redis)}
            assert errors == {denied(f"lacks read permission on key {shown}")}


def test_a_scan_cursor_does_not_reveal_another_users_key(node):
    with Redis(node, "a") as a, Redis(node, "b") as b:
        b.send("MSET b/hidden/1 v b/hidden/2 v")
        cursor, _ = b.send("SCAN 0 MATCH b/hidden/* COUNT 1")
        assert cursor == cursor_for(b"b/hidden/1")
        assert error_of(a.send, "SCAN", cursor) == denied("lacks read permission on the range of all keys")


def check_that_a_new_lease_is_protected(cluster, node):
    """A follower has not applied the grant yet. The texts contain neither the lease's owner nor its keys."""
    with binary_client(cluster.leader(), "b") as b, binary_client(node, "a") as a:
        attempts = [
            ("revoke lease {}", a.revoke),
            ("keep lease {} alive", a.keep_alive),
            ("attach key 'a/k' to lease {}", lambda lease: a.put("a/k", "v", lease=lease)),
        ]
        for action, attempt in attempts * 2:
            b.put("b/k", "v", lease=(lease := b.grant(600)))
            assert error_of(attempt, lease) == denied(f"may not {action.format(lease)}: {LEASE_RULE}")
            assert b.get("b/k")
            b.keep_alive(lease)
            b.revoke(lease)


def test_another_users_lease_cannot_be_used(secure, node):
    check_that_a_new_lease_is_protected(secure, node)
    check_that_a_new_lease_is_protected(secure, secure.leader())


def test_an_empty_lease_belongs_to_its_owner(node):
    with binary_client(node, "a") as a, binary_client(node, "b") as b, Http(node, "a") as http:
        lease = b.grant(600)
        for method, attempt, problem in [
            ("DELETE", a.revoke, f"may not revoke lease {lease}: {LEASE_RULE}"),
            ("PUT", a.keep_alive, f"may not keep lease {lease} alive: {LEASE_RULE}"),
            ("GET", a.leases, f"may not inspect lease {lease}: that requires owning it, or {READ_EVERYTHING}"),
        ]:
            assert error_of(attempt, lease) == error_of(http.send, f"{method} /lease/{lease}") == denied(problem)
        problem = f"may not list leases: that requires {READ_EVERYTHING}"
        assert error_of(a.leases) == error_of(http.send, "GET /lease") == denied(problem)
        b.put("b/k", "v", lease=lease)
        with binary_client(node, "everywhere") as other:
            other.put("a/delegated", "v", lease=lease)
            assert other.leases().leases
        shown = b.leases(lease)
        assert (shown.leases[0].key_count, shown.keys) == (2, [b"b/k"])
        b.revoke(lease)
        assert not a.get("a/delegated")
    with binary_client(node, "reader") as kv:
        problem = "may not grant a lease: that requires write permission on at least one key"
        assert error_of(kv.grant, 600) == denied(problem, "reader")


def test_the_errors_of_batches_and_transactions_name_the_writes_with_a_lease(node):
    async def put_all():
        options = binary_options(node, "a")
        async with fastkv.AsyncClient(node.endpoint, timeout=60, follow_leader=False, **options) as kv:
            return await asyncio.gather(*(kv.put(key, "v", lease=lease) for key in keys), return_exceptions=True)

    with binary_client(node, "a") as a, binary_client(node, "b") as b:
        keys, own, lease = [f"a/{number}" for number in range(50)], a.grant(600), b.grant(600)
        expected = [denied(f"may not attach key '{key}' to lease {lease}: {LEASE_RULE}") for key in keys]
        assert [str(error) for error in asyncio.run(put_all())] == expected
        one = error_of(enter, a.txn(), lambda t: (t.put("a/ttl", "v", ttl=60), t.put("a/0", "v", lease=lease)))
        assert one == expected[0]
        many = error_of(enter, a.txn(), lambda t: [t.put(k, "v", lease=own if k == "a/0" else lease) for k in keys])
        assert many == denied(
            f"may not attach key 'a/0' to lease {own} or attach key 'a/1' to lease {lease} or "
            f"attach key 'a/2' to lease {lease} or attach one of 47 more: {LEASE_RULE}"
        )
