"""Every command, HTTP route and binary request behaves on two shards as it declares.

A request needs a case for each of its scopes, in that scope's table below. Requests enter at shard a, unless a test
says otherwise, and must reach, or spare, shard b.
"""

import http.client
import json
import socket
import struct
import subprocess
import sys
from contextlib import closing, contextmanager
from os import environ
from typing import Any, NamedTuple
from urllib.parse import quote

import pytest

from fastkv.api.http import routes
from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.codec import FrameFlag, Opcode, Status
from fastkv.errors import Sharded
from fastkv.wire.backup import BackupRequest, encode_backup_request
from fastkv.wire.client import (
    CLIENT_ROLE,
    ScanRequest,
    decode_hello_reply,
    encode_append_argument,
    encode_get,
    encode_hello_body,
    encode_log_request,
    encode_scan_request,
)
from fastkv.wire.resp import encode_command, parse_reply
from fastkv.wire.shard_scope import Scope
from fastkv.wire.shards import Ask, Description
from fastkv.wire.transactions import encode_lease_argument, encode_transaction, write_step
from fastkv.wire.watches import WatchRequest, decode_leases, encode_watch
from tests.cli.in_process import run
from tests.fixtures.raw_client import RawClient
from tests.framework.clients import TIMEOUT_S, binary_client, cli_environment, raw_client
from tests.framework.cluster import eventually
from tests.shards import declarations
from tests.shards.deployment import HIGH, LOW, Deployment, cluster_port
from tests.shards.http_clients import REDIRECT
from tests.sites.two_sites import ELECTIONS, kill, start

pytestmark = pytest.mark.xdist_group("scopes")
e2e = pytest.mark.e2e

ON_A, ON_B = f"k{LOW}", f"k{HIGH}"
STREAM, LIST = f"stream{HIGH}", f"list{HIGH}"
UNUSED = f"{HOST}:{free_ports(1)[0]}"


class Reply(NamedTuple):
    status: int
    headers: Any
    body: Any
    """The JSON document, or None."""


class Shards:
    """Two shards of one node each, with TLS and authentication."""

    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        self.a, self.b = (node for cluster in deployment.start(a=1, b=1) for node in cluster)
        self.clients = {node: deployment.enter_context(binary_client(node)) for node in (self.a, self.b)}
        with deployment.redis() as client:
            client.xgroup_create(STREAM, "workers", mkstream=True)
            client.rpush(LIST, "first")

    def reset(self) -> None:
        self.clients[self.a].put(ON_A, "1")
        self.revision = self.clients[self.b].put(ON_B, "1")

    def values(self) -> list[str | None]:
        return [self.clients[self.a].get(ON_A).text, self.clients[self.b].get(ON_B).text]

    def access(self, kind: str) -> list[Any]:
        """Return each shard's own users, roles or tokens."""
        return [client.admin({"do": "access"})[kind] for client in self.clients.values()]

    def wait_for_access(self, kind: str, text: str, *, is_present: bool) -> None:
        eventually(lambda: all((text in json.dumps(each)) == is_present for each in self.access(kind)), every_s=0.05)

    def cli(self, line: str, *more: object, stdin: bytes | None = None):
        return run(*line.split(), *map(str, more), stdin=stdin, env=cli_environment(self.a))

    def done(self, line: str, *more: object, stdin: bytes | None = None) -> str:
        result = self.cli(line, *more, stdin=stdin)
        assert result.exit_code == 0, (result.output, result.exception)
        return result.stdout

    def http(self, node, request: str, body: object = None, **headers: str) -> Reply:
        """Send a request, without following a redirect or reading a stream."""
        method, target = request.split()
        with closing(http.client.HTTPSConnection(HOST, node.http_port, context=node.tls, timeout=TIMEOUT_S)) as link:
            is_resp = isinstance(body, bytes)
            content = body if is_resp or body is None else json.dumps(body)
            headers |= {**node.headers, "Content-Type": "application/x-resp" if is_resp else "application/json"}
            link.request(method, quote(target, "/?&="), content, headers)
            with link.getresponse() as response:
                is_json = response.headers.get_content_type() == "application/json"
                return Reply(response.status, response.headers, json.load(response) if is_json else None)

    @contextmanager
    def reaching_only(self, node):
        """Require that the block sends requests to this node, and asks the other only about the shards."""

        def count(node) -> float:
            counted = [item for item in node.metrics().items() if item[0].startswith("requests_total")]
            ignored = "hello", "shard", "ping", "metrics", *["status"] * (node is other)
            return sum(number for name, number in counted if not any(f'op="{op}"' in name for op in ignored))

        other = self.a if node is self.b else self.b
        own_before, other_before = count(node), count(other)
        yield
        assert count(node) > own_before
        assert count(other) == other_before


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with Deployment(tmp_path_factory.mktemp("scopes"), secure=True) as deployment:
        yield Shards(deployment)


@pytest.fixture
def two(running, tmp_path, monkeypatch):
    """The shards, each with one key whose value is 1. The working directory is empty."""
    monkeypatch.chdir(tmp_path)
    running.reset()
    return running


def case_of(table: dict[str, Any], *names: str):
    """Return the decorator that makes a test the case of these requests."""

    def register(test):
        table.update(dict.fromkeys(names, test))
        return test

    return register


# -- commands ----------------------------------------------------------------------------------------------------------

COMMANDS_BY_KEY: dict[str, Any] = {       # the arguments, a part of the output, and the value on b afterwards
    "get": (ON_B, "1", "1"),
    "mget": (f"{ON_A} {ON_B}", f"{ON_B}\t1", "1"),
    "put": (f"{ON_B} 2", "revision", "2"),
    "del": (ON_B, "deleted", None),
    "cas": (f"{ON_B} REVISION 2", "revision", "2"),
    "incr": (ON_B, "2", "2"),
    "append": (f"{ON_B} 2", "2", "12"),
    "txn": ("", "revision", "2"),
}
COMMANDS_ON_ONE: dict[str, Any] = {       # the arguments, and the exit status
    "cluster status": ("", 0),
    "config get": ("", 0),
    "inspect clients": ("", 0),
    "inspect data": ("", 0),
    "inspect hotkeys": ("--seconds 1", 0),
    "inspect raft": ("", 0),
    "inspect slowlog": ("", 0),
    "inspect status": ("", 0),
    "inspect test": ("", 0),
    "inspect usage": ("", 0),
    "leader transfer": ("node-9", 1),
    "member add": (f"node-1 {UNUSED}", 1),
    "member list": ("", 0),
    "member promote": ("node-9", 1),
    "member remove": ("node-9", 1),
    "member replace": ("node-9", 1),
    "member update": (f"node-9 {UNUSED}", 1),
    "quota list": ("", 0),
}
FOR_EACH_SHARD = {"cluster status", "inspect data", "inspect raft", "inspect status", "inspect test"}
COMMANDS_ON_NAMED: dict[str, Any] = {
    "config set": "logging.slow_log_us 1s",
    "quota set": "0",
    "snapshot save": "--directory .",
}
COMMANDS_REFUSED = {
    "bench": "",
    "elect": "scheduler me -- true",
    "import": f"redis://{HOST}:PORT --follow",
    "lease grant": "30s",
    "lease keep-alive": "1",
    "lease revoke": "1",
    "lock": "nightly -- true",
}
COMMANDS_ON_ALL: dict[str, Any] = {}


@e2e
@pytest.mark.parametrize("name", list(COMMANDS_BY_KEY))
def test_a_command_is_routed_by_key(two, name):
    arguments, output, value = COMMANDS_BY_KEY[name]
    line = f"{name} {arguments}".replace("REVISION", str(two.revision))
    assert output in two.done(line, stdin=f"put {ON_B} 2".encode())
    assert two.values() == ["1", value]


@e2e
@case_of(COMMANDS_BY_KEY, "watch")
def test_the_command_watch_is_routed_by_key(two):
    line = [sys.executable, "-m", "fastkv", "watch", ON_B, "--from", str(two.revision)]
    with subprocess.Popen(line, env=environ | cli_environment(two.a), stdout=subprocess.PIPE, text=True) as watcher:
        first = watcher.stdout.readline()
        watcher.terminate()
    assert first.split() == [str(two.revision), "put", ON_B, "1"]


@e2e
@pytest.mark.parametrize("name", list(COMMANDS_ON_ONE))
def test_a_command_covers_one_shard_and_names_it(two, name):
    arguments, status = COMMANDS_ON_ONE[name]
    with two.reaching_only(two.a):
        shown = two.cli(f"{name} {arguments}")
    assert shown.exit_code == status, shown.output
    assert "only shard a" in shown.stderr
    assert "only shard" not in shown.stdout
    with two.reaching_only(two.b):
        chosen = two.cli(f"{name} {arguments} --shard b --json")
    assert (chosen.exit_code, json.loads(chosen.stdout)["shard"]) == (status, "b")


@e2e
@pytest.mark.parametrize("name", sorted(COMMANDS_ON_ONE.keys() - FOR_EACH_SHARD))
def test_a_command_does_not_choose_between_two_shards(two, name):
    refused = two.cli(f"{name} {COMMANDS_ON_ONE[name][0]} --endpoints {two.a.endpoint},{two.b.endpoint}")
    assert (refused.exit_code, refused.stdout) == (2, "")
    assert "several shards (a, b), but this command covers one: pass --shard" in refused.stderr


@e2e
@pytest.mark.parametrize("name", sorted(FOR_EACH_SHARD))
def test_a_command_for_nodes_keeps_two_shards_apart(two, name):
    line = f"{name} --endpoints {two.a.endpoint},{two.b.endpoint}"
    assert [text for text in two.done(line).splitlines() if text.startswith("shard ")] == ["shard a:", "shard b:"]
    report = json.loads(two.done(f"{line} --json"))
    assert (report.pop("shards"), report.get("shard")) == (["a", "b"], None)
    (rows,) = (value for value in report.values() if isinstance(value, list))
    assert {row["shard"] for row in rows} == {"a", "b"}


@e2e
@pytest.mark.parametrize("name", list(COMMANDS_ON_NAMED))
def test_a_command_needs_the_name_of_its_shard(two, name, tmp_path):
    line = f"{name} {COMMANDS_ON_NAMED[name]}"
    for endpoints in two.a.endpoint, f"{two.a.endpoint},{two.b.endpoint}":
        refused = two.cli(line, "--endpoints", endpoints)
        assert (refused.exit_code, refused.stdout, list(tmp_path.iterdir())) == (2, "", [])
        assert "several shards (a, b), but this command covers one: pass --shard" in refused.stderr
    with two.reaching_only(two.b):
        assert json.loads(two.done(f"{line} --shard b --json"))["shard"] == "b"


@e2e
@case_of(COMMANDS_ON_ALL, "defrag")
@case_of(COMMANDS_ON_NAMED, "defrag")
def test_defrag_covers_all_shards_unless_one_is_named(two):
    assert [json.loads(line)["shard"] for line in two.done("defrag --json").splitlines()] == ["a", "b"]
    with two.reaching_only(two.b):
        assert json.loads(two.done("defrag --shard b --json"))["shard"] == "b"


@e2e
@case_of(COMMANDS_ON_ONE, "repair")
def test_repair_replaces_only_a_member_of_its_own_shard(deployment):
    def disks() -> list[list[str]]:
        answers = (ask(cluster.leader(), Opcode.SHARD, bytes([Ask.CURRENT_DESCRIPTION])) for cluster in (a, b))
        return [Description.decode(answer.body).disks for answer in answers]

    a, b = deployment.start(a=2, b=3)
    damaged = next(node for node in b.followers() if node.node_id in ("node-1", "node-2"))      # a has that ID too
    for _ in range(10):
        deployment.run("put", ON_B, "v" * 3000)
    assert damaged.stop() == 0
    segment = min((damaged.data_path / "wal").glob("*.wal"))
    content = bytearray(segment.read_bytes())
    content[2000] ^= 0x55
    segment.write_bytes(content)

    before, line = disks(), ("repair", damaged.data_path, "--yes", "--endpoints")
    refused = deployment.attempt(*line, a.endpoints)
    assert (refused.exit_code, disks(), segment.exists()) == (2, before, True)
    assert "belongs to shard b, not a: pass --shard b" in refused.stderr
    assert json.loads(deployment.run(*line, f"{a.endpoints},{b.endpoints}", "--json"))["shard"] == "b"
    assert [now == then for now, then in zip(disks(), before, strict=True)] == [True, False]


@e2e
@pytest.mark.parametrize("name", COMMANDS_REFUSED)
def test_a_command_is_refused(two, name):
    with socket.create_server((HOST, 0)) as source:
        refused = two.cli(f"{name} {COMMANDS_REFUSED[name]}".replace("PORT", str(source.getsockname()[1])))
    assert refused.exit_code in (1, 2)
    assert "shard" in refused.stderr
    assert two.values() == ["1", "1"]


def test_only_a_command_without_a_cluster_lacks_the_options_to_reach_one():
    scopes = declarations.command_scopes()
    for name, command in declarations.commands():
        flags = {flag for parameter in command.params for flag in parameter.opts}
        assert flags.isdisjoint({"--endpoints", "--timeout"}) == (scopes[name] == Scope.NO_CLUSTER), name


@e2e
@case_of(COMMANDS_ON_ALL, "scan", "export", "del", "import")
def test_commands_on_many_keys_cover_all_shards(two):
    assert two.done("scan k --keys-only").split() == sorted([ON_A, ON_B])
    two.done("export k keys.jsonl")
    two.done("del --prefix k")
    assert two.values() == [None, None]
    two.done("import keys.jsonl")
    assert two.values() == ["1", "1"]


@e2e
@case_of(COMMANDS_ON_ALL, "lease list", "lease show", "elect")
def test_commands_find_no_lease_on_any_shard(two):
    assert json.loads(two.done("lease list --json")) == {"leases": []}
    assert json.loads(two.cli("lease show 1 --json").stdout)["code"] == "LEASE_NOT_FOUND"
    assert two.cli("elect scheduler").exit_code == 3


@e2e
@case_of(COMMANDS_ON_ALL, "role set", "role list", "role remove", "user set", "user list", "user remove")
@case_of(COMMANDS_ON_ALL, "user add-password", "user remove-password")
@case_of(COMMANDS_ON_ALL, "token create", "token list", "token remove")
def test_commands_on_users_cover_all_shards(two):
    at_b = "--endpoints", two.b.endpoint
    two.done("role set readers --read k*", *at_b)
    two.done("user set ada --role readers", *at_b)
    two.done("token create ada --note nightly", *at_b)
    for kind, text in ("roles", "readers"), ("users", "readers"), ("tokens", "nightly"):
        two.wait_for_access(kind, text, is_present=True)
        assert text in two.done(f"{kind[:-1]} list", *at_b)
    for action, count in ("add", 1), ("remove", 0):
        two.done(f"user {action}-password ada", *at_b, stdin=b"a long new password\n")
        assert [users["ada"]["passwords"] for users in two.access("users")] == [count, count]
    (token,) = two.access("tokens")[0]
    for kind, name in ("tokens", token), ("users", "ada"), ("roles", "readers"):
        two.done(f"{kind[:-1]} remove {name}", *at_b)
        two.wait_for_access(kind, name, is_present=False)


@e2e
@case_of(COMMANDS_ON_ALL, "user import")
def test_users_are_imported_on_all_shards(two, tmp_path):
    (file := tmp_path / "users.acl").write_text("user imported on ~* +@read\n")
    two.done("user import", str(file), "--endpoints", two.b.endpoint)
    two.wait_for_access("users", "imported", is_present=True)
    for kind, name in ("users", "imported"), ("roles", "acl:imported"):
        two.done(f"{kind[:-1]} remove {name}")
        two.wait_for_access(kind, name, is_present=False)


@e2e
@case_of(COMMANDS_ON_ALL, "user init")
def test_the_first_user_is_created_on_all_shards(deployment):
    (a,), (b,) = deployment.start(a=1, b=1)
    created = run("user", "init", "ada", stdin=b"a long password\n", env=cli_environment(b))
    assert created.exit_code == 0, created.output
    for node in a, b:
        eventually(lambda node=node: "ada" in node.request("GET", "/cluster/access")[1]["users"])


@e2e
@case_of(COMMANDS_ON_ALL, "shard init", "shard status", "shard backup", "shard split begin", "shard split cancel")
def test_shard_commands_reach_all_shards(two):
    def rows(line: str, field: str) -> dict[str, Any]:
        return {row["name"]: row[field] for row in json.loads(two.done(f"{line} --json"))["shards"]}

    slots = {"a": "0-8191", "b": "8192-16383"}
    assert rows(f"shard init {two.a.endpoint} {two.b.endpoint}", "slots") == slots
    assert rows("shard backup backup", "slots") == slots
    two.done("shard split begin --shard b")
    assert rows("shard status", "state") == {"a": "serving", "b": "splitting"}
    two.done("shard split cancel --shard b")
    assert rows("shard status", "state") == {"a": "serving", "b": "serving"}


@e2e
@pytest.mark.long
@case_of(COMMANDS_ON_ALL, "site status", "site switch", "site promote", "site rejoin")
def test_site_commands_cover_all_shards(tmp_path):
    with Deployment(tmp_path, secure=True, settings={"raft": ELECTIONS}) as deployment:
        shards = deployment.start(sites="ab", low=2, high=2)
        first, second = ([shard.site(site)[0] for shard in shards] for site in "ab")
        for site in "ba":
            eventually(lambda site=site: deployment.attempt("site", "switch", site).exit_code == 0)
            assert [shard.leader().site for shard in shards] == [site, site]
        with deployment.client() as kv:
            kv.put(LOW, "kept"), kv.put(HIGH, "kept")
            eventually(lambda: [node.health()["keys"] for node in second] == [1, 1], what="the replication")
            kill(second)
            kv.put(LOW + "lost", ""), kv.put(HIGH + "lost", "")
        kill(first)
        start(second)
        deployment.run("site", "promote", "b", "--yes")
        reports = json.loads(deployment.run("site", "status", "--json"))["clusters"]
        assert [report["sites"][1]["state"] for report in reports] == ["active", "active"]
        with deployment.client() as kv:
            assert {item.key.decode() for item in kv.scan()} == {LOW, HIGH}
        assert second[0].get(HIGH.replace("{", "%7B").replace("}", "%7D"))[1]["value"] == "kept"
        start(first)
        deployment.run("site", "rejoin", "a", "--save", tmp_path / "lost.rdb", "--yes", "--timeout", 60)
        for name in "low", "high":
            deployment.run("import", tmp_path / f"lost-{name}.rdb")
        with deployment.redis() as client:
            assert [client.exists(tag + "lost") for tag in (LOW, HIGH)] == [1, 1]


@e2e
@pytest.mark.long
@case_of(COMMANDS_ON_ALL, "shard restore", "shard split run", "shard split finish")
def test_shard_commands_that_start_clusters_reach_all_shards(deployment, tmp_path):
    def in_subprocess(*arguments: object) -> None:      # the nodes that it starts are its children
        line = [sys.executable, "-m", "fastkv", *map(str, arguments)]
        subprocess.run(line, env=environ | cli_environment(deployment.seed), cwd=tmp_path, check=True)

    a, b = deployment.start(a=1, b=1)
    a2, b2, c, d = (deployment.add(name) for name in ("a2", "b2", "c", "d"))
    for cluster in a2, b2, c:
        deployment.callback(deployment.attempt, "cluster", "stop", "--data-dir", cluster.directory / "data")
    for key in ON_A, ON_B:
        deployment.run("put", key, "1")
    deployment.run("shard", "backup", tmp_path / "backup")
    in_subprocess("shard", "restore", "backup", a2.config, b2.config)
    redis_port = "--base-redis-cluster-port", cluster_port(*c)
    in_subprocess("shard", "split", "run", "--shard", "b", "--config", c.config, *redis_port)
    deployment.split(a, d)
    for shards in (a2, b2), (a, b, c, d):
        deployment.wait_until_serving(*shards)
        assert deployment.run("scan", "--keys-only", "--endpoints", shards[0].endpoints).split() == [ON_B, ON_A]


# -- HTTP routes -------------------------------------------------------------------------------------------------------

ROUTES_BY_KEY = {       # the target, the body, and the value on b afterwards
    "GET /kv/{key}": (f"/kv/{ON_B}", None, "1"),
    "PUT /kv/{key}": (f"/kv/{ON_B}", {"value": "2"}, "2"),
    "POST /kv/{key}": (f"/kv/{ON_B}?incr=1", None, "2"),
    "DELETE /kv/{key}": (f"/kv/{ON_B}", None, None),
    "GET /kv": (f"/kv?prefix={ON_B}", None, "1"),
    "DELETE /kv": (f"/kv?prefix={ON_B}", None, None),
    "GET /elements/{key}": (f"/elements/{LIST}", None, "1"),
    "POST /elements/{key}": (f"/elements/{LIST}", {"type": "list", "add": {"value": "more"}}, "1"),
    "GET /groups/{key}": (f"/groups/{STREAM}", None, "1"),
    "GET /watch": (f"/watch?key={ON_B}", None, "1"),
    "POST /txn": ("/txn", {"then": [{"incr": ON_B}]}, "2"),
    "POST /console/command": ("/console/command", encode_command([b"GET", ON_B.encode()]), "1"),
}
REPORTS = "status", "overview", "leader", "nodes", "members", "access", "quotas", "usage", "slowlog", "clients"
ROUTES_ON_ONE: dict[str, Any] = {       # the target, the body, and the status
    **{f"GET /cluster/{name}": (f"/cluster/{name}", None, 200) for name in (*REPORTS, "settings", "log")},
    **{f"GET /{name}": (f"/{name}", None, 200) for name in ("", "health", "livez", "readyz", "metrics", "console")},
    **{f"GET /console/{name}": (f"/console/{name}", None, 200) for name in ("session", "command")},
    "POST /console/command": ("/console/command", encode_command([b"INFO"]), 200),
    "GET /cluster/hotkeys": ("/cluster/hotkeys?seconds=1", None, 200),
    "POST /cluster/leader": ("/cluster/leader", {"to": "node-9"}, 409),
    "POST /cluster/members": ("/cluster/members", {"id": "node-1", "raft": UNUSED}, 409),
    "PUT /cluster/members/{id}": ("/cluster/members/node-9", {"raft": UNUSED}, 409),
    "DELETE /cluster/members/{id}": ("/cluster/members/node-9", None, 409),
    "POST /cluster/members/{id}/promote": ("/cluster/members/node-9/promote", None, 409),
    "POST /defrag": ("/defrag", None, 200),
}
ROUTES_ON_NAMED = {       # the query, the body, and the value on b afterwards
    "GET /tree": ("prefix=k", None, "1"),
    "DELETE /tree": ("match=k*", None, None),
    "POST /cluster/quotas": ("", {"bytes": 0}, "1"),
    "POST /cluster/settings": ("", {"logging.slow_log_us": "1s"}, "1"),
}
ROUTES_REFUSED = {"POST /lease": {"ttl": 30}, "PUT /lease/{id}": None, "DELETE /lease/{id}": None}
ROUTES_ON_ALL: dict[str, Any] = {}


@e2e
@pytest.mark.parametrize("entry", "ab")
@pytest.mark.parametrize("name", ROUTES_BY_KEY)
def test_a_route_is_routed_by_key(two, name, entry):
    target, body, value = ROUTES_BY_KEY[name]
    request = f"{name.split()[0]} {target}"
    moved = two.http(two.a, request, body, **REDIRECT)
    assert moved.status == 307, moved.body
    assert moved.headers["Location"].startswith(two.b.http_url)
    assert two.values() == ["1", "1"]
    served = two.http(getattr(two, entry), request, body)
    assert served.status == 200, served.body
    assert "shard" not in (served.body or {})
    assert "X-Fastkv-Shard" not in served.headers
    assert two.values() == ["1", value]


@e2e
@pytest.mark.parametrize("name", list(ROUTES_ON_ONE))
def test_a_route_covers_one_shard_and_names_it(two, name):
    target, body, status = ROUTES_ON_ONE[name]
    reply = two.http(two.b, f"{name.split()[0]} {target}", body)
    assert (reply.status, reply.headers["X-Fastkv-Shard"]) == (status, "b"), reply.body
    if status == 200 and reply.body is not None:
        assert reply.body["shard"] == "b"


@e2e
@pytest.mark.parametrize("entry", "ab")
@pytest.mark.parametrize("name", ROUTES_ON_NAMED)
def test_a_route_needs_the_name_of_its_shard(two, name, entry):
    query, body, value = ROUTES_ON_NAMED[name]
    refused = two.http(getattr(two, entry), f"{name}?{query}", body)
    assert (refused.status, refused.body["code"], two.values()) == (400, "INVALID_PARAMETER", ["1", "1"])
    assert "add shard=NAME, and repeat it for each of a, b" in refused.body["error"]
    served = two.http(getattr(two, entry), f"{name}?shard=b&{query}", body)
    assert (served.status, served.headers["X-Fastkv-Shard"], served.body["shard"]) == (200, "b", "b")
    assert (ON_A in json.dumps(served.body), ON_B in json.dumps(served.body)) == (False, name == "GET /tree")
    assert two.values() == ["1", value]


@e2e
@pytest.mark.parametrize("name", ROUTES_REFUSED)
def test_a_route_is_refused(two, name):
    assert two.http(two.a, name.format(id=1), ROUTES_REFUSED[name]).body["code"] == "SHARDED"


@e2e
@case_of(ROUTES_ON_ALL, "GET /kv", "DELETE /kv")
def test_routes_on_many_keys_cover_all_shards(two):
    listed = two.http(two.a, "GET /kv?prefix=k").body
    assert ([item["key"] for item in listed["items"]], listed.get("shard")) == (sorted([ON_A, ON_B]), None)
    assert two.http(two.a, "DELETE /kv?prefix=k").body["deleted"] == 2
    assert two.values() == [None, None]


@e2e
@case_of(ROUTES_ON_ALL, "POST /console/command")
def test_a_console_command_without_keys_covers_all_shards(two):
    command = encode_command([b"KEYS", b"k*"])
    assert "X-Fastkv-Shard" not in two.http(two.a, "POST /console/command", command).headers
    _, reply = two.a.request("POST", "/console/command", command, {"Content-Type": "application/x-resp"})
    assert set(parse_reply(reply)) == {ON_A.encode(), ON_B.encode()}


@e2e
@case_of(ROUTES_ON_ALL, "GET /lease", "GET /lease/{id}")
def test_routes_find_no_lease_on_any_shard(two):
    assert two.http(two.a, "GET /lease").body == {"leases": []}
    assert two.http(two.a, "GET /lease/1").body["code"] == "LEASE_NOT_FOUND"


@e2e
@case_of(ROUTES_ON_ALL, "POST /cluster/access")
def test_a_change_of_access_over_http_covers_all_shards(two):
    assert two.http(two.a, "POST /cluster/access", {"set": "role", "name": "by-http"}).status == 200
    two.wait_for_access("roles", "by-http", is_present=True)


# -- the binary protocol -----------------------------------------------------------------------------------------------

KEY, KEY_END, ONE = ON_B.encode(), ON_B.encode() + b"\0", struct.pack("<q", 1)
TRANSACTION = encode_transaction([], [write_step(Opcode.PUT, KEY, b"2")])


def write(key: bytes = b"", value: bytes = b"") -> bytes:
    """Encode the body of a write. Its opcode, and not the body, has its kind."""
    return struct.pack("<HBB", len(key), 0, 0) + key + value


FRAMES_BY_KEY = {       # the body, and the value on b afterwards
    "GET": (encode_get(KEY), "1"),
    "PUT": (write(KEY, b"2"), "2"),
    "DELETE": (write(KEY), None),
    "INCR": (write(KEY, ONE), "2"),
    "APPEND_VALUE": (write(KEY, encode_append_argument(b"2")), "12"),
    "GET_AND_SET": (write(KEY, b"2"), "2"),
    "GET_AND_DELETE": (write(KEY), None),
    "TXN": (write(value=TRANSACTION), "2"),
    "WATCH": (encode_watch(WatchRequest(KEY)), "1"),
    "SCAN": (encode_scan_request(ScanRequest(KEY, KEY_END)), "1"),
    "DELETE_RANGE": (write(KEY, KEY_END), None),
}
ACTIONS_ON_ONE = {      # the other fields, and the status
    **dict.fromkeys(("members", "access", "quotas", "defrag", "usage", "slowlog", "clients"), ({}, Status.OK)),
    "settings": ({}, Status.OK),
    "trial": ({}, Status.OK),
    "hotkeys": ({"seconds": 1}, Status.OK),
    "add": ({"id": "node-1", "raft": UNUSED}, Status.CHANGE_REFUSED),
    "promote": ({"id": "node-9"}, Status.CHANGE_REFUSED),
    "remove": ({"id": "node-9"}, Status.CHANGE_REFUSED),
    "update": ({"id": "node-9", "raft": UNUSED}, Status.CHANGE_REFUSED),
    "transfer": ({"to": "node-9"}, Status.CHANGE_REFUSED),
    **dict.fromkeys(("site_switch", "site_promote", "site_rejoin"), ({"site": "west"}, Status.CHANGE_REFUSED)),
    "backup_saved": ({}, Status.OK),
    "backup_claim": ({"run": "nightly", "by": "test"}, Status.OK),
    "shard": ({"action": "undo"}, Status.CHANGE_REFUSED),
}
FRAMES_ON_ONE: dict[str, Any] = {f"ADMIN {action}": case for action, case in ACTIONS_ON_ONE.items()}
FRAMES_ON_NAMED: dict[str, Any] = {
    "SCAN": encode_scan_request(ScanRequest(b"k", b"l")),
    "BACKUP": encode_backup_request(BackupRequest(0, 0)),
    "ADMIN quota": b'{"do": "quota", "bytes": 0}',
    "ADMIN configure": b'{"do": "configure", "settings": {"logging.slow_log_us": "1s"}}',
}
FRAMES_ON_ALL: dict[str, Any] = {}
FRAMES_REFUSED: dict[str, Any] = {}


def ask(node, opcode: Opcode, body: bytes = b""):
    with raw_client(node) as client:
        return client.ask(opcode, body)


def naming_b(two) -> RawClient:
    hello = encode_hello_body(CLIENT_ROLE, "", "b", two.b.headers["Authorization"].encode())
    return RawClient(two.b.raft_port, hello, two.b.tls)


def admin(node, **request: object):
    return ask(node, Opcode.ADMIN, json.dumps(request).encode())


@e2e
@pytest.mark.parametrize("name", FRAMES_BY_KEY)
def test_a_frame_is_routed_by_key(two, name):
    body, value = FRAMES_BY_KEY[name]
    assert ask(two.a, Opcode[name], body).code == Status.MOVED
    assert two.values() == ["1", "1"]
    served = ask(two.b, Opcode[name], body)
    assert (served.code, served.flags & FrameFlag.ONE_SHARD) == (Status.OK, 0)
    assert two.values() == ["1", value]


@e2e
@pytest.mark.parametrize("action", ACTIONS_ON_ONE)
def test_an_admin_action_covers_one_shard_and_names_it(two, action):
    fields, status = ACTIONS_ON_ONE[action]
    answer = admin(two.b, do=action, **fields)
    assert (answer.code, json.loads(answer.body)["shard"]) == (status, "b"), answer.body


@e2e
def test_an_undeclared_admin_action_is_refused(two):
    answer = admin(two.a, do="undeclared")
    assert answer.code == Status.INVALID_REQUEST
    assert json.loads(answer.body)["error"].startswith('"do" must be one of members, ')


@e2e
@case_of(FRAMES_ON_ONE, "STATUS", "LOG", "SHARD")
def test_reports_name_their_shard(two):
    assert json.loads(ask(two.b, Opcode.STATUS).body)["shard"] == "b"
    assert json.loads(ask(two.b, Opcode.LOG, encode_log_request(0, 1)).body)["shard"] == "b"
    assert Description.decode(ask(two.b, Opcode.SHARD, bytes([Ask.DESCRIPTION])).body).cluster.name == "b"


@e2e
@pytest.mark.parametrize("name", list(FRAMES_ON_NAMED))
def test_a_frame_needs_the_name_of_its_shard_in_hello(two, name):
    opcode, body = Opcode[name.split()[0]], FRAMES_ON_NAMED[name]
    refused = ask(two.b, opcode, body)
    assert (refused.code, b"would cover only shard b: name it in HELLO" in refused.body) == (Status.SHARDED, True)
    with two.reaching_only(two.b), naming_b(two) as client:
        assert client.ask(opcode, body).code == Status.OK


@e2e
@case_of(FRAMES_ON_NAMED, "DELETE_RANGE")
def test_a_range_across_slots_is_flagged_if_hello_has_named_the_shard(two):
    with naming_b(two) as client:
        page = client.ask(Opcode.SCAN, FRAMES_ON_NAMED["SCAN"])
        assert (page.flags & FrameFlag.ONE_SHARD, KEY in page.body, ON_A.encode() in page.body) == (0x20, True, False)
        assert client.ask(Opcode.DELETE_RANGE, write(b"k", b"l")).flags & FrameFlag.ONE_SHARD
    assert two.values() == ["1", None]


@e2e
def test_a_client_that_stays_with_its_node_scans_one_shard_only_on_request(two):
    def keys(client, **options) -> list[str]:
        return [item.key.decode() for item in client.scan("k", **options)]

    with pytest.raises(Sharded, match="follow_leader=True"):
        keys(two.clients[two.b])
    assert keys(two.clients[two.b], consistency="stale") == [ON_B]
    with binary_client(two.b, cluster="b") as named:
        assert keys(named) == [ON_B]


@e2e
@case_of(FRAMES_ON_ALL, "DELETE_RANGE")
def test_a_deletion_across_slots_covers_all_shards(two):
    deleted = ask(two.a, Opcode.DELETE_RANGE, write(b"k", b"l"))
    assert (deleted.code, deleted.flags & FrameFlag.ONE_SHARD) == (Status.OK, 0)
    assert two.values() == [None, None]


@e2e
@case_of(FRAMES_ON_ONE, "HELLO", "PING", "SESSION", "COMPACT")
def test_hello_names_the_shard_of_the_other_frames(two):
    bodies = {
        Opcode.PING: b"",
        Opcode.SESSION: ONE,
        Opcode.COMPACT: write(value=struct.pack("<Q", two.revision)),
    }
    with two.reaching_only(two.b), raw_client(two.b) as client:
        assert decode_hello_reply(client.hello.body).cluster == "b"
        assert {opcode: client.ask(opcode, body).code for opcode, body in bodies.items()} == dict.fromkeys(bodies, 0)


@e2e
@case_of(FRAMES_REFUSED, "LEASE")
@case_of(FRAMES_ON_ALL, "LEASES")
def test_no_shard_grants_a_lease(two):
    for node in two.a, two.b:
        assert ask(node, Opcode.LEASE, write(value=encode_lease_argument(1, ttl_ms=30_000))).code == Status.SHARDED
        assert not decode_leases(ask(node, Opcode.LEASES, bytes(8)).body).leases


@e2e
@case_of(FRAMES_ON_ALL, "ADMIN rules")
def test_a_change_of_access_covers_all_shards(two):
    assert admin(two.a, do="rules", set="role", name="by-frame").code == Status.OK
    two.wait_for_access("roles", "by-frame", is_present=True)


# -- completeness ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("declared", "tables"),
    [
        (
            declarations.command_scopes,
            (COMMANDS_BY_KEY, COMMANDS_ON_ALL, COMMANDS_ON_NAMED, COMMANDS_ON_ONE, COMMANDS_REFUSED),
        ),
        (declarations.route_scopes, (ROUTES_BY_KEY, ROUTES_ON_ALL, ROUTES_ON_NAMED, ROUTES_ON_ONE, ROUTES_REFUSED)),
        (declarations.binary_scopes, (FRAMES_BY_KEY, FRAMES_ON_ALL, FRAMES_ON_NAMED, FRAMES_ON_ONE, FRAMES_REFUSED)),
    ],
    ids=["commands", "routes", "binary"],
)
def test_every_request_declares_the_scopes_that_its_cases_show(declared, tables):
    assert not [name for name, scope in declared().items() if not scope], "declare their scopes: see CONTRIBUTING.md"
    shown: dict[str, Scope] = {}
    for scope, table in zip((Scope.KEY, Scope.ALL, Scope.NAMED, Scope.ONE, Scope.REFUSED), tables, strict=True):
        for name in table:
            shown[name] = shown.get(name, scope) | scope
    assert shown == {name: scope for name, scope in declared().items() if scope != Scope.NO_CLUSTER}


def test_no_route_escapes_the_cases():
    every = [*routes.ROUTES.values(), *(each for each in vars(routes).values() if isinstance(each, routes.Route))]
    assert {method for route in every for method in route.methods.values()} == {*declarations.route_methods().values()}


def test_the_manual_lists_the_declared_scopes():
    assert declarations.PAGE.read_text() == declarations.page(), "run `python -m tests.shards.declarations`"


# -- the choice of a shard ---------------------------------------------------------------------------------------------


def alias(node) -> str:
    """Return an address of the node that no shard lists, like that of a load balancer."""
    return f"127.1:{node.raft_port}"       # short for 127.0.0.1


@e2e
def test_a_change_reaches_only_the_chosen_shard(two):
    def each(action: str) -> list[Any]:
        return [client.admin({"do": action}) for client in two.clients.values()]

    both = "--endpoints", f"{two.a.endpoint},{two.b.endpoint}"
    two.done("quota set 3GiB --shard b", *both)
    assert [report["cluster"]["quota_bytes"] for report in each("quotas")] == [None, 3 << 30]
    two.done("quota set 0 --shard b", *both)
    two.done("config set logging.slow_log_entries 77 --shard a", *both)
    assert [one["settings"]["node-1"]["logging.slow_log_entries"] == 77 for one in each("settings")] == [True, False]


@e2e
def test_a_change_over_http_reaches_only_the_named_shard(two):
    def each(path: str) -> list[Any]:
        return [two.http(two.a, f"GET /cluster/{path}?shard={name}").body for name in "ab"]

    two.http(two.a, "POST /cluster/quotas", {"bytes": "2GiB"})
    two.http(two.a, "POST /cluster/quotas?shard=b", {"bytes": "3GiB"})
    assert [report["cluster"]["quota_bytes"] for report in each("quotas")] == [None, 3 << 30]
    two.http(two.a, "POST /cluster/quotas?shard=b", {"bytes": 0})
    two.http(two.a, "POST /cluster/settings", {"logging.slow_log_entries": 78})
    two.http(two.a, "POST /cluster/settings?shard=b", {"logging.slow_log_entries": 78})
    assert [one["settings"]["node-1"]["logging.slow_log_entries"] == 78 for one in each("settings")] == [False, True]


@e2e
def test_healthy_keys_of_two_shards_are_not_called_missing(two):
    line = f"inspect data --prefix k --endpoints {two.a.endpoint},{two.b.endpoint}"
    assert "missing" not in two.done(line)
    report = json.loads(two.done(f"{line} --json"))
    assert (report["agree"], report["keys"], report["different"], len(report["nodes"])) == (True, 2, 0, 2)
    assert [(pair["shard"], pair["key"]) for pair in report["pairs"]] == [("a", ON_A), ("b", ON_B)]


@e2e
def test_the_guard_of_a_backup_job_from_before_the_split_does_not_name_a_shard(two):
    refused = two.cli("snapshot save - --cluster a")
    assert (refused.exit_code, refused.stdout) == (2, "")
    assert "pass --shard NAME, or back up all with `fastkv shard backup`" in refused.stderr


@e2e
def test_a_snapshot_for_etcd_names_the_shard_that_it_covers(two):
    two.done("snapshot save a.fkvbackup --shard a")
    assert "only the slots 0-8191 of shard a" in two.cli("snapshot to-etcd a.fkvbackup etcd.db --partial").stderr


@e2e
def test_shards_are_told_apart_by_any_address_and_while_one_is_down(deployment):
    def cli(line: str):
        return deployment.attempt(*line.split())

    (a,), (b,) = deployment.start(a=1, b=1)
    lone = deployment.add("lone")
    lone.start()
    unsharded = cli(f"member list --json --endpoints {lone.endpoints}")
    assert (list(json.loads(unsharded.stdout)), unsharded.stderr) == (["members"], "")
    assert "is not sharded" in cli(f"member list --shard a --endpoints {lone.endpoints}").stderr
    assert cli(f"quota set 1GiB --shard lone --endpoints {lone.endpoints}").exit_code == 0     # as the chart does
    assert "shard 'c' not found; the shards are a, b" in cli("member list --shard c").stderr
    assert "several shards (a, b)" in cli(f"member remove node-9 --endpoints {alias(a)},{alias(b)}").stderr
    assert b.endpoint in cli(f"member list --shard b --endpoints {alias(a)},{alias(b)}").stdout

    b.kill()
    assert "several shards (a, b)" in cli(f"member remove node-9 --endpoints {a.endpoint},{b.endpoint}").stderr
    assert "may belong to another shard" in cli(f"member remove node-9 --endpoints {a.endpoint},{alias(b)}").stderr
    for endpoints in a.endpoint, f"{b.endpoint},{a.endpoint}":
        defrag = cli(f"defrag --timeout 2 --endpoints {endpoints}")
        assert (defrag.exit_code, "the store went" in defrag.stdout) == (4, True)
        assert " of shard b: " in defrag.stderr
    assert cli("quota set 1GiB --shard b --timeout 1").exit_code == 4
    report = json.loads(cli(f"quota list --json --endpoints {a.endpoint},{alias(b)}").stdout)
    assert (report["shard"], report["cluster"]["quota_bytes"]) == ("a", None)
    status = cli(f"cluster status --json --endpoints {a.endpoint},{b.endpoint}")
    report = json.loads(status.stdout)
    assert (status.exit_code, report["leader"]) == (4, None)
    assert [(node["shard"], node["state"]) for node in report["nodes"]] == [("a", "Leader"), ("b", "Unreachable")]
