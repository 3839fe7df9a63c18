"""No API gets around the command rules of a role. The requests go to a follower."""

from collections.abc import Iterator

import pytest
import redis

import fastkv
from fastkv.wire.resp import encode_command
from tests.cli.in_process import run
from tests.framework.apis import Etcd, Gateway, every_api
from tests.framework.clients import binary_client, cli_environment, login_of, redis_client
from tests.framework.cluster import Cluster, Node
from tests.framework.security import add_user, change, running_secure_cluster

pytestmark = pytest.mark.e2e

EVERYTHING = {"read": ["*"], "write": ["*"]}
REQUESTS = {
    "get": lambda kv: kv.get("k"),
    "set": lambda kv: kv.put("k", "1"),
    "del": lambda kv: kv.delete("gone"),
    "incrby": lambda kv: kv.incr("n"),
    "append": lambda kv: kv.append("s", "x"),
    "scan": lambda kv: list(kv.scan(prefix="k")),
    "expire": lambda kv: kv.grant(60),
    "flushdb": lambda kv: kv.delete_all(),
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    settings = {"console": {"writes": True}}
    with running_secure_cluster(tmp_path_factory.mktemp("cluster"), etcd=True, settings=settings) as started:
        add_user(started, "app", **EVERYTHING)
        yield started


@pytest.fixture
def node(cluster: Cluster) -> Node:
    follower = cluster.followers()[0]
    follower.put("kept", "1")
    return follower


def restrict(node: Node, rules: str, *rights: str) -> None:
    options = ["--read", "*", "--write", "*", "--commands", rules, *(f"--right={each}" for each in rights)]
    result = run("role", "set", "app", *options, env=cli_environment(node))
    assert result.exit_code == 0, result.output
    node.get("kept")        # the follower has applied the change


def http(node: Node, method: str, path: str, body=None, **headers: str):
    return node.request(method, path, body, login_of(node, "app").headers | headers)


@pytest.mark.parametrize("denied", REQUESTS)
def test_each_request_of_the_client_needs_its_command(node: Node, denied: str) -> None:
    restrict(node, f"-{denied}")
    with binary_client(node, "app") as kv:
        with pytest.raises(fastkv.PermissionDenied, match=f"may not run the command {denied.upper()}"):
            REQUESTS[denied](kv)
        for name in REQUESTS.keys() - {denied, "flushdb", "scan"}:
            REQUESTS[name](kv)


@pytest.mark.parametrize("denied", ["get", "set", "del", "scan"])
def test_every_api_obeys_a_rule(node: Node, denied: str) -> None:
    restrict(node, f"-{denied}")
    requests = {
        "get": lambda api: api.get("k"), "set": lambda api: api.put("k", b"1"), "del": lambda api: api.delete("k"),
        "scan": lambda api: api.keys("k"),
    }  # fmt: skip
    with every_api(node, user="app") as apis:
        for api in apis:
            with pytest.raises(fastkv.PermissionDenied):
                requests[denied](api)
            requests["del" if denied == "set" else "set"](api)


def test_a_user_without_flushdb_cannot_delete_a_database(node: Node) -> None:
    restrict(node, "+@all -@dangerous")
    with binary_client(node, "app") as kv:
        kv.put("tmp/1", "x")
        assert kv.delete_prefix("tmp/") == 1
        transaction = fastkv.Transaction()
        transaction.delete_all()
        with pytest.raises(fastkv.PermissionDenied, match="FLUSHDB"):
            kv.commit(transaction)
    assert run("del", "--all", "--yes", env=cli_environment(node, "app")).exit_code != 0
    for api in Etcd, Gateway:
        for start, end in (b"\0", b"\0"), (b"\0", b"m"), (b"a", b"\0"), (b"k", b"l\0"):
            with api(node, "app") as etcd, pytest.raises(fastkv.PermissionDenied):
                etcd.send("KV/DeleteRange", {"key": start, "range_end": end})
    with redis_client(node, "app") as client, pytest.raises(redis.exceptions.NoPermissionError, match="'flushdb'"):
        client.eval("return redis.call('flushdb')", 0)
    assert node.get("kept")[0] == 200


def test_the_console_obeys_the_rules(node: Node) -> None:
    restrict(node, "-flushall")
    headers = {"Content-Type": "application/x-resp"}
    denied, allowed = (
        http(node, "POST", "/console/command", encode_command(words), **headers)[1]
        for words in (["FLUSHALL"], ["GET", "kept"])
    )
    assert denied.startswith(b"-NOPERM User app has no permissions to run the 'flushall' command")
    assert allowed == b"$1\r\n1\r\n"


def test_without_select_there_is_only_database_0(node: Node) -> None:
    restrict(node, "-select")
    assert [http(node, "PUT", f"/kv/k?db={db}", b"1")[0] for db in (0, 1)] == [200, 403]
    assert [http(node, "GET", f"/kv?db={db}")[0] for db in (0, 1)] == [200, 403]


def test_a_right_opens_other_apis_only_with_all_its_commands(node: Node) -> None:
    restrict(node, "+@all", "log", "users")
    assert [http(node, "GET", path)[0] for path in ("/cluster/log", "/cluster/access")] == [200, 200]
    restrict(node, "-monitor -acl|setuser", "log", "users")
    assert [http(node, "GET", path)[0] for path in ("/cluster/log", "/cluster/access")] == [403, 403]
    with redis_client(node, "app") as client:
        assert "app" in client.acl_users()


@pytest.mark.parametrize("rules", ["-flushal", "+@reed", "get", "", "+select|0"])
def test_a_misspelt_rule_is_refused(cluster: Cluster, rules: str) -> None:
    status, body = cluster.leader().request("POST", "/cluster/access", {"set": "role", "name": "r", "commands": rules})
    assert (status, "invalid command rule" in body["error"]) == (409, True)


def test_a_listed_role_can_be_set_again(cluster: Cluster, node: Node) -> None:
    restrict(node, "+@READ -keys")
    listed = node.request("GET", "/cluster/access")[1]["roles"]["app"]
    assert listed["commands"] == ["-@all +@read -keys"]
    change(cluster, set="role", name="copy", **listed)
    assert node.request("GET", "/cluster/access")[1]["roles"]["copy"] == listed
    assert "-@all +@read -keys" in run("role", "list", env=cli_environment(node)).output
