"""Permission for all keys allows no administrative request. A new command, route or method must be classified here."""

from collections.abc import Iterator
from typing import Any

import pytest
import redis

from fastkv._core.codes import Opcode, Status
from fastkv.api.etcd.schema import METHODS
from fastkv.api.etcd.unimplemented import PATHS_BY_ROUTE
from fastkv.api.http import routes
from fastkv.api.http.browser import console
from fastkv.api.redis.dispatch import COMMANDS
from fastkv.wire.shards import Ask
from tests.framework.clients import login_of, raw_client, redis_client
from tests.framework.cluster import Node
from tests.framework.security import add_user, running_secure_cluster

pytestmark = pytest.mark.e2e

REDIS_ADMIN = {
    "script|flush": ("members",),
    "config|resetstat": ("members",),
    "client|pause": ("members", "0"),
    "client|unpause": ("members",),
    "acl|deluser": ("users", "nobody"),
    "acl|setuser": ("users", "nobody", "on", "+@all"),
    "acl|dryrun": ("users", "app", "ping"),
    "acl|list": ("users",),
    "acl|log": ("users",),
    "acl|users": ("users",),
}
"""The right that each command needs, and its arguments."""
REDIS_REPORTS = {
    "latency|doctor": ("status",),
    "latency|graph": ("status", "command"),
    "latency|histogram": ("status",),
    "latency|history": ("status", "command"),
    "latency|latest": ("status",),
    "latency|reset": ("members",),
    "monitor": ("log",),
    "sentinel|failover": ("members", "name"),
    "slowlog|get": ("log",),
    "slowlog|len": ("status",),
    "slowlog|reset": ("members",),
    "sync": ("backup",),
}
"""The same for commands whose reply may be empty, an error or a stream."""
REDIS_OPEN = {
    "affects only the connection": "acl|whoami auth client|getname client|id client|info client|no-evict client|reply "
    "client|setinfo client|setname discard echo exec hello multi ping punsubscribe quit readonly readwrite reset "
    "replconf select sunsubscribe unsubscribe unwatch wait client|caching client|getredir client|trackinginfo "
    "client|no-touch",
    "needs permissions on keys": "flushall flushdb psubscribe publish pubsub|channels pubsub|numpat pubsub|numsub "
    "pubsub|shardchannels pubsub|shardnumsub spublish ssubscribe subscribe watch client|tracking "
    "cluster|countkeysinslot cluster|getkeysinslot",
    "covers only the user's connections": "client|kill client|list client|unblock",
    "changes nothing": "acl|cat acl|genpass acl|help asking debug client|help command|help config|help module|help "
    "module|list pubsub|help script|help sentinel|help command|getkeysandflags waitaof "
    "latency|help slowlog|help psync script|kill swapdb cluster|saveconfig",
    "needs the right only for another user": "acl|getuser",
    "needs the permission only to change a quota": "config|set",
    "does no more than EVAL": "script|exists script|load",
    "describes the server to client libraries": "command command|count command|docs command|getkeys command|info "
    "command|list config|get info role sentinel|get-master-addr-by-name sentinel|master sentinel|masters "
    "sentinel|replicas sentinel|sentinels sentinel|slaves cluster|help cluster|info cluster|keyslot cluster|myid "
    "cluster|nodes cluster|replicas cluster|shards cluster|slaves cluster|slots "
    "sentinel|ckquorum sentinel|myid cluster|count-failure-reports cluster|links cluster|myshardid",
}
HTTP_KEYS = {b"/kv", b"/tree", b"/lease", b"/watch", b"/txn"}
HTTP_OPEN = {"root", "cluster_status", "cluster_leader", "cluster_nodes", "members", "health", "livez", "readyz"}
"""Clients use these to find the nodes."""
HTTP_OPEN |= {"console_session", "console_commands", "console_command"}     # Redis checks the command's permission
HTTP_BODIES = {
    "transfer": b"{}",
    "member_add": b'{"id": "node-9", "raft": "127.0.0.1:1", "http": "127.0.0.1:2"}',
    "member_update": b'{"raft": "127.0.0.1:1", "http": "127.0.0.1:2"}',
    "quota_set": b'{"bytes": 1}',
    "configure": b'{"logging.level": "debug"}',
    "access_change": b'{"set": "role", "name": "other"}',
}
ETCD_KEYS = ("KV/", "Lease/", "Watch/", "Lock/", "Election/", "Health/")
ETCD_OPEN = {"Cluster/MemberList", "Maintenance/Status", "Maintenance/Alarm", "Auth/Authenticate", "Auth/AuthStatus"}
"""None of them changes anything."""
BINARY_KEYS = "GET PUT DELETE SCAN INCR TXN WATCH LEASE LEASES SESSION APPEND_VALUE GET_AND_SET GET_AND_DELETE "
BINARY_KEYS += "DELETE_RANGE COMPACT"
BINARY_OPEN = "HELLO PING STATUS SHARD"
ADMIN_ACTIONS = ("add", "promote", "remove", "update", "transfer", "rules", "access", "shard", "unknown")
ADMIN_ACTIONS += ("quotas", "quota", "defrag", "usage", "hotkeys", "slowlog", "clients", "settings", "configure")


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """Start a node whose HTTP requests come from the user "app", who may read and write all keys."""
    with running_secure_cluster(tmp_path_factory.mktemp("admin"), 1, tls=False, etcd=True) as (only,):
        add_user([only], "app", read=["*"], write=["*"])
        only.headers = login_of(only, "app").headers
        yield only


def test_every_redis_session_command_is_classified() -> None:
    on_session = {command.name: command for command in COMMANDS.values() if command.on_session}
    restricted = {*REDIS_ADMIN, *REDIS_REPORTS}
    assert set(on_session) == restricted | set(" ".join(REDIS_OPEN.values()).split())
    assert {name for name, command in on_session.items() if command.permission} == restricted


@pytest.mark.parametrize("name", sorted(REDIS_REPORTS))
def test_access_to_all_keys_does_not_allow_a_report(node: Node, name: str) -> None:
    right, *arguments = REDIS_REPORTS[name]
    with redis_client(node, "app") as app, pytest.raises(redis.exceptions.NoPermissionError, match=right):
        app.execute_command(*name.split("|"), *arguments)


@pytest.mark.parametrize("name", sorted(REDIS_ADMIN))
def test_redis_commands(node: Node, name: str) -> None:
    right, *arguments = REDIS_ADMIN[name]
    words = [*name.split("|"), *arguments]
    with redis_client(node, "app") as app, redis_client(node) as admin:
        script = admin.script_load("return 1")
        with pytest.raises(redis.exceptions.NoPermissionError, match=right):
            app.execute_command(*words)
        with pytest.raises(redis.exceptions.NoPermissionError, match=right):
            app.pipeline().set("written", 1).execute_command(*words).execute()
        with pytest.raises(redis.ResponseError, match=r"(?i)unknown|not allowed"):
            app.eval("return redis.call(unpack(ARGV))", 0, *words)
        assert [admin.script_exists(script), admin.exists("written")] == [[True], 0]
        assert admin.execute_command(*words) is not None
        assert admin.pipeline().execute_command(*words).execute()


def test_only_an_administrator_sets_maxmemory(node: Node) -> None:
    with redis_client(node, "app") as app, redis_client(node) as admin:
        assert app.config_set("maxmemory-policy", "noeviction")
        assert admin.config_set("maxmemory", "1gb")
        for name, value in ("maxmemory", "0"), ("maxmemory-policy", "allkeys-lru"):
            with pytest.raises(redis.exceptions.NoPermissionError, match="members"):
                app.config_set(name, value)
        assert app.config_get("maxmemory*")["maxmemory"] == str(1 << 30)
        assert admin.config_set("maxmemory", "0")


@pytest.mark.parametrize("slash", [b"", b"/"])
def test_http_routes(node: Node, slash: bytes) -> None:
    table = {path: route for path, route in routes.ROUTES.items() if path not in {*HTTP_KEYS, *console.BY_PATH}}
    table |= {b"/cluster/members/node-9": routes.MEMBER, b"/cluster/members/node-9/promote": routes.PROMOTION}
    table = {path + slash: route for path, route in table.items()}
    allowed = {
        name
        for path, route in table.items()
        for method, (name, _, _) in route.methods.items()
        if method != b"HEAD"
        and node.request(method.decode(), path.decode(), HTTP_BODIES.get(name), {"Content-Type": "application/json"})[0]
        != 403
    }
    assert allowed == HTTP_OPEN


def test_etcd_methods(node: Node, tmp_path: Any) -> None:
    gateway = Node("etcd", None, node.etcd_port, 0, tmp_path)
    gateway.headers = node.headers
    served = {name: method.route for name, method in METHODS.items() if not name.startswith(ETCD_KEYS)}
    assert set(served) - ETCD_OPEN > {"Maintenance/Snapshot", "Auth/UserAdd", "Cluster/MemberAdd"}
    for name in set(served) - ETCD_OPEN:
        assert "permission denied" in str(gateway.request("POST", f"/v3/{served[name]}", b"{}")[1]), name
    assert gateway.request("POST", "/v3/maintenance/alarm", b'{"action": "ACTIVATE", "alarm": "NOSPACE"}')[0] == 501
    assert {gateway.request("POST", f"/v3/{route}", b"{}")[0] for route in PATHS_BY_ROUTE} == {501}


def status_of(node: Node, opcode: int, body: bytes) -> int:
    with raw_client(node, "app") as raw:
        return raw.ask(opcode, body).code


def test_binary_requests(node: Node) -> None:
    others = {opcode for opcode in Opcode if opcode.name not in f"{BINARY_KEYS} {BINARY_OPEN} ADMIN".split()}
    statuses = {opcode.name: status_of(node, opcode, bytes(8)) for opcode in others}
    known = {name: status for name, status in statuses.items() if status != Status.UNKNOWN_OPCODE}
    assert known == {"LOG": Status.PERMISSION_DENIED, "BACKUP": Status.PERMISSION_DENIED}
    allowed = {ask for ask in Ask if status_of(node, Opcode.SHARD, bytes([ask])) != Status.PERMISSION_DENIED}
    # HTTP accepts only the routes for keys, as tests/shards/test_forwarding.py shows.
    # Redis commands have their own permissions, as tests/shards/test_forwarded_batches.py shows.
    forwarded = {Ask.HTTP, Ask.REDIS_BATCH, Ask.REDIS_COMMAND}
    assert allowed == {Ask.DESCRIPTION, Ask.CURRENT_DESCRIPTION, Ask.LACKING_SITES, *forwarded}
    for action in ADMIN_ACTIONS:
        assert status_of(node, Opcode.ADMIN, b'{"do": "%b"}' % action.encode()) == Status.PERMISSION_DENIED
